#!/usr/bin/env bash
# Measures the cost of a server in a large cluster: see --help.
set -euo pipefail
# shellcheck source=bench/lib/script.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib/script.sh"

usage='Usage: bench/servers.sh [--servers N] [--partitions P] [--secs S] [--programs DIR]

Measures a large cluster on this machine, with one replica and with three. The cluster first runs idle. Then the study
large-cluster drains one server under load; with three replicas it kills another one before that. The exit code is 1 if
an operation failed or has an unknown outcome, or if an acknowledged write was lost.

  --servers N      servers of the cluster (20)
  --partitions P   partitions of the cluster, a power of two (64)
  --secs S         measured seconds under load (20)
  --programs DIR   a release build (target/release)'

servers=20 partitions=64 secs=20
parse_flags "$@"
cd "$checkout"
need_programs server client admin
for replicas in 1 3; do
    run_study idle --servers "$servers" --replicas "$replicas" --partitions "$partitions" --bin-dir "$programs"
done
run_preset large-cluster "servers=$servers" "partitions=$partitions" --secs "$secs"
