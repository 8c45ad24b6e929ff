#!/usr/bin/env bash
# Cargo's wrapper for the checkout's crates. clippy compiles them, so that one build serves both the lints and the tests.

# Whether cargo compiles the same sources once more, with their unit tests.
has_test_build() {
    [[ " $* " =~ /src/(lib|main)\.rs\  && " $* " != *' --test '* ]] && ! grep -q '^test = false' "$CARGO_MANIFEST_PATH"
}

# The quick group lints each source only once. Other groups also build libraries with features that their unit tests lack.
if [ "${groups:-}" = quick ] && has_test_build "$@"; then exec "${BASH_SOURCE[0]%/*}/compile.sh" "$@"; fi
exec "${BASH_SOURCE[0]%/*}/compile.sh" clippy-driver "$@"
