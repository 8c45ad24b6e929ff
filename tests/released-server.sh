#!/usr/bin/env bash
# Prints the path of the batchkv-server of a released commit. The first call builds it from git, into .cache/released/.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

commit=${1:?Usage: tests/released-server.sh COMMIT}
directory=$PWD/.cache/released/$commit
mkdir -p "$directory"
# Several tests may ask at once.
exec {lock}>"$directory/lock"
flock "$lock"

if [ ! -x "$directory/batchkv-server" ]; then
    if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
        echo "released-server.sh: this checkout lacks commit $commit: git fetch --unshallow" >&2
        exit 1
    fi
    mkdir -p "$directory/source"
    git -c core.autocrlf=false archive "$commit" | tar -x -C "$directory/source"
    tests/side-build.sh "$commit" "$directory/source/target" \
        cargo build --quiet --locked --manifest-path "$directory/source/Cargo.toml" \
        --package batchkv-server --no-default-features --features cluster,lsm
    mv "$directory/source/target/debug/batchkv-server" "$directory"
    rm -rf "$directory/source"
fi
echo "$directory/batchkv-server"
