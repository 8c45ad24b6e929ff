#!/usr/bin/env bash
# Cargo's wrapper for the checkout's crates. clippy compiles them, so that one build serves both the lints and the tests.
exec "${BASH_SOURCE[0]%/*}/compile.sh" clippy-driver "$@"
