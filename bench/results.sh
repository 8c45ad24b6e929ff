#!/usr/bin/env bash
# Measures every figure of bench/RESULTS.md, and draws its charts and README's: see --help.
set -euo pipefail
checkout=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
PYTHONPATH=$checkout exec python3 -m bench.results "$@"
