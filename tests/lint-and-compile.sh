#!/usr/bin/env bash
# Cargo's wrapper for the checkout's crates. As `cargo clippy` does it; but the linted code is also the tested code.
exec "${BASH_SOURCE[0]%/*}/compile.sh" clippy-driver "$@"
