"""A study of servers' faults: the cost of each fault for the clients, in words and as a figure."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

from plots import bars, study
from plots.page import Figure
from plots.study import Point, Study
from plots.study_figures import Picture, finish
from plots.style import COLOURS, LINE_INCHES, legend_below, new_axes

# The kinds of studies that are about the cost of events.
KINDS = ("faults", "kubernetes")
# The metrics that are drawn for each fault, and their labels.
BARS = (("longest_pause_secs", "longest pause of an operation"), ("recovery_secs", "recovery to 95 % of the throughput"))


def split(data: Study) -> tuple[Study, Study]:
    """The points with events of a study that is about their cost, and all others."""

    def part(has_event: bool) -> Study:
        points = [point for point in data.points if ("event" in point.values) == has_event]
        return replace(data, points=points, runs=[run for run in data.runs if ("event" in run.values) == has_event])

    return (part(True), part(False)) if data.kind in KINDS else (replace(data, points=[], runs=[]), data)


def sentences(data: Study) -> list[str]:
    """Describes the effect of a server's failure."""
    timed = [point for point in data.points if point.median("longest_pause_secs") is not None]
    if not timed:
        return ["No run has measured a fault yet."]
    said = [f"Effect on clients of “{_fault(timed[0])}”: {_cost(timed[0])}."]
    worst = max(timed, key=lambda point: point.known("longest_pause_secs"))
    if worst is not timed[0]:
        said.append(f"The longest pause of all came with “{_fault(worst)}”: {_cost(worst)}.")
    failed, unknown, lost = (_total(data, *path) for path in (("errors",), ("unknown_ops",), ("audit", "lost")))
    return [
        *said,
        f"In all {len(data.runs)} runs {failed:,} operations failed, {unknown:,} have an unknown outcome, and "
        f"{lost:,} acknowledged writes were lost.",
    ]


def _fault(point: Point) -> str:
    """The event without its time."""
    return str(point.values["event"]).partition(" ")[2]


def _cost(point: Point) -> str:
    said = f"operations waited for at most {point.median('longest_pause_secs'):.3g} s"
    back = point.median("recovery_secs")
    if back is None:
        return f"{said}, and the throughput did not recover to 95 % during the run"
    return f"{said}, and the throughput recovered to 95 % after {back:.3g} s"


def _total(data: Study, *path: str) -> int:
    """The sum of a counter over all runs' summaries."""
    total = 0
    for run in data.runs:
        found: Any = run.summary
        for name in path:
            found = (found or {}).get(name)
        total += found or 0
    return total


def figures(data: Study) -> list[Figure]:
    """The headline figures."""
    medians = ((point.median("longest_pause_secs"), point) for point in data.points)
    pauses = [(pause, point) for pause, point in medians if pause is not None]
    if not pauses:
        return []
    longest, point = max(pauses, key=lambda pause: pause[0])
    return [
        Figure("Longest pause", f"{longest:.3g} s", f"with {_fault(point)}"),
        Figure("Lost writes", f"{_total(data, 'audit', 'lost'):,}", f"of {_total(data, 'audit', 'acknowledged'):,} acknowledged"),
    ]


def draw(data: Study, directory: Path) -> Picture:
    """Two bars for each point: the longest pause of an operation, and the time until the throughput had recovered."""
    figure, axes = new_axes()
    varied = [axis for axis in study.swept(data.points) if axis != "event"]
    for index, (metric, name) in enumerate(BARS):
        places = [place + (index - 0.5) * 0.38 for place in range(len(data.points))]
        lengths = [point.median(metric) or 0 for point in data.points]
        drawn = axes.barh(places, lengths, height=0.36, color=COLOURS[index], label=name)
        axes.bar_label(drawn, [_secs_text(point, metric) for point in data.points], padding=3)
    labels = [bars.wrapped(", ".join(filter(None, (_fault(p), study.label(p.values, varied))))) for p in data.points]
    lines = max(2, *(label.count("\n") + 1 for label in labels))
    figure.set_figheight(bars.AXIS_INCHES + (lines + 0.6) * LINE_INCHES * len(labels))
    axes.set_yticks(range(len(data.points)), labels)
    axes.invert_yaxis()
    axes.grid(False, axis="y")
    axes.margins(x=0.2, y=0.01)
    axes.set_xlabel("seconds")
    legend_below(figure)
    caption = "Medians of each point's runs. A recovery of 0 means that the throughput never fell below 95 %."
    return finish(data, Picture("faults", "Cost of each fault", caption, data.points, counts_invalid=True), figure, directory)


def _secs_text(point: Point, metric: str) -> str:
    secs = point.median(metric)
    if secs is not None:
        return f"{secs:.3g}"
    return "not within the run" if "longest_pause_secs" in point.metrics else "not measured"
