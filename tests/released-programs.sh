#!/usr/bin/env bash
# Prints the directory with the programs of the last release. The first call builds them from git, into .cache/released/.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

commit=$(sed -n 's/^released-commit = "\(.*\)"/\1/p' Cargo.toml)
directory=$PWD/.cache/released/$commit
mkdir -p "$directory"
# Several tests may ask at once.
exec {lock}>"$directory/lock"
flock "$lock"

if [ ! -x "$directory/batchkv-server" ]; then
    if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
        echo "released-programs.sh: this checkout lacks commit $commit: git fetch --unshallow" >&2
        exit 1
    fi
    mkdir -p "$directory/source"
    git -c core.autocrlf=false archive "$commit" | tar -x -C "$directory/source"
    tests/side-build.sh "$commit" "$directory/source/target" \
        cargo build --quiet --locked --manifest-path "$directory/source/Cargo.toml" \
        --package batchkv-server --package batchkv-driver --package batchkv-admin
    # The server comes last, because it shows that the directory is complete.
    mv "$directory"/source/target/debug/batchkv-{client,admin,server} "$directory"
    rm -rf "$directory/source"
fi
echo "$directory"
