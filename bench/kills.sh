#!/usr/bin/env bash
# Kills a leader under load, repeatedly: see --help.
set -euo pipefail
# shellcheck source=bench/lib/script.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib/script.sh"

usage='Usage: bench/kills.sh [--kills N] [--secs S] [--bin-dir DIR]

Runs the study kills: each run starts a cluster of three and kills the server that leads the most partitions with SIGKILL.
Prints the longest pause of an operation, and the losses. The exit code is 1 if an operation failed or has an unknown
outcome, or if an acknowledged write was lost.

  --kills N       runs (20)
  --secs S        measured seconds of a run; the kill is in the middle (8)
  --bin-dir DIR   runs the programs in DIR and builds nothing'

kills=20 secs=8 bin_dir=
parse_flags "$@"
programs=$bin_dir
run_preset kills --repetitions "$kills" --secs "$secs"
