"""The members of another, replicated store: which one leads, and whether the others follow. This machine must reach them."""

from __future__ import annotations

import json
import socket
import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass

from bench.launcher.common.errors import LaunchError
from bench.launcher.deployments.cluster_admin import ASK_AGAIN_SECS, WHOLE_SECS
from bench.launcher.faults.event_runner import Members
from bench.launcher.supervision.supervisor import Supervisor, watch_until

# A paused member delays the search for the leader by this time.
ANSWER_SECS = 1


@dataclass(frozen=True)
class ReplicaSet(Members):
    protocol: str
    hosts: tuple[str, ...]
    sentinels: tuple[str, ...]

    def with_roles(self, roles: Collection[str], up: list[int]) -> dict[str, int]:
        return {role: self.find(role, up) for role in roles}

    def find(self, role: str, up: Sequence[int]) -> int:
        """The number of the `leader` or of a `follower` among the running members; raises a LaunchError."""
        for member in up:
            with suppress(OSError, ValueError):  # a member that does not answer has no role
                if self._leads(member) == (role == "leader"):
                    return member
        raise LaunchError(f"no member answers as {role}")

    def await_whole(self, supervisor: Supervisor) -> None:
        """Waits until all members follow a leader. Raises a LaunchError at the time limit, or if a program ends."""
        deadline = time.monotonic() + WHOLE_SECS
        while fault := self._fault():
            if time.monotonic() > deadline:
                raise LaunchError(
                    f"the store was not complete within {WHOLE_SECS} s: {fault}. "
                    f"See the members' logs, and check that this machine reaches {', '.join(self.hosts)}"
                )
            watch_until(supervisor, time.monotonic() + ASK_AGAIN_SECS)

    def _leads(self, member: int) -> bool:
        if self.protocol == "etcd":
            return _leads_etcd(self.hosts[member])
        return "role:master" in _redis_reply(self.hosts[member], "INFO replication")

    def _fault(self) -> str | None:
        followers = len(self.hosts) - 1
        watched = f"slaves={followers},sentinels={len(self.sentinels)}"
        try:
            leader = self.hosts[self.find("leader", range(len(self.hosts)))]
            if self.protocol == "redis" and _redis_reply(leader, f"WAIT {followers} 100") != f":{followers}":
                return f"{leader} has fewer than {followers} replicas"
            if not all(watched in _redis_reply(sentinel, "INFO sentinel") for sentinel in self.sentinels):
                return "a sentinel does not know all members"
        except (OSError, ValueError, LaunchError) as error:
            return str(error)
        return None


def _leads_etcd(host: str) -> bool:
    # This import would take a sixth of the launcher's start, and only etcd needs it.
    import urllib.request

    # A proxy of the environment does not reach data addresses.
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"http://{host}/v3/maintenance/status", b"{}", ANSWER_SECS) as answer:
        status = json.load(answer)
    return bool(status.get("leader") == status["header"]["member_id"])


def _redis_reply(host: str, command: str) -> str:
    """A Redis server's reply to a command: its text, or its only line."""
    address, _, port = host.rpartition(":")
    with socket.create_connection((address.strip("[]"), int(port)), ANSWER_SECS) as connection, connection.makefile("rb") as replies:
        connection.sendall(f"{command}\r\n".encode())
        head = replies.readline().decode().strip()
        return replies.read(int(head[1:])).decode() if head.startswith("$") else head
