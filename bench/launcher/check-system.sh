# shellcheck shell=bash
# Ends the script that reads this file, unless the launcher can run here. macOS reads it with bash 3.2.

check_system() {
    local code=0 not_for_linux=3
    # Only a Python for Linux has sched_getaffinity, by which the launcher counts the cores.
    python3 -c "import os, sys
sys.exit(sys.version_info < (3, 10) if hasattr(os, 'sched_getaffinity') else $not_for_linux)" &>/dev/null || code=$?
    # The system comes first, because the advice on Python holds only for Linux.
    if [ "$(uname -s)" != Linux ] || [ "$code" = "$not_for_linux" ]; then
        echo "${0##*/}: batchkv's programs need Linux: use a Linux virtual machine or container, or node0 on CloudLab (see docs/install.md)" >&2
        exit 1
    fi
    if [ "$code" != 0 ]; then
        echo "${0##*/}: python3 3.10 or newer is missing: sudo apt-get update && sudo apt-get install -y python3 python3-venv" >&2
        exit 1
    fi
}

check_system
