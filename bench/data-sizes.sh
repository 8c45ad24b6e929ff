#!/usr/bin/env bash
# Compares record counts and value sizes: see --help.
set -euo pipefail
# shellcheck source=bench/lib/script.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib/script.sh"

usage='Usage: bench/data-sizes.sh [--rounds N] [--secs S]

Runs the study data-sizes: the standard job with 1 M and 10 M records of 128 bytes, and with 1 M records of 64 bytes and
of 1 KiB. Prints ops/s, and the resident memory of the server per byte of keys and values. Needs a release build and 4 GiB
of memory.

  --rounds N   runs of each size (5)
  --secs S     measured seconds of a run, after 2 s of warm-up (10)'

rounds=5 secs=10
parse_flags "$@"
need_programs server client
run_preset data-sizes --repetitions "$rounds" --secs "$secs"
