#!/usr/bin/env bash
# Measures the cost of replication, and compares other replicated stores: see --help.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
exec ./run-study.sh replication-cost --bin-dir target/release --studies bench/out "$@"
