"""Shows a run as it happens: each second of all clients together, the first client's other lines, and the events."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence

from bench.launcher.command_line import flags
from bench.launcher.command_line.arguments import Config
from bench.launcher.common import status_line
from bench.launcher.common.status_line import Step
from bench.launcher.common.terminal import say
from bench.launcher.faults.event_runner import ENDS
from bench.launcher.faults.events import Outcome
from bench.launcher.machines.nodes import Node
from bench.launcher.supervision import seconds
from bench.launcher.supervision.supervisor import CLIENT_ERROR

# The effect of these events may take many seconds, so their start gets a line of its own.
SLOW_ACTIONS = ("add", "drain", "restart")


def expected_secs(config: Config) -> dict[Step, float]:
    """Rough durations on two cores. The build and the client's lines correct them."""
    return {
        Step.BUILD: 1,
        Step.NODES: 1,
        Step.SERVERS: 4 if config.replicas else 0,
        Step.LOAD: 10 if config.testbed else 1,
        Step.WARM_UP: flags.warmup_secs(config),
        Step.MEASURE: flags.window_secs(config),
        Step.COLLECT: 1,
        Step.CALIBRATE: 10 if config.testbed else 0,
        Step.DRAW: 6 if config.plots else 0,
    }


class ClientSteps:
    """Moves the status line by the lines of the first client."""

    def __init__(self) -> None:
        self._records = 0
        self._window_secs = 0
        status_line.enter(Step.LOAD)

    def follow(self, line: str) -> None:
        second = seconds.parse(line)
        if workload := re.match(r"workload .* over (\d+) records", line):
            self._records = int(workload[1])
        elif line.startswith("loaded ") or (second and second.stage == seconds.WARM_UP and self._records):
            self._records = 0
            status_line.enter(Step.WARM_UP)
        elif window := re.match(r"measuring for (?:(\d+) s$)?", line):
            self._records = 0
            self._window_secs = int(window[1] or 0)
            status_line.enter(Step.MEASURE, self._window_secs or None)
        elif second and second.stage == seconds.LOAD and 0 < second.count < self._records:
            status_line.enter(Step.LOAD, second.number * (self._records / second.count - 1))
        elif second and second.stage == seconds.MEASURED and second.number == self._window_secs:
            status_line.enter(Step.COLLECT)


class ClientLines:
    """A blank line ends a client's progress. Its own summary follows, but the merged one has more. An error ends the progress too:
    the report of the failure has it.
    """

    def __init__(self, clients: Sequence[Node]) -> None:
        self._clients = clients
        self._in_progress = set(clients)
        self._totals = seconds.Totals(clients)
        self._steps = ClientSteps()

    def show(self, node: Node, line: str) -> None:
        if node not in self._in_progress:
            return
        if not line or line.startswith(CLIENT_ERROR):
            self.end(node)
        elif len(self._clients) > 1 and (second := seconds.parse(line)):
            self._say(self._totals.add(node, second))
        elif node == self._clients[0]:
            self._say([line])

    def end(self, node: Node) -> None:
        self._in_progress.discard(node)
        self._say(self._totals.end(node))

    def _say(self, lines: list[str]) -> None:
        for line in lines:
            self._steps.follow(line)
            say(line)


class EventLines:
    """Prints each line of an event once. The line `event` says that it took effect."""

    def __init__(self, advises_replicas: bool) -> None:
        self._advises_replicas = advises_replicas
        # By the id of the outcome: two events may have the same text.
        self._said: set[tuple[int, str]] = set()

    def show(self, outcomes: Iterable[Outcome]) -> None:
        for outcome in outcomes:
            for line in self._lines(outcome):
                if (id(outcome), line) not in self._said:
                    self._said.add((id(outcome), line))
                    say(line)

    def _lines(self, outcome: Outcome) -> Iterable[str]:
        event = outcome.event
        if outcome.begin_secs is not None and event.action in SLOW_ACTIONS:
            yield f"starting    {event.text}"
        if not outcome.took:
            return
        is_fatal = event.action in ENDS and self._advises_replicas
        remark = ": no other server has these records; use --replicas 3" if is_fatal else ""
        yield f"event       {event.text}{remark}"
        if event.secs and outcome.end_secs is not None:
            yield f"ended       {event.text}"
