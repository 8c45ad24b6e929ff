name: test
on:
  push:
  pull_request:
  workflow_dispatch:
  schedule:
    - cron: "17 3 * * 1"
permissions:
  contents: read
env:
  # tested-rust of Cargo.toml: only with it do warnings fail.
  RUSTUP_TOOLCHAIN: "1.100"
  DEBIAN_FRONTEND: noninteractive
defaults:
  run:
    shell: bash

jobs:
  quick:
    runs-on: ubuntu-24.04
    # This system has the oldest Python that we support, and the wheel must not need a newer C library.
    container:
      image: ubuntu:22.04
      # The tests wait for the end of processes whose parents have ended.
      options: --init
    timeout-minutes: 55
    steps:
      - run: apt-get update && apt-get install -y build-essential curl git python3-venv
      - uses: actions/checkout@v5
      - run: &prepare |
          git config --global --add safe.directory "$PWD"
          curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs |
            sh -s -- -y --default-toolchain "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
          echo "$HOME/.cargo/bin" >>"$GITHUB_PATH"
      - run: ./test.sh
      - run: .venv/bin/python -m build
      - uses: actions/upload-artifact@v6
        with:
          name: batchkv
          path: dist/

  all-groups:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    # test.sh installs Debian's packages. The tests make namespaces, and overlays in /tmp, which therefore must not be one itself.
    container:
      image: debian:12
      options: --init --privileged
      volumes: [/tmp]
    timeout-minutes: 240
    env:
      # The runners have only control groups of version 2. CONTRIBUTING.md lists the tests that this leaves out.
      PYTEST_ADDOPTS: -m "not cgroup_v1"
    steps:
      - run: apt-get update && apt-get install -y build-essential curl git python3-venv
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: actions/setup-node@v6
        with:
          node-version-file: tests/node_clients/package.json
      - uses: mamba-org/setup-micromamba@v3
      - run: *prepare
      - name: All groups, without the tests that need control groups of version 1
        run: ./test.sh --all-seeds --install-system-packages
