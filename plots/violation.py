"""Draws a violation: its operations as bars in time, by member, with the faults behind them.

Microseconds and seconds may both matter in one violation. So the axis keeps only the order of the times.
"""

from __future__ import annotations

import bisect
import textwrap
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from matplotlib.axes import Axes

from plots.events import RunEvent
from plots.style import COLOURS, FAINT, FONT_POINTS, INK, SIZE_INCHES, legend_below, new_axes, save

ROW_INCHES = 0.3
AXIS_INCHES = 0.95
BAR_HEIGHT = 0.3
KEY_CHARACTERS_MAX = 40
# The distance of a bar's open end from the outermost known time, in steps of the axis.
OPEN_STEPS = 0.8
Operation = dict[str, Any]


def draw(violation: dict[str, Any], events: Sequence[RunEvent], path: Path) -> None:
    operations = sorted(violation["operations"], key=lambda it: (it["member"] is None, it["member"] or 0))
    known = [it[edge] for it in operations for edge in ("begin_secs", "end_secs") if it[edge] is not None]
    faults = _faults_behind(events, known)
    times = sorted({*known, *(event.begin for _, event in faults)})
    figure, axes = new_axes()
    figure.set_figheight(AXIS_INCHES + ROW_INCHES * len(operations))
    figure.set_figwidth(1.3 * SIZE_INCHES[0])
    limits = (-OPEN_STEPS, len(times) - 1 + OPEN_STEPS)
    for row, operation in enumerate(operations):
        _draw_operation(axes, row, operation, times, limits)
    for number, event in faults:
        begin, end = _place(times, event.begin), _place(times, event.end)
        axes.axvline(begin, color=FAINT, linestyle=":", label=f"{number}: {event.name}")
        axes.axvspan(begin, end, color=FAINT, alpha=0.15, linewidth=0, zorder=0)
        axes.annotate(str(number), (begin, 1), xycoords=("data", "axes fraction"), ha="center", va="bottom")
    axes.set_yticks(range(len(operations)), [_member(operation) for operation in operations])
    axes.set_xticks(range(len(times)), _time_labels(times), rotation=40, ha="right")
    axes.set(xlim=limits, ylim=(len(operations) - 0.6, -0.7))
    axes.grid(False, axis="y")
    key = violation["key"]
    shown_key = key if len(key) <= KEY_CHARACTERS_MAX else f"…{key[-KEY_CHARACTERS_MAX:]}"
    axes.set_xlabel(textwrap.fill(f"key {shown_key}; seconds, in order but not to scale", 60))
    legend_below(figure)
    save(figure, path)


def _faults_behind(events: Sequence[RunEvent], times: Sequence[float]) -> list[tuple[int, RunEvent]]:
    """The events during the operations, and the last one before them, with their numbers in the other charts.

    The audit's read has no time, and follows all events. So only the first event after the known times is added.
    """
    numbered = list(enumerate(events, start=1))
    first, last = min(times, default=0.0), max(times, default=0.0)
    before = [(number, event) for number, event in numbered if event.begin < first]
    during = [(number, event) for number, event in numbered if first <= event.begin <= last]
    after = [(number, event) for number, event in numbered if event.begin > last]
    return [*before[-1:], *during] or after[:1]


def _place(times: list[float], secs: float) -> float:
    """A time that has no step of its own lies between its neighbours."""
    index = bisect.bisect_left(times, secs)
    if index == len(times):
        return len(times) - 1 + OPEN_STEPS
    return index if times[index] == secs else index - 0.5


def _draw_operation(axes: Axes, row: int, operation: Operation, times: list[float], limits: tuple[float, float]) -> None:
    begin_secs, end_secs = operation["begin_secs"], operation["end_secs"]
    right = limits[1] if end_secs is None else _place(times, end_secs)
    if begin_secs is not None:
        left = _place(times, begin_secs)
    else:
        left = limits[1] - OPEN_STEPS / 2 if end_secs is None else limits[0]
    colour = COLOURS[1] if operation["is_read"] else COLOURS[0]
    axes.barh(row, right - left, BAR_HEIGHT, left, color=colour, edgecolor=colour, linewidth=1)
    is_on_the_right = left > sum(limits) / 2
    at, side = (right, "right") if is_on_the_right else (left, "left")
    axes.text(at, row - BAR_HEIGHT / 2, operation["text"], ha=side, va="bottom", color=INK, fontsize=FONT_POINTS)


def _member(operation: Operation) -> str:
    return "store" if operation["member"] is None else f"member {operation['member']}"


def _time_labels(times: Sequence[float]) -> list[str]:
    """With as few decimals as tell the times apart."""
    for decimals in range(2, 7):
        labels = [f"{secs:.{decimals}f}" for secs in times]
        if len(set(labels)) == len(labels):
            break
    return labels
