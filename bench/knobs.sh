#!/usr/bin/env bash
# Compares settings of the standard job: see --help.
set -euo pipefail
# shellcheck source=bench/lib/script.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib/script.sh"

usage='Usage: bench/knobs.sh [--rounds N] [--secs S]

Runs the study knobs, which changes one setting of the standard job at a time: batch size, tasks, server threads and
connections, verification, and --dedup-answers with zipfian and with uniform keys. Needs a release build.

  --rounds N   runs of each setting (5)
  --secs S     measured seconds of a run, after 2 s of warm-up (5)'

rounds=5 secs=5
parse_flags "$@"
need_programs server client
run_preset knobs --repetitions "$rounds" --secs "$secs"
