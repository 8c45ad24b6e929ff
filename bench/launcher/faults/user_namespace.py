"""Lets a user without root make the network namespaces of --isolate: the run executes as root of a user namespace.

That namespace has no route to the outside, so everything must be built and installed before.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Sequence
from functools import cache

# `ip netns` keeps its names in /run/netns. The PATH of a user may lack ip and tc.
ENTER = (
    'PATH=$PATH:/usr/sbin:/sbin && { mount -t tmpfs tmpfs /run/netns 2>/dev/null || mount -t tmpfs tmpfs /run; } && '
    'ip link set lo up && exec "$@"'
)
# Each of these steps is forbidden in some containers, or needs a module of the kernel.
PERMISSION_CHECK = (
    "ip netns add check && ip link add type bridge && ip link add type veth && ip netns exec check tc qdisc >/dev/null"
)


def _inside(command: Sequence[str]) -> list[str]:
    as_root = [] if os.geteuid() == 0 else ["--map-root-user"]
    return ["unshare", *as_root, "--net", "--mount", "sh", "-c", ENTER, "sh", *command]


@cache
def obstacle() -> str | None:
    """Why this user cannot make network namespaces, with the cure."""
    refusal = _refusal()
    return refusal and f"needs iproute2, and root or user namespaces ({refusal}): start it with sudo"


def _refusal() -> str | None:
    try:
        done = subprocess.run(_inside(["sh", "-c", PERMISSION_CHECK]), capture_output=True, text=True, check=False)
    except OSError as error:
        return f"unshare: {error.strerror}"
    if done.returncode == 0:
        return None
    return done.stderr.strip().partition("\n")[0] or f"unshare ended with exit code {done.returncode}"


def run(command: Sequence[str]) -> int:
    """Executes a launcher in a user namespace, and returns its exit code. An interrupt lets it clean up."""
    # It inherits a study's lock, and only this process receives the terminal's Ctrl-C.
    with subprocess.Popen(_inside(command), close_fds=False, start_new_session=True) as process:
        try:
            return process.wait()
        except KeyboardInterrupt:
            process.terminate()
            return process.wait()
