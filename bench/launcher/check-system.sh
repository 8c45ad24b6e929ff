# shellcheck shell=bash
# Ends the script that reads this file, unless the launcher can run here. macOS reads it with bash 3.2.

lacks() {
    echo "${0##*/}: $1" >&2
    exit 1
}

check_system() {
    local python
    # Only a Python for Linux has sched_getaffinity, by which the launcher counts the cores.
    python=$(python3 -c 'import os, sys
print("foreign" if not hasattr(os, "sched_getaffinity") else "old" if sys.version_info < (3, 10) else "good")' 2>/dev/null) || python=missing
    # The system comes first, because the advice on Python holds only for Linux.
    if [ "$(uname -s)" != Linux ] || [ "$python" = foreign ]; then
        lacks "batchkv's programs need Linux: use a Linux virtual machine or container, or node0 on CloudLab (see docs/install.md)"
    fi
    [ "$python" = good ] || lacks 'python3 3.10 or newer is missing: sudo apt-get install python3 python3-venv'
}

check_system
