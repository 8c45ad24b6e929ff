"""Shows a run as it happens: each second of all clients together, and the first client's other lines."""

from __future__ import annotations

import re
from collections.abc import Sequence

from bench.launcher.common import status_line
from bench.launcher.common.status_line import Step
from bench.launcher.common.terminal import say
from bench.launcher.machines.nodes import Node
from bench.launcher.supervision import seconds
from bench.launcher.supervision.supervisor import CLIENT_ERROR

# The start of the line by which a client announces its measured window.
MEASURING = "measuring for "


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
