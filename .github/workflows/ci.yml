name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "0 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    name: Python ${{ matrix.python }}
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # .ci/run installs Debian's packages, and the tests need root and a Docker Engine of their own.
    # NetworkPolicy needs the runner's br_netfilter module, which is not loaded.
    container:
      image: python:${{ matrix.python }}-bookworm
      options: --privileged --init --volume /tmp --volume /lib/modules:/lib/modules:ro
    strategy:
      fail-fast: false
      matrix:
        python: ["3.11", "3.12", "3.13", "3.14"]
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # the upgrade tests install released commits
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: git config --global --add safe.directory "$PWD"
      - run: PYTHON=/usr/local/bin/python3 .ci/run
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: durations-${{ matrix.python }}
          path: dist/durations.json
          if-no-files-found: ignore

  macos:
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.13"
      - run: make clients test-macos PYTHON=python3 LANES=3

  hosts:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: python:3.11-bookworm
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - run: git config --global --add safe.directory "$PWD"
      - run: apt-get update && apt-get install -y --no-install-recommends qemu-system-x86 qemu-utils mmdebstrap e2fsprogs
      - run: make test-hosts
