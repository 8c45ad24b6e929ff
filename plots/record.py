"""The study `record`: its steps beside the course record, as a figure and in words."""

from __future__ import annotations

from pathlib import Path

from matplotlib.ticker import FuncFormatter

from plots import study
from plots.study import Interval, Point, Study
from plots.study_figures import Picture
from plots.style import COLOURS, FAINT, INK, PAPER, SIZE_INCHES, new_axes, ops_text, save

KIND = "record"


def _rate(point: Point) -> Interval:
    """The rate that real links allow."""
    return point.metrics.get("scaled_throughput", point.metrics["throughput"])


def _name(data: Study, point: Point) -> str:
    """The step, with the values of the axes that the user added."""
    added = study.swept(other for other in data.points if other.part == point.part)
    return ", ".join(filter(None, (point.part, study.label(point.values, added))))


def _record(data: Study) -> float | None:
    """The record in ops/s; None if no step can be compared with it."""
    return next((_rate(point).median / ratio for point in data.measured if (ratio := point.median("record_ratio"))), None)


def sentences(data: Study) -> list[str]:
    """Each step's rate, and its ratio to the record."""
    if not data.measured:
        return ["No run counts yet, so there is nothing to compare."]
    record = _record(data)
    said = [
        f"The course record is {ops_text(record)} ops/s, as published for four servers and four clients on eight m510."
        if record
        else "These runs are not the standard job on eight nodes, so they are not compared with the course record."
    ]
    for point in data.measured:
        name, ratio = _name(data, point), point.median("record_ratio")
        rate = f"{ops_text(_rate(point).median)} ops/s{' after scaling' if data.scale else ''}"
        said.append(f"{name[0].upper()}{name[1:]}: {rate}" + (f", {ratio:.2f} times the record." if ratio else "."))
    return said


def draw(data: Study, directory: Path) -> Picture:
    """A bar for each step, below that of the record."""
    figure, axes = new_axes()
    figure.set_size_inches(SIZE_INCHES[0], 1.4 + 0.45 * len(data.measured))
    bars = [(_name(data, point), _rate(point), point.median("record_ratio")) for point in data.measured]
    if record := _record(data):
        bars.insert(0, ("course record, published", Interval(record, None, None, 1), None))
        axes.axvline(record, color=INK, linestyle="--", linewidth=1, zorder=1.5)
    for place, (_, rate, ratio) in enumerate(bars):
        axes.barh(place, rate.median, height=0.65, color=FAINT if record and place == 0 else COLOURS[0])
        if rate.low is not None and rate.high is not None:
            axes.errorbar(rate.median, place, xerr=[[rate.median - rate.low], [rate.high - rate.median]], ecolor=INK, capsize=3)
        text = ops_text(rate.median) + (f" ({ratio:.2f} x)" if ratio else "")
        behind = {"facecolor": PAPER, "edgecolor": "none", "pad": 1}
        axes.annotate(text, (rate.high or rate.median, place), (5, 0), textcoords="offset points", va="center", bbox=behind)
    axes.set_yticks(range(len(bars)), [name.replace(", ", ",\n", 1) for name, _, _ in bars])
    axes.set_xlim(0, 1.35 * max(rate.high or rate.median for _, rate, _ in bars))
    axes.invert_yaxis()
    axes.grid(False, axis="y")
    axes.set_xlabel(f"ops/s, measured x {data.scale:g}; only the links are emulated" if data.scale else "throughput (ops/s)")
    axes.xaxis.set_major_formatter(FuncFormatter(lambda value, _: ops_text(value)))
    save(figure, directory / KIND)
    caption = "Median of each step's runs with its confidence interval. The record was not measured here."
    return Picture(KIND, "Steps to the course record", caption)
