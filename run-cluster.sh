#!/usr/bin/env bash
# Builds batchkv and runs its benchmark on this machine or on a cluster: see --help.
set -euo pipefail
# Where relative paths of input files start; run-study.sh has set it already.
export BATCHKV_CALLED_FROM=${BATCHKV_CALLED_FROM:-$PWD}
cd "$(dirname "${BASH_SOURCE[0]}")"

source bench/launcher/check-system.sh
# An interactive tcsh passes the comment of a pasted line on as arguments. Only after these flags can # be a value.
for ((at = 1; at <= $#; at++)); do
    if [[ ${!at} = '#' && ! ${*:at-1:1} =~ -(key-prefix|name|logs|studies|data-dir)$ ]]; then set -- "${@:1:at-1}"; fi
done
exec python3 -m bench.launcher "$@"
