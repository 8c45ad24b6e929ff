#!/usr/bin/env bash
# Compares batchkv with Redis on loopback, in turns: bench/against-redis.sh [--rounds N] [--secs S] [-- CLIENT FLAGS]
set -euo pipefail
study=() client=()
while [ $# != 0 ]; do
    case $1 in
        -h | --help) sed -n '2s/^# //p' "${BASH_SOURCE[0]}" && exit 0 ;;
        --secs) client+=("$1" "${2-}") && shift ;;
        --) client+=("${@:2}") && break ;;
        *) study+=("$1") ;;
    esac
    shift
done
exec "$(dirname "${BASH_SOURCE[0]}")/../run-study.sh" stores batchkv redis "${study[@]}" -- "${client[@]}"
