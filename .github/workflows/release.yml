name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - name: Build the sdist, the wheel from it, and the site
        run: |
          make docs
          .venv/bin/uv build --out-dir dist/packages
      - name: Check the metadata, and that the version is the tag's
        run: |
          .venv/bin/uvx twine check --strict dist/packages/*
          ls "dist/packages/pybernetes-${GITHUB_REF_NAME#v}-py3-none-any.whl"
      - name: Start a cluster from the wheel
        run: |
          python3 -m venv "$RUNNER_TEMP/venv"
          "$RUNNER_TEMP/venv/bin/pip" install --quiet dist/packages/*.whl
          cd "$RUNNER_TEMP"
          venv/bin/pybernetes up --runtime process
          venv/bin/pybernetes down --purge
      - uses: actions/upload-artifact@v6
        with:
          name: pybernetes-${{ github.ref_name }}
          path: |
            dist/packages
            dist/site
