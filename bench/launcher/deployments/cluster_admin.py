"""Controls a run's replicated cluster as an operator does: asks for its status, waits for it, keeps the status.

The launcher runs the program batchkv-admin on the first server's node, which reaches all servers. Any of them can
answer.
"""

from __future__ import annotations

import json
import random
import time
from collections.abc import Collection
from dataclasses import dataclass
from pathlib import Path

from bench.launcher.common.errors import LaunchError
from bench.launcher.faults.event_runner import Members
from bench.launcher.faults.events import find_target, find_transfer
from bench.launcher.machines import scripts
from bench.launcher.machines.certificates import client_access
from bench.launcher.machines.shell import Shell
from bench.launcher.machines.site import Site
from bench.launcher.programs.names import ADMIN_BINARY
from bench.launcher.result_files.run_record import write_whole
from bench.launcher.supervision.program import Plan
from bench.launcher.supervision.supervisor import Supervisor, watch_until

# The time limit for a cluster to create its replicas and to elect leaders before the load begins.
WHOLE_SECS = 60
# The time limit for balancing them: later moves make a run slower, not wrong.
EVEN_SECS = 20
# The time limit for moving all partitions of a server.
DRAIN_SECS = 3600
# After this time without a move, no more moves are expected: clients learn of a new leader after operators.
CALM_SECS = 0.5
ASK_AGAIN_SECS = 0.1
# The most faults of one kind that a message names; it only counts the others.
NAMED_MAX = 3


@dataclass(frozen=True)
class Cluster(Members):
    """A replicated cluster of servers."""

    shell: Shell  # on the first server's node
    admin: str  # the path of batchkv-admin on that node
    hosts: tuple[str, ...]  # the address of each server
    founders: int  # servers that run from the start
    replicas: int
    access: tuple[str, ...] = ()  # the flags with which batchkv-admin connects

    @staticmethod
    def of(replicas: int, plan: Plan, site: Site, shell: Shell) -> Cluster:
        admin = str(Path(site.binary).with_name(ADMIN_BINARY))
        # If the clients use the Redis port, the members know each other by their second addresses.
        return Cluster(shell, admin, plan.peers or plan.hosts, plan.founders, replicas, tuple(client_access(site)))

    def status(self) -> dict:
        """The status from the first server that answers (`batchkv-admin status --json`)."""
        return self._ask([",".join(self.hosts)])[0]

    def keep_status(self, path: Path) -> None:
        write_whole(path, json.dumps(self.status(), indent=1) + "\n")

    def with_roles(self, roles: Collection[str], up: list[int]) -> dict[str, int]:
        status = self.status()
        return {role: find_target(role, status, self.hosts, up, random.Random()) for role in roles}

    def choose_transfer(self) -> tuple[int, int]:
        return find_transfer(self.status())

    def transfer(self, partition: int, to: int) -> None:
        """Transfers the leadership of a partition to a member; raises a LaunchError with the cluster's reason if it
        refuses.
        """
        command = (self.admin, *self.access, "--hosts", ",".join(self.hosts))
        command += ("transfer", str(partition), str(to))
        self.shell.run(scripts.ask_programs([command]))

    def drain(self, server: str) -> None:
        """Drains the server at this address: its partitions move to other servers. Raises a LaunchError if that
        fails.
        """
        others = ",".join(host for host in self.hosts if host != server)
        command = (self.admin, *self.access, "--hosts", others, "drain", server)
        self.shell.run(scripts.ask_programs([command]), timeout_secs=DRAIN_SECS)

    def _ask(self, hosts: list[str]) -> list[dict]:
        """The statuses of all `hosts`."""
        # Asking each member for its version would wait for a paused one, and delay the next event.
        admin = ("sh", "-c", 'export BATCHKV_STATUS_WITHOUT_VERSIONS=1; exec "$@"', "sh", self.admin)
        commands = [(*admin, *self.access, "--hosts", host, "status", "--json") for host in hosts]
        said = scripts.parse_output(self.shell.run(scripts.ask_programs(commands)))
        try:
            return [json.loads(text) for text in said]
        except ValueError as error:
            raise LaunchError(f"{ADMIN_BINARY} returned no status: {error}") from None

    def await_whole(self, supervisor: Supervisor) -> str | None:
        """Waits until every partition has a leader and its replicas, and both are balanced.

        Returns a sentence if partitions are still moving at the end of the time limit. Raises a LaunchError that
        names the faults if the cluster does not become complete, or if a server ends.
        """
        began = calm_since = time.monotonic()
        while True:
            faults, moving = self._faults()
            now = time.monotonic()
            if faults or moving:
                calm_since = now
            if not faults and (now - calm_since > CALM_SECS or now - began > EVEN_SECS):
                return moving
            if faults and now - began > WHOLE_SECS:
                raise LaunchError(
                    f"the cluster was not complete within {WHOLE_SECS} s: {'; '.join(faults)}"
                )
            watch_until(supervisor, now + ASK_AGAIN_SECS)

    def _faults(self) -> tuple[list[str], str | None]:
        """The faults, and the moves that are still to be made."""
        try:
            seen = self._ask(list(self.hosts[: self.founders]))
        except LaunchError as error:  # a server does not answer yet
            return [str(error)], None
        return missing(seen[0], self.founders, self.replicas), uneven(seen[0]) or differing(seen)


def missing(status: dict, servers: int, replicas: int) -> list[str]:
    """The faults of a cluster with this many servers, as sentences; none if it is complete.

    With fewer servers than replicas, a cluster is complete when every server has all partitions.
    """
    faults = []
    up = sum(server["state"] == "up" for server in status["servers"])
    if up < servers:
        faults.append(f"{up} of {servers} servers are up")
    wanted = min(servers, replicas)
    leaderless, short = [], []
    for partition in status["partitions"]:
        voters = sum(member["voter"] for member in partition["members"])
        if partition["leader"] is None:
            leaderless.append(f"partition {partition['number']} has no leader")
        elif voters < wanted:
            short.append(f"partition {partition['number']} has {voters} of {wanted} replicas")
    if status["directory"]["leader"] is None:
        faults.append("the directory has no leader")
    return faults + _few(leaderless) + _few(short)


def uneven(status: dict) -> str | None:
    """The moves that a complete cluster still has to make; None if there are none.

    A cluster is balanced when its servers hold and lead the same number of partitions, give or take one.
    """
    held = {server["id"]: 0 for server in status["servers"] if server["state"] == "up"}
    led = dict(held)
    for partition in status["partitions"]:
        for member in partition["members"]:
            if not member["voter"]:
                return f"partition {partition['number']} is being copied"
            held[member["id"]] = held.get(member["id"], 0) + 1
        led[partition["leader"]] = led.get(partition["leader"], 0) + 1
    for counts, what in ((held, "hold"), (led, "lead")):
        if max(counts.values()) - min(counts.values()) > 1:
            shown = ", ".join(str(count) for count in counts.values())
            return f"the servers {what} {shown} partitions"
    return None


def differing(seen: list[dict]) -> str | None:
    """A fact on which the statuses of several servers differ; None if all agree."""
    for partitions in zip(*(status["partitions"] for status in seen)):
        if len({(each["leader"], each["term"]) for each in partitions}) > 1:
            return f"the servers disagree on the leader of partition {partitions[0]['number']}"
    return None


def _few(faults: list[str]) -> list[str]:
    if len(faults) <= NAMED_MAX:
        return faults
    return [*faults[:NAMED_MAX], f"and {len(faults) - NAMED_MAX} similar faults"]
