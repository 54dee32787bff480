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
    name: ${{ matrix.shard && format('long {0}/3', matrix.shard) || 'quick' }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    # .ci/run installs Debian's packages, and the tests need root and a Docker Engine of their own.
    # The tests of Docker, CRI and several machines load the runner's br_netfilter module.
    container:
      image: python:3.14-bookworm
      options: --privileged --init --volume /tmp --volume /lib/modules:/lib/modules:ro
    strategy:
      fail-fast: false
      matrix:
        # Shard 0 is the quick tests.
        shard: [0, 1, 2, 3]
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the upgrade tests and the check of the protos read released commits
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - run: git config --global --add safe.directory "$PWD"
      # The runner mounts its own engine's socket. That engine cannot see this container's files.
      - name: Remove the runner's Docker socket, so that .ci/run starts an engine
        run: umount /var/run/docker.sock && rm /var/run/docker.sock
      - run: .ci/run ${{ matrix.shard && 'long' || 'quick' }}
        env:
          PYTHON: /usr/local/bin/python3
          SHARD: ${{ matrix.shard && format('{0}/3', matrix.shard) || '' }}
      - uses: actions/upload-artifact@v6
        if: always()
        with:
          name: reports-${{ matrix.shard }}
          path: |
            dist/junit-*.xml
            dist/durations.json
          if-no-files-found: ignore

  # The README's two commands, as an ordinary user on the newest Python.
  fresh:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, ubuntu-26.04]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: make demo PYTHON=python3
      - run: make clean
      - run: CI='' make test

  # Both actions, with what each runner has. On Ubuntu 22.04 and 24.04, python3 is too old.
  actions:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-22.04, ubuntu-24.04, ubuntu-24.04-arm, ubuntu-26.04]
        action: [kind-action, rootless]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v6
      - if: matrix.action == 'kind-action'
        uses: ./kind-action
      - if: matrix.action == 'rootless'
        uses: ./
      - run: kubectl create deployment web --image=traefik/whoami
      - run: kubectl rollout status deployment/web --timeout=3m

  macos:
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - run: make clients test-macos PYTHON=python3 LANES=3

  hosts:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: python:3.14-bookworm
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: git config --global --add safe.directory "$PWD"
      - run: apt-get update && apt-get install -y --no-install-recommends qemu-system-x86 qemu-utils mmdebstrap e2fsprogs
      - run: make test-hosts
