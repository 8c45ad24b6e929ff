#!/usr/bin/env bash
# Builds batchkv and runs a study of it, many runs with a report: see --help.
set -euo pipefail
checkout=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)

source "$checkout/bench/launcher/check-system.sh"
# An interactive tcsh passes the comment of a pasted line on as arguments. Only after these flags can # be a value.
for ((at = 1; at <= $#; at++)); do
    if [[ ${!at} = '#' && ! ${*:at-1:1} =~ -(key-prefix|name|logs|studies|data-dir)$ ]]; then set -- "${@:1:at-1}"; fi
done
# The words may name files: they count from where the user is.
export BATCHKV_CALLED_FROM=$PWD
exec python3 -c 'import sys; sys.path[0] = sys.argv.pop(1); from bench.launcher.study.main import main; sys.exit(main(sys.argv[1:]))' \
    "$checkout" "$@"
