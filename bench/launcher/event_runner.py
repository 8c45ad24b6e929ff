"""Executes a run's events, with one thread for each, so that no event waits for another.

A thread sleeps until its event is due, asks the cluster for the target, acts, and records the outcome. It stops and
ends servers through the shell that each of them runs under.
"""

from __future__ import annotations

import random
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable
from typing import Protocol

from bench.launcher.cluster import Cluster
from bench.launcher.errors import LaunchError
from bench.launcher.events import CLIENT, Event, Outcome, client_number, find_target, find_transfer, links
from bench.launcher.plan import Plan
from bench.launcher.signals import postponed
from bench.launcher.supervisor import Supervisor

# The time limit for a server to end or to serve again; after that the event counts as failed.
EFFECT_SECS = 30
# How precisely the end of an effect is measured.
LOOK_AGAIN_SECS = 0.005
ENDS = {"kill": "KILL", "stop": "TERM"}


class Links(Protocol):
    """The links between nodes, each from a sender to a receiver. Servers have the first numbers, then clients."""

    def cut(self, links: Iterable[tuple[int, int]]) -> None: ...
    def join(self, links: Iterable[tuple[int, int]]) -> None: ...
    def slow(self, server: int, bytes_per_sec: int) -> None: ...
    def heal(self) -> None: ...


class EventRunner:
    """The events of one run, from the start of its measured window."""

    def __init__(
        self,
        events: tuple[Event, ...],
        seed: int,
        supervisor: Supervisor,
        plan: Plan,
        cluster: Cluster | None,
        start: Callable[[int], None],
        links: Links | None,
    ) -> None:
        self.outcomes = [Outcome(event) for event in sorted(events, key=lambda e: e.at_secs)]
        self._done = [threading.Event() for _ in self.outcomes]
        self._seed = seed
        self._supervisor = supervisor
        self._servers = plan.servers
        self._hosts = plan.hosts
        self._to_add = iter(range(plan.founders, len(plan.servers)))
        self._cluster = cluster
        self._start_server = start
        self._links = links
        self._threads: list[threading.Thread] = []
        self._start = 0.0
        self._over = threading.Event()
        self._given_up = threading.Event()
        self._ended: list[int] = []  # servers that events have ended and that are still down
        # Restarts of servers that the cluster has replaced.
        self._replaced: list[tuple[threading.Thread, Outcome]] = []
        # The number of active cuts on each link. The last cut to end joins the link. After a `heal`, the earlier cuts
        # have nothing left to join.
        self._cuts: Counter[tuple[int, int]] = Counter()
        self._cutting = threading.Lock()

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

    def finish(self, give_up: bool = False) -> None:
        """Cancels events that have not begun, and ends pauses. Afterwards the outcomes are complete.

        Waits for the effects of events that have begun, unless `give_up` is set.
        """
        self._over.set()
        if give_up:
            self._given_up.set()
        for thread in (*self._threads, *(starting for starting, _ in self._replaced)):
            thread.join()
        self.outcomes += [outcome for _, outcome in self._replaced]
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

    def _await(self, is_so: Callable[[], bool]) -> bool:
        """Waits until a condition holds; returns False at the time limit, or when the run gives up."""
        deadline = time.monotonic() + EFFECT_SECS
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
            self._await(lambda: all(done.is_set() for done in self._done[:number]))
        if outcome.event.action == "drain":
            # The added server is to take the partitions of the drained one.
            self._await(self._all_are_ready)
        try:
            self._act(outcome)
        except LaunchError as error:
            outcome.detail = str(error)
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
            return self._cut(outcome, links(event, found, len(self._servers)))
        (outcome.server,) = found.values()
        act = {"restart": self._start_again, "pause": self._pause, "slow": self._slow, "drain": self._drain}
        act.get(event.action, self._end)(outcome, outcome.server)

    def _find(self, event: Event) -> dict[str, int]:
        """The nodes that an event's targets stand for, by the targets' names."""
        clients = {name: client_number(name) for name in event.targets}
        names = [name for name, client in clients.items() if client is None]
        asks = any(not name.isdigit() and name != "random" for name in names)
        status = self._cluster.status() if self._cluster and asks else None
        up = [n for n, program in enumerate(self._servers) if self._supervisor.runs(program.node)]
        draw = random.Random(f"{self._seed} {event.text}")
        found = {name: find_target(name, status, self._hosts, up, draw) for name in names}
        servers = len(self._servers)
        return found | {name: servers + client for name, client in clients.items() if client is not None}

    def _name(self, node: int) -> str:
        client = node - len(self._servers)
        return str(node) if client < 0 else f"{CLIENT}{client}"

    def _end(self, outcome: Outcome, server: int) -> None:
        node = self._servers[server].node
        self._supervisor.end(node, ENDS[outcome.event.action])
        self._ended.append(server)
        outcome.took = self._await(lambda: not self._supervisor.runs(node))
        outcome.end_secs = self._now()
        code = self._supervisor.exit_codes()[node]
        outcome.detail = f"exit code {code}" if outcome.took else "it did not end"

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
        self._await(lambda: self._supervisor.is_ready(node) or not self._supervisor.runs(node))
        outcome.took = self._supervisor.is_ready(node)
        outcome.end_secs = self._now()
        outcome.detail = "" if outcome.took else "it was not ready in time"

    def _drain(self, outcome: Outcome, server: int) -> None:
        if self._cluster is None:
            raise LaunchError("only a cluster's partitions move")
        node = self._servers[server].node
        self._supervisor.expect_end(node, "drain")
        self._cluster.drain(self._hosts[server])
        self._ended.append(server)
        outcome.took = self._await(lambda: not self._supervisor.runs(node))
        outcome.end_secs = self._now()
        outcome.detail = "" if outcome.took else "it is empty and did not end"

    def _pause(self, outcome: Outcome, server: int) -> None:
        node = self._servers[server].node
        self._supervisor.signal(node, "STOP")
        try:
            self._over.wait(outcome.event.secs)
        finally:
            self._supervisor.signal(node, "CONT")
            outcome.end_secs = self._now()
        outcome.took = True

    def _cut(self, outcome: Outcome, cut: list[tuple[int, int]]) -> None:
        if not cut:
            raise LaunchError("both sides of the cut are the same server")
        with self._cutting:
            self._changeable().cut(cut)
            self._cuts.update(cut)
            cuts = self._cuts
        outcome.took = True
        outcome.detail = ", ".join(f"{self._name(sender)} to {self._name(receiver)}" for sender, receiver in cut)
        if outcome.event.secs is None:
            return
        self._over.wait(outcome.event.secs)
        with self._cutting:
            cuts.subtract(cut)
            if cuts is self._cuts:
                self._changeable().join(link for link in cut if not cuts[link])
        outcome.end_secs = self._now()

    def _slow(self, outcome: Outcome, server: int) -> None:
        self._changeable().slow(server, outcome.event.bytes_per_sec or 0)
        outcome.took = True

    def _heal(self, outcome: Outcome) -> None:
        outcome.begin_secs = self._now()
        with self._cutting:
            self._changeable().heal()
            self._cuts = Counter()
        outcome.end_secs = self._now()
        outcome.took = True

    def _changeable(self) -> Links:
        if self._links is None:
            raise LaunchError("the servers' links cannot be changed")
        return self._links

    def _transfer(self, outcome: Outcome) -> None:
        if self._cluster is None:
            raise LaunchError("only a cluster can transfer leadership")
        partition, to = find_transfer(self._cluster.status())
        outcome.begin_secs = self._now()
        outcome.detail = f"partition {partition} to member {to}"
        self._cluster.transfer(partition, to)
        outcome.end_secs = self._now()
        outcome.took = True
