"""The commands that install what a machine lacks, on Ubuntu and Debian."""

from __future__ import annotations

# The packages of the stores that Ubuntu 24.04 and Debian 12 have, by the name of the program.
STORE_PACKAGES = {"redis-server": "redis-server", "memcached": "memcached", "etcd": "etcd-server"}


def install_command(*packages: str) -> str:
    """The line that installs these packages. It updates the package lists first, because those of a new machine are stale."""
    return f"sudo apt-get update && sudo apt-get install -y {' '.join(packages)}"
