"""The study `record`: its steps beside the course record, as a chart and in words."""

from __future__ import annotations

from pathlib import Path

from plots import bars, record_steps, study
from plots.bars import Bar, Panel
from plots.study import PROJECTED, Point, Study
from plots.study_figures import Picture, finish
from plots.style import COLOURS, FAINT, INK, SIZE_INCHES
from plots.units import ops_text

KIND = "record"
WIDTH_INCHES = SIZE_INCHES[0]


def _name(data: Study, point: Point) -> str:
    """The step, with the values of the axes that the user added."""
    added = study.swept(other for other in data.points if other.part == point.part)
    run = data.typical_run(point)
    step = record_steps.label(point.part, run.summary if run else {})
    return ", ".join(filter(None, (step, study.label(point.values, added))))


def _record(data: Study) -> float | None:
    """The record in ops/s; None if no step can be compared with it."""
    for point in data.measured:
        if ratio := point.median("record_ratio"):
            return (point.median(PROJECTED) or point.known("throughput")) / ratio
    return None


def sentences(data: Study) -> list[str]:
    """Each step's measured rate, then its projection and its ratio to the record."""
    if not data.measured:
        return ["No run counts yet, so there is nothing to compare."]
    said = [_step_sentence(data, point) for point in data.measured]
    if record := _record(data):
        return [*said, f"The course record is {ops_text(record)} ops/s, as published for 4 servers + 4 clients on eight m510."]
    needs = "the record's workload on eight nodes" + (", and a projection" if data.scale else "")
    return [*said, f"No step is compared with the course record. That needs {needs}."]


def _step_sentence(data: Study, point: Point) -> str:
    name = _name(data, point)
    text = f"{name[0].upper()}{name[1:]}: {ops_text(point.known('throughput'))} ops/s measured"
    if projected := point.median(PROJECTED):
        text += f", {ops_text(projected)} projected"
    if ratio := point.median("record_ratio"):
        text += f" ({ratio:.2f} times the record)"
    return text + "."


def _bar(point: Point, metric: str, has_ratio: bool) -> Bar:
    rate = point.metrics.get(metric)
    if rate is None:
        return Bar(None, remark="no projection")
    ratio = point.median("record_ratio")
    remark = f"\n{ratio:.2f} x record" if has_ratio and ratio else ""
    return Bar(rate.median, rate.low, rate.high, remark, COLOURS[5] if metric == PROJECTED else COLOURS[0])


def draw(data: Study, directory: Path) -> Picture:
    """A bar for each step. Projections have a panel of their own, after the measurements."""
    points = data.measured
    titles = {"throughput": "measured (ops/s)" + (f"\nlinks at 1/{data.scale:g} speed" if data.scale else "")}
    if any(PROJECTED in point.metrics for point in points):
        titles[PROJECTED] = f"projected (ops/s)\nmeasured x {data.scale:g}"
    compared = list(titles)[-1]
    names = [_name(data, point).replace(", ", ",\n", 2) for point in points]
    columns = {metric: [_bar(point, metric, metric == compared) for point in points] for metric in titles}
    caption = "Median of each step's runs, with the lowest and the highest if it has several."
    if PROJECTED in titles:
        caption += " The projections assume that the CPUs of real nodes keep up."
    if record := _record(data):
        names.append("course record, published:\n4 servers + 4 clients on m510")
        for metric, column in columns.items():
            column.append(Bar(record, remark="\non real nodes", colour=FAINT) if metric == compared else Bar(None))
        caption += " The record was not measured here."
    figure = bars.chart(names, [Panel(titles[metric], column) for metric, column in columns.items()], WIDTH_INCHES)
    if record:
        figure.axes[-1].axvline(record, color=INK, linestyle="--", linewidth=1, zorder=1.5)
    return finish(data, Picture(KIND, "Steps to the course record", caption, data.points), figure, directory)
