"""Shows a run's events as they happen."""

from __future__ import annotations

from collections.abc import Iterable

from bench.launcher.common.terminal import say
from bench.launcher.faults.event_runner import ENDS
from bench.launcher.faults.events import Outcome
from plots import outages

# The effect of these events may take many seconds, so their start gets a line of its own.
SLOW_ACTIONS = ("add", "drain", "restart")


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


def outage_lines(outcomes: Iterable[Outcome]) -> Iterable[str]:
    for outcome in outcomes:
        effect = outcome.effect
        if effect.outage_secs is not None:
            yield f"outage      {outcome.event.text}: {outages.text(effect.outage_secs, effect.silence_limit_secs)}"
