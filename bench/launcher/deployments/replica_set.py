"""The members of another, replicated store: which one leads, and whether the others follow.

This machine must reach the members' data addresses.
"""

from __future__ import annotations

import json
import socket
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed, wait
from contextlib import suppress
from dataclasses import dataclass
from typing import TypeVar

from bench.launcher.common.errors import LaunchError
from bench.launcher.deployments.cluster_admin import ASK_AGAIN_SECS, WHOLE_SECS
from bench.launcher.faults.event_runner import Members
from bench.launcher.supervision.supervisor import Supervisor, watch_until

ANSWER_SECS = 1
# Once a member has given the wanted answer, the others get this long. A paused member delays an event by this time.
OTHERS_SECS = 0.2
# An event that names a role waits this long for an election.
ELECTION_SECS = 5
# The clients find a member by the same write.
TEST_WRITE = ("SET", "batchkv-member", "1")
NO_ROLES = "name the member by its number, or answer INFO replication with role:master at the leader"
Answer = TypeVar("Answer")


@dataclass(frozen=True)
class Claim:
    """A member's own view of its role. A deposed leader still claims to lead."""

    leads: bool
    term: int = 0  # known only for etcd


@dataclass(frozen=True)
class ReplicaSet(Members):
    protocol: str
    hosts: tuple[str, ...]
    sentinels: tuple[str, ...]

    def with_roles(self, roles: Collection[str], up: list[int]) -> dict[str, int]:
        deadline = time.monotonic() + ELECTION_SECS
        while True:
            try:
                return {role: self.find(role, up) for role in roles}
            except LaunchError:
                if time.monotonic() > deadline:
                    raise
            time.sleep(ASK_AGAIN_SECS)

    def find(self, role: str, up: Sequence[int]) -> int:
        """The number of the `leader` or of a `follower` among the running members; raises a LaunchError."""
        wants_leader = role == "leader"
        claims = _ask_all(up, self._claim, lambda claim: claim.leads == wants_leader)
        found = sorted(member for member, claim in claims.items() if claim.leads == wants_leader)
        if not found:
            raise LaunchError(f"no member answers as {role}")
        if not wants_leader or len(found) == 1:
            return found[0]
        writing = self._writing(found)
        return max(found, key=lambda member: (member in writing, claims[member].term))

    def has_follower(self) -> bool:
        claims = _ask_all(range(len(self.hosts)), self._claim, lambda claim: not claim.leads)
        return not all(claim.leads for claim in claims.values())

    def await_leader(self, supervisor: Supervisor, limit_secs: float) -> int | None:
        """The first leader. None if the store takes writes and names no leader, or at the time limit."""
        deadline = time.monotonic() + limit_secs
        members = range(len(self.hosts))
        is_serving = False
        while True:
            with suppress(LaunchError):  # the election may still be under way
                return self.find("leader", members)
            if is_serving or time.monotonic() > deadline:
                return None
            is_serving = bool(self._writing(members))
            watch_until(supervisor, time.monotonic() + ASK_AGAIN_SECS)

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

    def _claim(self, member: int) -> Claim:
        if self.protocol == "etcd":
            return _etcd_claim(self.hosts[member])
        return Claim("role:master" in _redis_reply(self.hosts[member], "INFO", "replication"))

    def _writing(self, members: Iterable[int]) -> list[int]:
        """The members that acknowledge a write. etcd's terms make that question needless."""
        if self.protocol == "etcd":
            return []
        acknowledged = _ask_all(members, lambda member: _redis_reply(self.hosts[member], *TEST_WRITE) == "+OK", bool)
        return [member for member in acknowledged if acknowledged[member]]

    def _fault(self) -> str | None:
        followers = len(self.hosts) - 1
        watched = f"slaves={followers},sentinels={len(self.sentinels)}"
        try:
            leader = self.hosts[self.find("leader", range(len(self.hosts)))]
            if self.protocol == "redis" and _redis_reply(leader, "WAIT", str(followers), "100") != f":{followers}":
                return f"{leader} has fewer than {followers} replicas"
            if not all(watched in _redis_reply(sentinel, "INFO", "sentinel") for sentinel in self.sentinels):
                return "a sentinel does not know all members"
        except (OSError, ValueError, LaunchError) as error:
            return str(error)
        return None


def _ask_all(
    members: Iterable[int], ask: Callable[[int], Answer], is_wanted: Callable[[Answer], bool]
) -> dict[int, Answer]:
    """Asks the members at the same time. Leaves out those that fail, or that answer long after a wanted answer."""
    pool = ThreadPoolExecutor()
    asked = {pool.submit(ask, member): member for member in members}
    for done in as_completed(asked):
        if not done.exception() and is_wanted(done.result()):
            break
    wait(asked, OTHERS_SECS)
    pool.shutdown(wait=False)
    return {member: done.result() for done, member in asked.items() if done.done() and not done.exception()}


def _etcd_claim(host: str) -> Claim:
    # This import would take a sixth of the launcher's start, and only etcd needs it.
    import urllib.request

    # A proxy of the environment does not reach data addresses.
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"http://{host}/v3/maintenance/status", b"{}", ANSWER_SECS) as answer:
        status = json.load(answer)
    return Claim(status.get("leader") == status["header"]["member_id"], int(status.get("raftTerm", 0)))


def _redis_reply(host: str, *words: str) -> str:
    """A Redis server's reply to a command: its text, or its only line."""
    address, _, port = host.rpartition(":")
    command = f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)
    with socket.create_connection((address.strip("[]"), int(port)), ANSWER_SECS) as connection:
        connection.sendall(command.encode())
        with connection.makefile("rb") as replies:
            head = replies.readline().decode().strip()
            return replies.read(max(0, int(head[1:]))).decode() if head.startswith("$") else head
