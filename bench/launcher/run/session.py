"""The supervised part of a run: servers, clients and events, from start to end. Leaves no process running."""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from bench.launcher.command_line.flags import client_seed
from bench.launcher.common.terminal import warn
from bench.launcher.deployments.deployment import Deployment
from bench.launcher.deployments.servers import Servers
from bench.launcher.faults.event_lines import EventLines
from bench.launcher.faults.event_runner import EventRunner, Links
from bench.launcher.supervision.live_view import MEASURING, ClientLines
from bench.launcher.supervision.supervisor import Exit, Line, NodeFailed, Supervisor

# The time limit for the other clients to write their results after a program has failed.
GRACE_SECS = 10
# An event is shown at most this late.
SHOW_EVENTS_SECS = 0.1
# The exit code of a server that the cluster has declared dead; it can join again as a new one.
REPLACED = 75


class Session:
    """The programs of one run, which `run` starts and ends."""

    def __init__(self, deployment: Deployment, servers: Servers, links: Links | None) -> None:
        self.deployment = deployment
        self.servers = servers
        self.plan = servers.plan
        self._config = deployment.config
        self._record = servers.record
        self._supervisor = servers.supervisor
        self._restarts: Counter[int] = Counter()
        self._event_lines = EventLines(deployment.advises_replicas)
        self._runner = EventRunner(
            self._config.events,
            client_seed(self._config),
            self._supervisor,
            self.plan,
            deployment.members(servers),
            self._start_server,
            links,
            deployment.ready_secs,
        )

    def run(self) -> list[NodeFailed]:
        """Executes the session and returns the nodes that failed."""
        with self.serving():
            late_flags = self.deployment.late_client_flags(self.servers)
            for program in self.plan.clients:
                self.servers.start(replace(program, command=(*program.command, *late_flags)))
            failures = self._watch()
            self._runner.finish()
            failures += self.deployment.stop_bridges(self.servers, failures)
            self.deployment.before_stop(self.servers, bool(failures))
            return self._stop_servers(failures)

    @contextmanager
    def serving(self) -> Iterator[Supervisor]:
        """Starts the servers, and ends all programs after the block."""
        try:
            self.deployment.start(self.servers)
            yield self._supervisor
        finally:
            self._runner.finish(give_up=True)
            self._supervisor.stop_all()
            self._record.exit_codes.update(self._supervisor.exit_codes())
            for fault in (*self._supervisor.log_faults(), *self._supervisor.full_disks()):
                warn(fault)
            self._keep_events()

    def _start_server(self, server: int) -> None:
        """Starts a server that joins, or restarts one that has ended."""
        if self._supervisor.has_started(self.plan.servers[server].node):
            self._restarts[server] += 1
        sites = self.servers.sites[: len(self.plan.servers)]
        self.servers.start(self.deployment.server(sites, self.plan.hosts, server, self._restarts[server]))

    def _keep_events(self) -> None:
        self._record.outcomes = self._runner.outcomes
        self._event_lines.show(self._runner.outcomes)
        for outcome in self._runner.outcomes:
            if not outcome.took:
                warn(f"the event {outcome.event.text!r} did not take effect: {outcome.detail}")
            elif delay := outcome.delay():
                warn(delay)

    def _next_event(self, deadline: float) -> Line | Exit | None:
        """As the supervisor's. Meanwhile it shows the effects of --event."""
        while True:
            event = self._supervisor.next_event(min(deadline, time.monotonic() + SHOW_EVENTS_SECS))
            self._event_lines.show(self._runner.outcomes_so_far())
            if event or time.monotonic() >= deadline:
                return event

    def _watch(self) -> list[NodeFailed]:
        """Shows the progress until all clients have ended. Returns the nodes that failed."""
        clients = [program.node for program in self.plan.clients]
        lines = ClientLines(clients)
        waiting = set(clients)
        failures: list[NodeFailed] = []
        deadline = math.inf
        while waiting and (event := self._next_event(deadline)):
            if isinstance(event, Line):
                if event.node == clients[0] and event.text.startswith(MEASURING):
                    self._runner.begin()
                lines.show(event.node, event.text)
                continue
            if event.node.role == "server" and self._is_replaced_by_event(event.code):
                self._runner.start_again(event.node.index)
                continue
            waiting.discard(event.node)
            lines.end(event.node)
            if not event.as_told and (event.node.role in ("server", "bridge") or event.code != 0):
                failures.append(self._supervisor.ended_badly(event.node, event.code))
                deadline = min(deadline, time.monotonic() + GRACE_SECS)
        silent = f"did not end within {GRACE_SECS} s after another program failed"
        failures += [self._supervisor.failure(node, silent) for node in waiting]
        # A client that outlived the servers would blame them.
        self._supervisor.stop(list(waiting))
        return failures

    def _stop_servers(self, failures: list[NodeFailed]) -> list[NodeFailed]:
        """Ends the servers. Returns the earlier failures, and those of servers that did not end properly."""
        codes = self._supervisor.stop([node for node in self.servers.nodes if self._supervisor.has_started(node)])
        known = {failure.node for failure in failures}
        ended: list[NodeFailed] = []
        for node, code in codes.items():
            if code == 0 or node in known or self._supervisor.ended_as_told(node):
                continue
            if self._is_replaced_by_event(code):
                warn(f"the cluster had declared {node.label} dead, and the run ended before it could join again")
            else:
                ended.append(self._supervisor.ended_badly(node, code))
        # Servers come first: if one dies, the clients fail because of it.
        return sorted(failures + ended, key=lambda failure: failure.node.index)

    def _is_replaced_by_event(self, code: int | None) -> bool:
        """Whether a server's exit code says that the cluster declared it dead, in a run whose events can cause that."""
        return code == REPLACED and bool(self._config.events)
