#!/usr/bin/env bash
# Runs a command that compiles other sources of batchkv, such as a released commit. It shares the checkout's compiled dependencies.
set -euo pipefail
checkout=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
: "${3:?Usage: tests/side-build.sh NAME OUTPUT_DIRECTORY COMMAND...}"

# Cargo hashes this path into the file names of workspace members, so the members of different NAMEs stay apart.
export RUSTC_WORKSPACE_WRAPPER=$checkout/.cache/compilers/$1
mkdir -p "$checkout/.cache/compilers"
# Today's lints do not apply to these sources. sh would drop cargo's variables that have a hyphen in their names.
# shellcheck disable=SC2016
printf '#!/usr/bin/env bash\nexec %q "$1" --cap-lints allow "${@:2}"\n' "$checkout/tests/compile.sh" >"$RUSTC_WORKSPACE_WRAPPER.$$"
chmod +x "$RUSTC_WORKSPACE_WRAPPER.$$"
mv "$RUSTC_WORKSPACE_WRAPPER.$$" "$RUSTC_WORKSPACE_WRAPPER"

# The programs in target/debug stay as they are.
export CARGO_BUILD_BUILD_DIR=${CARGO_BUILD_BUILD_DIR:-${CARGO_TARGET_DIR:-$checkout/target}}
export CARGO_TARGET_DIR=$2 CARGO_INCREMENTAL=0
if [ "${RUSTC_MALLOC_CONF:-}" ]; then export MALLOC_CONF=$RUSTC_MALLOC_CONF; fi
exec "${@:3}"
