#!/usr/bin/env bash
# Measures every figure of bench/RESULTS.md, and draws the pictures of all documents: see --help.
set -euo pipefail
checkout=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)
source "$checkout/bench/launcher/check-system.sh"
PYTHONPATH=$checkout exec python3 -m bench.results "$@"
