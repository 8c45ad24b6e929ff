name: test
on: [push, pull_request]
permissions:
  contents: read

jobs:
  test:
    # The wheel runs where the C library is at least as new as here.
    runs-on: ubuntu-22.04
    timeout-minutes: 55
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install stable --component clippy,rustfmt --no-self-update
      - run: ./test.sh
      - run: .venv/bin/python -m build
      - uses: actions/upload-artifact@v6
        with:
          name: batchkv
          path: dist/
