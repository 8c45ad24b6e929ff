"""The supervised part of a run: servers, clients and events, from start to end. Leaves no process running."""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace

from bench.launcher.command_line.arguments import Config
from bench.launcher.command_line.flags import client_seed
from bench.launcher.common.errors import LaunchError
from bench.launcher.common.terminal import say, warn
from bench.launcher.deployments.cluster_admin import Cluster
from bench.launcher.deployments.replica_set import ReplicaSet
from bench.launcher.faults.event_runner import EventRunner, Links
from bench.launcher.machines.nodes import Node
from bench.launcher.machines.scripts import STORE_CHECK, STORE_NOTICE
from bench.launcher.machines.shell import Shell
from bench.launcher.other_stores.store_description import StoreDescription
from bench.launcher.result_files.run_record import Record
from bench.launcher.run.plan import Plan, Program, Site, cluster_replicas, restarted, target_flags
from bench.launcher.supervision.live_view import ClientLines, EventLines
from bench.launcher.supervision.supervisor import READY, Exit, Line, NodeFailed, Supervisor

READY_SECS = 30
# The time limit for the other clients to write their results after a program has failed.
GRACE_SECS = 10
# An event is shown at most this late.
SHOW_EVENTS_SECS = 0.1
# The start of the line by which a client announces its measured window.
MEASURING = "measuring for "
# The exit code of a server that the cluster has declared dead; it can join again as a new one.
REPLACED = 75
# The files with the cluster's status, from before the clients began and after they ended.
STATUS_BEGIN = "cluster-begin.json"
STATUS_END = "cluster-end.json"


class Session:
    """The programs of one run, which `run` starts and ends."""

    def __init__(
        self,
        config: Config,
        shells: list[Shell],
        sites: list[Site],
        plan: Plan,
        record: Record,
        links: Links | None,
    ) -> None:
        self._config = config
        self.plan = plan
        self._record = record
        self._shell_of = {shell.node.index: shell for shell in shells}
        self._site_of = {site.node: site for site in sites}
        self._restarts: Counter[int] = Counter()
        self._supervisor = Supervisor(record.run_dir)
        self._cluster: Cluster | None = None
        self._replica_set: ReplicaSet | None = None
        if replicas := cluster_replicas(config):
            self._cluster = Cluster.of(replicas, plan, sites[0], shells[0])
        elif config.store and config.replication:
            self._replica_set = ReplicaSet(config.store.protocol, plan.hosts, plan.peers if plan.sentinels else ())
        self._event_lines = EventLines(advises_replicas=not (self._cluster or config.store))
        self._runner = EventRunner(
            config.events,
            client_seed(config),
            self._supervisor,
            plan,
            self._cluster,
            self._start_server,
            links,
            config.store.ready_secs if config.store else 0,
            self._replica_set,
        )

    def run(self) -> list[NodeFailed]:
        """Executes the session and returns the nodes that failed."""
        with self.serving():
            address = self.address_flags() if self._config.replication else []
            for program in self.plan.clients:
                self._start(replace(program, command=(*program.command, *address)))
            failures = self._watch()
            self._runner.finish()
            self._keep_end()
            return self._stop_servers(failures)

    @contextmanager
    def serving(self) -> Iterator[Supervisor]:
        """Starts the servers, and ends all programs after the block."""
        try:
            self._start_servers()
            yield self._supervisor
        finally:
            self._runner.finish(give_up=True)
            self._supervisor.stop_all()
            self._record.exit_codes.update(self._supervisor.exit_codes())
            for fault in self._supervisor.log_faults():
                warn(fault)
            self._keep_events()

    def leader(self) -> int:
        """The number of the leading server, 0 without replicas; raises a LaunchError."""
        return self._runner.leader() if self._cluster or self._replica_set else 0

    def address_flags(self) -> list[str]:
        """The flags that lead a client to the servers. The leader comes first, so that no follower forwards the operations."""
        hosts = list(self.plan.peers if self.plan.sentinels else self.plan.hosts)
        hosts.insert(0, hosts.pop(self.leader()))
        return target_flags(self._config.store, hosts) if self._config.store else ["--hosts", ",".join(hosts)]

    def _start(self, program: Program) -> None:
        self._supervisor.start(self._shell_of[program.node.index], program)

    def _start_server(self, server: int) -> None:
        """Starts a server that joins, or restarts one that has ended."""
        if not self._supervisor.has_started(self.plan.servers[server].node):
            self._start(self.plan.servers[server])
            return
        self._restarts[server] += 1
        site = self._site_of[self.plan.servers[server].node]
        hosts = list(self.plan.hosts)
        self._start(restarted(self._config, site, hosts, server, self._restarts[server]))

    def _start_servers(self) -> None:
        """Starts the servers and waits until they serve, and in a cluster until it is complete."""
        founders = self.plan.servers[: self.plan.founders]
        if self._config.replicas is None:
            self._start_together(list(founders))
        else:
            # One after another, because the cluster numbers them in the order in which they join.
            for program in founders:
                self._start_together([program])
        if self._replica_set:
            # A sentinel that finds no replicas at its start asks again only after 10 s.
            replace(self._replica_set, sentinels=()).await_whole(self._supervisor)
            for program in self.plan.sentinels:
                self._start(program)
            self._replica_set.await_whole(self._supervisor)
        if self._cluster is None:
            return
        moving = self._cluster.await_whole(self._supervisor)
        say(f"the cluster of {len(founders)} server(s) is complete")
        if moving:
            warn(f"the cluster is not balanced yet, which can slow the run down: {moving}")
        self._keep_status(self._cluster, "status_begin", STATUS_BEGIN)

    def _start_together(self, programs: list[Program]) -> None:
        for program in programs:
            self._start(program)
        await_ready(self._supervisor, [program.node for program in programs], self._config.store)

    def _keep_status(self, cluster: Cluster, name: str, file: str) -> None:
        cluster.keep_status(self._record.run_dir / file)
        if self._record.cluster:
            self._record.cluster |= {name: file}

    def _keep_end(self) -> None:
        if self._cluster is None:
            return
        try:
            self._keep_status(self._cluster, "status_end", STATUS_END)
        except LaunchError as error:
            warn(f"the cluster's status at the end is not known: {error}")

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
            if not event.as_told and (event.node.role == "server" or event.code != 0):
                failures.append(self._ended_badly(event.node, event.code))
                deadline = min(deadline, time.monotonic() + GRACE_SECS)
        silent = f"did not end within {GRACE_SECS} s after another program failed"
        failures += [self._supervisor.failure(node, silent) for node in waiting]
        # A client that outlived the servers would blame them.
        self._supervisor.stop(list(waiting))
        return failures

    def kill_servers(self) -> None:
        """For a store whose records are not needed: its members may wait long for each other when they stop in order."""
        self._supervisor.stop([program.node for program in self.plan.sentinels])
        for node in filter(self._supervisor.runs, (program.node for program in self.plan.servers)):
            with suppress(LaunchError):  # it has just ended
                self._supervisor.end(node, "KILL")

    def _stop_servers(self, failures: list[NodeFailed]) -> list[NodeFailed]:
        """Ends the servers. Returns the earlier failures, and those of servers that did not end properly."""
        nodes = [program.node for program in self.plan.servers]
        if self._config.replication:
            self.kill_servers()
        elif failures and self._config.store:
            for node in filter(self._supervisor.is_ready, nodes):
                with suppress(LaunchError):  # it has just ended
                    self._supervisor.signal(node, STORE_CHECK)
        codes = self._supervisor.stop([node for node in nodes if self._supervisor.has_started(node)])
        known = {failure.node for failure in failures}
        ended: list[NodeFailed] = []
        for node, code in codes.items():
            if code == 0 or node in known or self._supervisor.ended_as_told(node):
                continue
            if self._is_replaced_by_event(code):
                warn(f"the cluster had declared {node.label} dead, and the run ended before it could join again")
            else:
                ended.append(self._ended_badly(node, code))
        # Servers come first: if one dies, the clients fail because of it.
        return sorted(failures + ended, key=lambda failure: failure.node.index)

    def _is_replaced_by_event(self, code: int | None) -> bool:
        """Whether a server's exit code says that the cluster declared it dead, in a run whose events can cause that."""
        return code == REPLACED and bool(self._config.events)

    def _ended_badly(self, node: Node, code: int | None) -> NodeFailed:
        if code is None:
            return self._supervisor.failure(node, "did not stop when asked to")
        if self._config.store and node.role == "server":
            return self._supervisor.failure(node, "failed")
        what = f"ended with exit code {code}"
        return self._supervisor.failure(node, what, exit_code(code))


def await_ready(supervisor: Supervisor, servers: list[Node], store: StoreDescription | None = None) -> None:
    """Waits for the line `ready ADDRESS` of every server."""
    waiting = dict.fromkeys(servers)
    # The runner of another store has its own time limit, and knows the cause.
    limit_secs = READY_SECS + (store.ready_secs if store else 0)
    deadline = time.monotonic() + limit_secs
    has_noticed = False
    while waiting:
        event = supervisor.next_event(deadline)
        if event is None:
            node = next(iter(waiting))
            raise supervisor.failure(node, f"was not ready within {limit_secs} s")
        if isinstance(event, Exit):
            what = "did not start" if store else f"ended with exit code {event.code} before it was ready"
            raise supervisor.failure(event.node, what, exit_code(event.code))
        if event.text.startswith(STORE_NOTICE) and (event.node == servers[0] or not has_noticed):
            has_noticed = True
            warn(f"{event.node.label}: {event.text.removeprefix(STORE_NOTICE)}")
        if event.text.startswith(READY):
            waiting.pop(event.node, None)


def exit_code(code: int) -> int:
    """The run's exit code for that of a program: wrong usage keeps its code, all others become 1."""
    return 2 if code == 2 else 1
