#!/usr/bin/env bash
# Kills the primary of a replicated Redis, and a leader of a batchkv cluster, under the same small load:
# bench/faults-redis.sh [--rounds N] [--secs S] [--rate WRITES_PER_SEC] [--down-after-ms MS] [--bin-dir DIR]
set -euo pipefail
study=() client=(--secs 15 --rate 4000)
while [ $# != 0 ]; do
    case $1 in
        -h | --help) sed -n '2,3s/^# //p' "${BASH_SOURCE[0]}" && exit 0 ;;
        --secs=* | --rate=*) client+=("$1") ;;
        --secs | --rate) client+=("$1" "${2-}") && shift ;;
        *) study+=("$1") ;;
    esac
    shift
done
stores=(redis-replicated-async redis-replicated batchkv-replicated)
load=(--mix update=1 --chooser uniform --records 20000 --value-bytes 16 --tasks 4 --threads 1 --batch-size 16 --linger 4ms)
exec "$(dirname "${BASH_SOURCE[0]}")/../run-study.sh" stores "${stores[@]}" --event '3s kill leader' "${study[@]}" \
    -- --warmup-secs 1 "${load[@]}" "${client[@]}"
