"""Executes a run's events, with one thread for each, so that no event waits for another.

A thread sleeps until its event is due, asks the cluster for the target, acts, and records the outcome. It stops and
ends servers through the shell that each of them runs under.

An event took effect only if a node or the cluster showed that effect. A command that succeeds is not enough.
"""

from __future__ import annotations

import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable
from typing import Protocol

from bench.launcher.common.errors import LaunchError
from bench.launcher.common.signals import postponed
from bench.launcher.faults.events import ROLES, Event, Link, Outcome, client_number, find_target, link_name, links
from bench.launcher.machines.shell import SSH_FAILED
from bench.launcher.supervision.program import Plan
from bench.launcher.supervision.supervisor import Supervisor

# The time limit for an effect to show; after that the event counts as failed.
EFFECT_SECS = 30
# How precisely the end of an effect is measured.
LOOK_AGAIN_SECS = 0.005
ENDS = {"kill": "KILL", "stop": "TERM"}


class Links(Protocol):
    """The links between nodes, for one thread at a time."""

    def cut(self, links: Collection[Link]) -> None:
        """Drops the packets of these links."""

    def join(self, links: Iterable[Link]) -> None:
        """Undoes `cut`."""

    def slow(self, server: int, bytes_per_sec: int) -> None:
        """Limits the rate at which a server's node sends."""

    def heal(self) -> None:
        """Undoes all `cut` and `slow`."""

    def follow_start(self, server: int) -> None:
        """Extends the cuts and limits to the ports of a server that has just started."""

    def not_seen_cut(self, links: Collection[Link]) -> list[Link]:
        """The links on which no packet was seen to be dropped. Sends a test packet over idle links."""

    def is_seen_slow(self, server: int) -> bool:
        """Whether a packet went through the server's limit. Sends a test packet over an idle link."""

    def is_seen_healed(self) -> bool:
        """Whether the kernels list no cut and no limit."""


class Members:
    """The servers of a run, as events reach them. Replicated servers override the methods that they support."""

    def with_roles(self, roles: Collection[str], up: list[int]) -> dict[str, int]:
        """The number of a server for each role, like `leader`. `up` has the running ones. Without replicas it is 0."""
        return dict.fromkeys(roles, 0)

    def drain(self, server: str) -> None:
        """Moves the partitions of the server at this address to the others."""
        raise LaunchError("only a cluster's partitions move")

    def choose_transfer(self) -> tuple[int, int]:
        """The arguments for a `transfer` that evens the leaderships."""
        raise LaunchError("only a cluster can transfer leadership")

    def transfer(self, partition: int, to: int) -> None:
        raise LaunchError("only a cluster can transfer leadership")


def waits_for(event: Event, earlier: Event) -> bool:
    """Whether a restart or a drain waits for an earlier event. The drain of one server may need the restart of another."""
    if event.action != "restart" or earlier.action != "drain":
        return True
    restarted, drained = event.target or "", earlier.target or ""
    if not restarted.isdigit() or not drained.isdigit():
        return True
    return int(restarted) == int(drained)


class EventRunner:
    """The events of one run, from the start of its measured window."""

    def __init__(
        self,
        events: tuple[Event, ...],
        seed: int,
        supervisor: Supervisor,
        plan: Plan,
        members: Members,
        start: Callable[[int], None],
        links: Links | None,
        start_secs: float = 0,
    ) -> None:
        """`start_secs` extends the time limit of a restart."""
        self._start_secs = start_secs
        self.outcomes = [Outcome(event) for event in sorted(events, key=lambda e: e.at_secs)]
        self._done = [threading.Event() for _ in self.outcomes]
        self._seed = seed
        self._supervisor = supervisor
        self._servers = plan.servers
        self._hosts = plan.hosts
        self._to_add = iter(range(plan.founders, len(plan.servers)))
        self._members = members
        self._start_server = start
        self._links = links
        self._threads: list[threading.Thread] = []
        self._start = 0.0
        self._over = threading.Event()
        self._given_up = threading.Event()
        self._ended: list[int] = []  # servers that events have ended and that are still down
        self._paused: dict[int, Outcome] = {}  # the event that pauses each server
        # Restarts of servers that the cluster has replaced.
        self._replaced: list[tuple[threading.Thread, Outcome]] = []
        # The number of active cuts on each link. The last cut to end joins the link. After a `heal`, the earlier cuts
        # have nothing left to join.
        self._cuts: Counter[Link] = Counter()
        # Guards the links and `_cuts`, from a change until it is observed: no other event can undo it in between.
        self._changing = threading.Lock()

    @postponed()
    def begin(self) -> None:
        """Starts the clock of the measured window."""
        if self._threads:
            return
        self._start = time.monotonic()
        self._threads = [
            threading.Thread(target=self._perform, args=(number,), daemon=True)
            for number in range(len(self.outcomes))
        ]
        for thread in self._threads:
            thread.start()

    def outcomes_so_far(self) -> list[Outcome]:
        """With the restarts of replaced servers. Other threads still fill them in."""
        return [*self.outcomes, *(outcome for _, outcome in self._replaced)]

    def finish(self, give_up: bool = False) -> None:
        """Cancels events that have not begun, and ends pauses. Afterwards the outcomes are complete.

        Waits for the effects of events that have begun, unless `give_up` is set.
        """
        self._over.set()
        if give_up:
            self._given_up.set()
        for thread in (*self._threads, *(starting for starting, _ in self._replaced)):
            thread.join()
        self.outcomes = self.outcomes_so_far()
        self._replaced.clear()
        self.outcomes.sort(key=lambda outcome: outcome.event.at_secs)
        for outcome in self.outcomes:
            if outcome.begin_secs is None and not outcome.detail:
                outcome.detail = "the run ended first"

    @postponed()
    def start_again(self, server: int) -> None:
        """Restarts a server that the cluster replaced while it was silent: it joins as a new one."""
        now = self._now()
        outcome = Outcome(Event(f"{now:.1f}s restart {server}", now, "restart", str(server)), server, now)

        def start() -> None:
            self._start_again(outcome, server)
            if outcome.took:
                outcome.detail = "the cluster had declared it dead"

        starting = threading.Thread(target=start, daemon=True)
        self._replaced.append((starting, outcome))
        starting.start()

    def _await(self, is_so: Callable[[], bool], more_secs: float = 0) -> bool:
        """Waits until a condition holds; returns False at the time limit, or when the run gives up."""
        deadline = time.monotonic() + EFFECT_SECS + more_secs
        while not is_so():
            if time.monotonic() > deadline or self._given_up.wait(LOOK_AGAIN_SECS):
                return is_so()
        return True

    def _all_are_ready(self) -> bool:
        """Whether every running server has joined."""
        nodes = [program.node for program in self._servers if self._supervisor.runs(program.node)]
        return all(map(self._supervisor.is_ready, nodes))

    def _now(self) -> float:
        """Seconds since the start of the measured window, 0 before it."""
        return round(time.monotonic() - self._start, 3) if self._threads else 0.0

    def _perform(self, number: int) -> None:
        outcome = self.outcomes[number]
        due = self._start + outcome.event.at_secs
        if self._over.wait(max(0.0, due - time.monotonic())):
            return
        if outcome.event.action in ("restart", "drain"):
            # Earlier events must have ended or added their servers, which may take longer than planned.
            earlier = zip(self.outcomes[:number], self._done)
            needed = [done for other, done in earlier if waits_for(outcome.event, other.event)]
            self._await(lambda: all(done.is_set() for done in needed))
        if outcome.event.action == "drain":
            # The added server is to take the partitions of the drained one.
            self._await(self._all_are_ready)
        try:
            self._act(outcome)
        except LaunchError as error:
            outcome.took, outcome.detail = False, str(error)
        finally:
            self._done[number].set()

    def _act(self, outcome: Outcome) -> None:
        event = outcome.event
        if event.action == "transfer":
            return self._transfer(outcome)
        if event.action == "heal":
            return self._heal(outcome)
        if event.action == "add":
            outcome.begin_secs, outcome.server = self._now(), next(self._to_add)
            return self._start_again(outcome, outcome.server)
        if event.action == "restart" and event.target is None:
            if not self._ended:
                raise LaunchError("no server is down")
            found = {"": self._ended[-1]}
        else:
            found = self._find(event)
        outcome.begin_secs = self._now()
        if event.action == "cut":
            if event.has_role and len(found) == 1:
                (outcome.server,) = found.values()
            return self._cut(outcome, links(event, found, len(self._servers)))
        (outcome.server,) = found.values()
        act = {"restart": self._start_again, "pause": self._pause, "slow": self._slow, "drain": self._drain}
        act.get(event.action, self._end)(outcome, outcome.server)

    def _find(self, event: Event) -> dict[str, int]:
        """The nodes that an event's targets stand for, by the targets' names."""
        clients = {name: client_number(name) for name in event.targets}
        names = [name for name, client in clients.items() if client is None]
        up = [n for n, program in enumerate(self._servers) if self._supervisor.runs(program.node)]
        roles = [name for name in names if ROLES.get(name)]
        found = self._members.with_roles(roles, up) if roles else {}
        draw = random.Random(f"{self._seed} {event.text}")
        found |= {name: find_target(name, None, self._hosts, up, draw) for name in names if name not in roles}
        servers = len(self._servers)
        return found | {name: servers + client for name, client in clients.items() if client is not None}

    def _names(self, links: list[Link]) -> str:
        return ", ".join(link_name(link, len(self._servers)) for link in links)

    def _end(self, outcome: Outcome, server: int) -> None:
        node = self._servers[server].node
        self._supervisor.end(node, ENDS[outcome.event.action])
        self._ended.append(server)
        self._await(lambda: not self._supervisor.runs(node))
        outcome.end_secs = self._now()
        code = self._supervisor.exit_codes()[node]
        unseen = {None: "it did not end", SSH_FAILED: "ssh failed before its end was seen"}
        outcome.took = code not in unseen
        outcome.detail = unseen.get(code, f"exit code {code}")

    def _start_again(self, outcome: Outcome, server: int) -> None:
        node = self._servers[server].node
        if self._supervisor.runs(node):
            raise LaunchError(f"server {server} is already running")
        self._start_server(server)
        self._ended = [number for number in self._ended if number != server]
        # The server may become ready only after others have returned. Their events wait for this one, so it counts as done.
        for done, other in zip(self._done, self.outcomes):
            if other is outcome:
                done.set()
        self._await(lambda: self._supervisor.is_ready(node) or not self._supervisor.runs(node), self._start_secs)
        outcome.took = self._supervisor.is_ready(node)
        outcome.end_secs = self._now()
        outcome.detail = "" if outcome.took else "it was not ready in time"
        if self._links:
            try:
                with self._changing:
                    self._links.follow_start(server)
            except LaunchError as error:
                outcome.detail = str(error)

    def _drain(self, outcome: Outcome, server: int) -> None:
        node = self._servers[server].node
        self._supervisor.expect_end(node, "drain")
        self._members.drain(self._hosts[server])
        self._ended.append(server)
        outcome.took = self._await(lambda: not self._supervisor.runs(node))
        outcome.end_secs = self._now()
        outcome.detail = "" if outcome.took else "it is empty and did not end"

    def _pause(self, outcome: Outcome, server: int) -> None:
        node = self._servers[server].node
        if self._paused.setdefault(server, outcome) is not outcome:
            raise LaunchError(f"an earlier event still pauses server {server}")
        before = self._supervisor.suspensions(node)
        self._supervisor.signal(node, "STOP")
        since = time.monotonic()
        try:
            self._await(lambda: self._supervisor.suspensions(node) > before or not self._supervisor.runs(node))
            outcome.took = self._supervisor.suspensions(node) > before
            outcome.detail = "" if outcome.took else "its process was not seen in the stopped state"
            self._hold(outcome, since)
        finally:
            self._supervisor.signal(node, "CONT")
            del self._paused[server]
            outcome.end_secs = self._now()

    def _hold(self, outcome: Outcome, since: float) -> None:
        """Waits until an event has lasted its time since its change was made, or until the run is over."""
        self._over.wait(max(0.0, since + (outcome.event.secs or 0) - time.monotonic()))

    def _cut(self, outcome: Outcome, cut: list[Link]) -> None:
        if not cut:
            raise LaunchError("both sides of the cut are the same server")
        unseen = list(cut)

        def is_seen() -> bool:
            unseen[:] = self._changeable().not_seen_cut(unseen)
            return not unseen

        with self._changing:
            outcome.begin_secs = self._now()
            self._changeable().cut(cut)
            since = time.monotonic()
            self._cuts.update(cut)
            cuts = self._cuts
            outcome.took = self._await(is_seen)
        outcome.detail = self._names(cut) if outcome.took else f"no packet was seen to be dropped from {self._names(unseen)}"
        if outcome.event.secs is None:
            return
        self._hold(outcome, since)
        with self._changing:
            cuts.subtract(cut)
            if cuts is self._cuts:
                self._changeable().join(link for link in cut if not cuts[link])
        outcome.end_secs = self._now()

    def _slow(self, outcome: Outcome, server: int) -> None:
        with self._changing:
            outcome.begin_secs = self._now()
            self._changeable().slow(server, outcome.event.bytes_per_sec or 0)
            outcome.took = self._await(lambda: self._changeable().is_seen_slow(server))
        outcome.detail = "" if outcome.took else "no packet went through the limit"

    def _heal(self, outcome: Outcome) -> None:
        with self._changing:
            outcome.begin_secs = self._now()
            self._changeable().heal()
            self._cuts = Counter()
            outcome.end_secs = self._now()
            outcome.took = self._changeable().is_seen_healed()
        outcome.detail = "" if outcome.took else "a node still has a cut or a limit"

    def _changeable(self) -> Links:
        if self._links is None:
            raise LaunchError("the servers' links cannot be changed")
        return self._links

    def _transfer(self, outcome: Outcome) -> None:
        partition, to = self._members.choose_transfer()
        outcome.begin_secs = self._now()
        outcome.detail = f"partition {partition} to member {to}"
        # The old leader answers only after it has seen the new one lead; a later status could show the next election.
        self._members.transfer(partition, to)
        outcome.end_secs = self._now()
        outcome.took = True
