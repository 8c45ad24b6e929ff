name: test
on: [push, pull_request]
permissions:
  contents: read

jobs:
  test:
    # The wheel runs where the C library is at least as new as here.
    runs-on: ubuntu-22.04
    timeout-minutes: 55
    env:
      # Each new Rust has new lints, and test.sh fails on a warning.
      RUSTUP_TOOLCHAIN: "1.95"
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --component clippy,rustfmt --no-self-update
      - run: ./test.sh
      - run: .venv/bin/python -m build
      - uses: actions/upload-artifact@v6
        with:
          name: batchkv
          path: dist/
