#!/usr/bin/env bash
# Searches for false findings of the verdict: see --help.
set -euo pipefail
# shellcheck source=bench/lib/script.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib/script.sh"

usage='Usage: bench/honest-runs.sh [--rounds N] [--secs S]

Runs the study honest-runs: 30 correct runs over workloads, pacings and batch sizes. Workload E is left out, because it
needs the engine lsm. A busy loop occupies one core during every second run. Prints the findings of each run for review.
The exit code is 1 if a run is INVALID. Needs a release build.

  --rounds N   repetitions of all 30 runs (1)
  --secs S     measured seconds of a run, after 1 s of warm-up (10)'

rounds=1 secs=10
parse_flags "$@"
need_programs server client
run_preset honest-runs --repetitions "$rounds" --secs "$secs"
