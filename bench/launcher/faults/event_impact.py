"""Computes the effect of events on a run from its seconds and pauses: pure, except for reading throughput.csv."""

from __future__ import annotations

import csv
from dataclasses import dataclass, replace
from pathlib import Path

from bench.launcher.faults.events import Effect, Outcome
from plots.summary import Summary

# The throughput counts as recovered when it reaches this share of its value before the event.
BACK = 0.95
# The throughput before an event is the median of this many seconds.
BEFORE_SECS = 10
# An operation that a fault holds up may have been sent this much earlier.
LEAD_SECS = 0.25
# Events that begin within this time count as one fault.
TOGETHER_SECS = 1.0


@dataclass(frozen=True)
class Second:
    """A row of throughput.csv; the driver's `results::series` documents the columns."""

    second: int  # its end
    ops: int
    errors: int = 0
    unknown: int = 0
    resent: int = 0
    redirected: int = 0
    stale: int = 0
    longest_pause_ms: int = 0


def read_throughput(path: Path) -> list[Second]:
    """The seconds of the measured window; empty if the file cannot be read."""
    try:
        with path.open(newline="", encoding="utf-8") as file:
            names = Second.__dataclass_fields__
            return [Second(**{name: int(row[name]) for name in names}) for row in csv.DictReader(file)]
    except (OSError, KeyError, TypeError, ValueError):
        return []


def add_effects(seconds: list[Second], outcomes: list[Outcome]) -> None:
    """Adds to each outcome the throughput before the event, and its effect in the seconds before the next event.

    `recovery_secs` is the time from the event to the start of the first second that reaches BACK of the earlier
    throughput. It is 0 if no second fell below that. If there is no whole second before or after an event, its effect
    on the throughput is unknown.
    """
    took = [
        (outcome.begin_secs, outcome) for outcome in outcomes if outcome.took and outcome.begin_secs is not None
    ]
    took.sort(key=lambda each: each[0])
    ends = [*(begin for begin, _ in took[1:]), float("inf")]
    quiet_from = 0.0
    before: float | None = None
    for (begin, outcome), end in zip(took, ends):
        earlier = [row.ops for row in seconds if quiet_from < row.second <= begin][-BEFORE_SECS:]
        before = _median(earlier) if earlier else before
        # The second in which the next event begins shows that event's effect, so it counts only if there is no other.
        after = [row for row in seconds if begin < row.second <= max(end, begin + 1)]
        if not after:
            continue
        outcome.effect = _trouble(after)
        if before is None:
            continue
        least, recovery_secs = _recovery(begin, before, after)
        outcome.effect = replace(
            outcome.effect, before_ops_per_sec=before, least_ops_per_sec=least, recovery_secs=recovery_secs
        )
        quiet_from = end if recovery_secs is None else begin + recovery_secs


def add_outages(summary: Summary, outcomes: list[Outcome]) -> None:
    """Adds to each outcome the longest pause that begins before the next fault. Only its part after the event counts.

    A run that has failed has no outages, because its last pause may have no end.
    """
    if "pauses" not in summary or any(finding["rule"] == "failed" for finding in summary.get("findings", ())):
        return
    limit = summary["flags"].get("silence-limit")
    took = [(outcome.begin_secs, outcome) for outcome in outcomes if outcome.took and outcome.begin_secs is not None]
    for begin, outcome in took:
        next_fault = min((other for other, _ in took if other > begin + TOGETHER_SECS), default=float("inf"))
        lengths = [end - max(start, begin) for start, end in summary["pauses"] if start < next_fault - LEAD_SECS]
        outage_secs = round(max([0.0, *lengths]), 3)
        limit_secs = float(limit) if limit else None
        outcome.effect = replace(outcome.effect, outage_secs=outage_secs, silence_limit_secs=limit_secs)


def _recovery(begin: float, before: float, after: list[Second]) -> tuple[int, float | None]:
    """The lowest throughput after an event, and the time until it had recovered."""
    worst = min(after, key=lambda row: row.ops)
    if worst.ops >= BACK * before:
        return worst.ops, 0.0
    back = (row.second - 1 for row in after if row.second > worst.second and row.ops >= BACK * before)
    found = next(back, None)
    return worst.ops, None if found is None else round(max(0.0, found - begin), 3)


def _trouble(after: list[Second]) -> Effect:
    """The errors, retries and pauses that clients had in these seconds."""
    return Effect(
        longest_pause_secs=max(row.longest_pause_ms for row in after) / 1000,
        failed_ops=sum(row.errors for row in after),
        unknown_ops=sum(row.unknown for row in after),
        resent=sum(row.resent for row in after),
        redirected=sum(row.redirected for row in after),
        stale_ops=sum(row.stale for row in after),
    )


def _median(values: list[int]) -> float:
    ordered = sorted(values)
    return (ordered[len(ordered) // 2] + ordered[~(len(ordered) // 2)]) / 2
