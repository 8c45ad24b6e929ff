#!/usr/bin/env bash
# Builds batchkv and runs its benchmark on this machine or on a cluster: see --help.
set -euo pipefail
# Where relative paths of input files start; run-study.sh has set it already.
export BATCHKV_CALLED_FROM=${BATCHKV_CALLED_FROM:-$PWD}
cd "$(dirname "${BASH_SOURCE[0]}")"

if ! python3 -c 'import sys; sys.exit(sys.version_info < (3, 10))' 2>/dev/null; then
    echo "run-cluster.sh: python3 3.10 or newer is missing: sudo apt-get install python3 python3-venv" >&2
    exit 1
fi
# An interactive tcsh passes the comment of a pasted line on as arguments. Only after these flags can # be a value.
for ((at = 1; at <= $#; at++)); do
    if [[ ${!at} = '#' && ! ${*:at-1:1} =~ -(key-prefix|name|logs|studies|data-dir)$ ]]; then set -- "${@:1:at-1}"; fi
done
exec python3 -m bench.launcher "$@"
