"""Draws a violation: its operations as bars in time, by member, with the faults behind them.

Microseconds and seconds may both matter in one violation. So the axis keeps only the order of the times.
"""

from __future__ import annotations

import bisect
import math
import textwrap
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from matplotlib.axes import Axes

from plots import violation_text
from plots.events import RunEvent
from plots.style import COLOURS, FAINT, FONT_POINTS, INK, SIZE_INCHES, legend_below, new_axes, save
from plots.summary import Summary

ROW_INCHES = 0.3
AXIS_INCHES = 0.95
BAR_HEIGHT = 0.3
KEY_CHARACTERS_MAX = 40
# The distance of a bar's open end from the outermost known time, in steps of the axis.
OPEN_STEPS = 0.5
# The audit's read has no time. It takes this many steps after all other operations.
AUDIT_STEPS = 1.0
Operation = dict[str, Any]


def draw(summary: Summary, events: Sequence[RunEvent], path: Path) -> None:
    violation = summary["violation"]
    operations = sorted(violation["operations"], key=lambda it: (it["member"] is None, it["member"] or 0))
    has_audit = any(it["begin_secs"] is None and it["end_secs"] is None for it in operations)
    known = [it[edge] for it in operations for edge in ("begin_secs", "end_secs") if it[edge] is not None]
    faults = _faults_behind(events, known, has_audit)
    times = sorted({*known, *(event.begin for _, event in faults)})
    figure, axes = new_axes()
    figure.set_figheight(AXIS_INCHES + ROW_INCHES * len(operations))
    figure.set_figwidth(1.3 * SIZE_INCHES[0])
    limits = (-OPEN_STEPS, len(times) - 1 + OPEN_STEPS + has_audit * AUDIT_STEPS)
    for row, operation in enumerate(operations):
        _draw_operation(axes, row, operation, times, limits)
    for number, event in faults:
        begin, end = _place(times, event.begin), _place(times, event.end)
        axes.axvline(begin, color=FAINT, linestyle=":", label=f"{number}: {event.name}")
        axes.axvspan(begin, end, color=FAINT, alpha=0.15, linewidth=0, zorder=0)
        axes.annotate(str(number), (begin, 1), xycoords=("data", "axes fraction"), ha="center", va="bottom")
    axes.set_yticks(range(len(operations)), [violation_text.place(summary, it) or "store" for it in operations])
    axes.set_xticks(range(len(times)), _time_labels(times), rotation=40, ha="right")
    axes.set(xlim=limits, ylim=(len(operations) - 0.6, -0.7))
    axes.grid(False, axis="y")
    key = violation["key"]
    shown_key = key if len(key) <= KEY_CHARACTERS_MAX else f"…{key[-KEY_CHARACTERS_MAX:]}"
    axes.set_xlabel(textwrap.fill(f"key {shown_key}; seconds, in order but not to scale", 60))
    legend_below(figure)
    save(figure, path)


def _faults_behind(events: Sequence[RunEvent], times: Sequence[float], has_audit: bool) -> list[tuple[int, RunEvent]]:
    """The events that may explain a violation, with their numbers in the other charts."""
    numbered = list(enumerate(events, start=1))
    first, last = min(times, default=0.0), max(times, default=0.0)
    during = [(number, event) for number, event in numbered if event.begin <= last and first <= event.end]
    earlier = [(number, event) for number, event in numbered if event.end < first]
    # The next event may have lost the write that the audit misses.
    later = [(number, event) for number, event in numbered if has_audit and last < event.begin]
    return [*during, *later[:1]] or earlier[-1:]


def _place(times: list[float], secs: float) -> float:
    """A time that has no step of its own lies between its neighbours."""
    index = bisect.bisect_left(times, secs)
    if index == len(times):
        return len(times) - 1 + OPEN_STEPS
    return index if times[index] == secs else index - 0.5


def _draw_operation(axes: Axes, row: int, operation: Operation, times: list[float], limits: tuple[float, float]) -> None:
    begin_secs, end_secs = operation["begin_secs"], operation["end_secs"]
    left = _place(times, -math.inf if begin_secs is None else begin_secs)
    right = _place(times, math.inf if end_secs is None else end_secs)
    if begin_secs is None and end_secs is None:
        left, right = limits[1] - AUDIT_STEPS / 2, limits[1]
    colour = COLOURS[1] if operation["is_read"] else COLOURS[0]
    axes.barh(row, right - left, BAR_HEIGHT, left, color=colour, edgecolor=colour, linewidth=1)
    is_on_the_right = left > sum(limits) / 2
    at, side = (right, "right") if is_on_the_right else (left, "left")
    axes.text(at, row - BAR_HEIGHT / 2, operation["text"], ha=side, va="bottom", color=INK, fontsize=FONT_POINTS)


def _time_labels(times: Sequence[float]) -> list[str]:
    """With as few decimals as tell the times apart."""
    for decimals in range(2, 7):
        labels = [f"{secs:.{decimals}f}" for secs in times]
        if len(set(labels)) == len(labels):
            break
    return labels
