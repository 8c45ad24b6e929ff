"""The events of a run (events.csv): marks in the figures over time, and their effects in words."""

from __future__ import annotations

import csv
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, fields
from pathlib import Path

from matplotlib.axes import Axes

from plots import outages
from plots.style import FAINT
from plots.units import ops_text, percent

# Shorter effects are drawn as a moment.
MOMENT_SECS = 0.2


@dataclass(frozen=True)
class RunEvent:
    """An event that took effect; times are seconds of the measured window."""

    name: str  # kill leader (server 2)
    begin: float
    end: float
    # The clients' view until the next event, by whole seconds; unknown values are None. `launcher.events.Effect`
    # documents each field.
    before_ops_per_sec: float | None = None
    least_ops_per_sec: float | None = None
    recovery_secs: float | None = None
    longest_pause_secs: float | None = None
    failed_ops: float | None = None
    unknown_ops: float | None = None
    resent: float | None = None
    redirected: float | None = None
    stale_ops: float | None = None
    outage_secs: float | None = None
    silence_limit_secs: float | None = None


# The columns of events.csv that describe an effect.
EFFECT = tuple(field.name for field in fields(RunEvent))[3:]


def read(directory: Path) -> list[RunEvent]:
    """A run's events that took effect, in the order of their times; empty if the file is missing."""
    path = directory / "events.csv"
    if not path.is_file():
        return []
    with path.open(newline="", encoding="utf-8") as file:
        rows = list(csv.DictReader(file))
    took = [_event(row) for row in rows if row["took"] == "True"]
    return sorted(took, key=lambda event: event.begin)


def _event(row: dict[str, str]) -> RunEvent:
    sides = row["event"].split()[2] if row["action"] == "cut" else ""
    name = " ".join(word for word in (row["action"], row["target"], sides) if word)
    if row["server"] and row["server"] != row["target"]:
        name += f" (server {row['server']})"
    begin = float(row["begin_secs"])
    effect = {column: float(row[column]) for column in EFFECT if row.get(column)}
    return RunEvent(name, begin, float(row["end_secs"] or begin), **effect)


def mark(rows: Iterable[Axes], events: Sequence[RunEvent]) -> None:
    """Draws a line at each event in every pair of axes, with its number above the first. The legend of those axes names it."""
    for index, axes in enumerate(rows):
        for number, event in enumerate(events, start=1):
            lasts = event.end - event.begin > MOMENT_SECS
            axes.axvline(event.begin, color=FAINT, linestyle=":", label=f"{number}: {event.name}" + (", shaded" if lasts else ""))
            if lasts:
                axes.axvspan(event.begin, event.end, color=FAINT, alpha=0.15, linewidth=0)
            if index == 0:
                axes.annotate(str(number), (event.begin, 1), xycoords=("data", "axes fraction"), ha="center", va="bottom")


def sentence(event: RunEvent) -> str:
    """Describes an event."""
    said = f"{event.begin:.1f} s: {event.name}"
    if event.end - event.begin > MOMENT_SECS:
        said += f", for {event.end - event.begin:.1f} s"
    if event.outage_secs is not None:
        said += f". The outage was {outages.text(event.outage_secs, event.silence_limit_secs)}"
    return f"{said}. {_throughput(event)}{_trouble(event)}"


def _throughput(event: RunEvent) -> str:
    before, least = event.before_ops_per_sec, event.least_ops_per_sec
    if before is None or least is None:
        return "No full second was measured before it, or none after it."
    worst = f"{ops_text(least)} ({percent(least / before if before else 0)})"
    said = f"The throughput was {ops_text(before)} ops/s before it"
    if event.recovery_secs == 0:
        return f"{said}, and at least {worst} after it."
    said += f", and {worst} in the worst second after it"
    if event.recovery_secs is None:
        return f"{said}; it did not recover to 95 %."
    return f"{said}; it recovered to 95 % {event.recovery_secs:.1f} s after the event."


def _trouble(event: RunEvent) -> str:
    """Describes the errors and retries that clients had; empty if they are unknown."""
    if not event.longest_pause_secs:  # older clients measure it only on a cluster
        if event.failed_ops or event.unknown_ops:
            return f" {event.failed_ops:,.0f} operations failed, and {event.unknown_ops:,.0f} have an unknown outcome."
        return ""
    said = (
        f" The longest pause of an operation was {event.longest_pause_secs:.3g} s; {event.failed_ops:,.0f} operations "
        f"failed, {event.unknown_ops:,.0f} have an unknown outcome"
    )
    if event.resent or event.redirected:
        said += f", {event.resent:,.0f} groups were resent and {event.redirected:,.0f} redirected"
    return f"{said}, and {event.stale_ops:,.0f} answers were stale." if event.stale_ops else f"{said}."
