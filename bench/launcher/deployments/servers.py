"""The programs of a run while they execute: what a deployment needs to start and to end its servers."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

from bench.launcher.common.errors import LaunchError
from bench.launcher.common.terminal import warn
from bench.launcher.machines.nodes import Node
from bench.launcher.machines.scripts import STORE_NOTICE
from bench.launcher.machines.shell import Shell
from bench.launcher.machines.site import Site
from bench.launcher.result_files.run_record import Record
from bench.launcher.supervision.program import Plan, Program
from bench.launcher.supervision.supervisor import READY, Exit, Supervisor

READY_SECS = 30


@dataclass(frozen=True)
class Servers:
    plan: Plan
    shells: list[Shell]  # of all nodes, servers first
    sites: list[Site]  # in the same order
    supervisor: Supervisor
    record: Record

    @property
    def nodes(self) -> list[Node]:
        return [program.node for program in self.plan.servers]

    def shell_of(self, node: Node) -> Shell:
        return next(shell for shell in self.shells if shell.node.index == node.index)

    def site_of(self, node: Node) -> Site:
        return self.sites[self.shells.index(self.shell_of(node))]

    def start(self, program: Program) -> None:
        self.supervisor.start(self.shell_of(program.node), program)

    def start_and_await(self, programs: Sequence[Program], more_secs: int = 0) -> None:
        """Starts servers or bridges together, and returns when all are ready. Raises a NodeFailed."""
        for program in programs:
            self.start(program)
        await_ready(self.supervisor, [program.node for program in programs], more_secs)

    def kill(self) -> None:
        """For a store whose records are not needed: its members may wait long for each other if they stop in order."""
        self.supervisor.stop([program.node for program in self.plan.sentinels])
        for node in filter(self.supervisor.runs, self.nodes):
            with suppress(LaunchError):  # it has just ended
                self.supervisor.end(node, "KILL")


def await_ready(supervisor: Supervisor, nodes: Sequence[Node], more_secs: int) -> None:
    """Waits for the line `ready` of each node. Raises a NodeFailed."""
    waiting = dict.fromkeys(nodes)
    limit_secs = READY_SECS + more_secs
    deadline = time.monotonic() + limit_secs
    has_noticed = False
    while waiting:
        event = supervisor.next_event(deadline)
        if event is None:
            raise supervisor.failure(next(iter(waiting)), f"was not ready within {limit_secs} s")
        if isinstance(event, Exit):
            raise supervisor.ended_badly(event.node, event.code, "before it was ready")
        if event.text.startswith(STORE_NOTICE) and (event.node == nodes[0] or not has_noticed):
            has_noticed = True
            warn(f"{event.node.label}: {event.text.removeprefix(STORE_NOTICE)}")
        if event.text.startswith(READY):
            waiting.pop(event.node, None)
