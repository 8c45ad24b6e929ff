"""The commands that install what a machine lacks, on Ubuntu and Debian."""

from __future__ import annotations

# The packages of the stores that all supported releases of both systems have, by the name of the program.
OF_STORES = {"redis-server": "redis-server", "memcached": "memcached", "etcd": "etcd-server"}


def install_command(*packages: str) -> str:
    """It begins with an update, because a new machine's lists of packages are missing or out of date."""
    return f"sudo apt-get update && sudo apt-get install -y {' '.join(packages)}"
