"""The elements of a study's charts: curves over an axis, marks with their intervals, scales and legends."""

from __future__ import annotations

import math
from typing import Any

from matplotlib import pyplot
from matplotlib.axes import Axes
from matplotlib.axis import Axis
from matplotlib.figure import Figure
from matplotlib.lines import Line2D
from matplotlib.ticker import FuncFormatter, NullLocator

from plots import study
from plots.study import PROJECTED, Point
from plots.style import COLOURS, MARKERS, PAPER, STYLES
from plots.units import ms_text, ops_text

US_TO_MS = 1e-3
# The ratio of the largest to the smallest value from which an axis is logarithmic.
LOG_RATIO = 8
# The characters of all names along an axis that fit without slanting them.
LEVEL_CHARACTERS_MAX = 30
# The characters of the names that fit into one row of a legend.
LEGEND_CHARACTERS_MAX = 64
# The id of hollow marks, by which a caption knows that it must explain them.
HOLLOW = "hollow"
# The share of the distance between two categories that their marks or bars take.
CATEGORY_WIDTH = 0.7


def series(points: list[Point], axis: str) -> dict[str, list[Point]]:
    """Groups points that differ only in this axis into lines, by the values that they share."""
    others = [name for name in study.swept(points) if name != axis]
    ordered = {name: study.swept(points)[name] for name in others}
    lines: dict[str, list[Point]] = {}
    for point in sorted(
        points, key=lambda p: [ordered[name].index(p.values.get(name)) for name in others]
    ):
        lines.setdefault(study.label(point.values, others), []).append(point)
    return lines


def draw(
    axes: Axes, points: list[Point], axis: str, metric: str, factor: float, first: int = 0, line_count: int = 0
) -> None:
    """A metric over an axis: a line for each setting of the other axes, with its intervals.

    `first` is the position of its first line among all lines of the figure. `line_count` is their number, if other calls add some.
    """
    places = _place_axis(axes, axis, study.swept(points)[axis])
    _name_chosen(axes, points, axis, places)
    lines = list(series(points, axis).values())
    for index, line in enumerate(lines, start=first):
        colour, marker = look(index)
        drawn = [point for point in line if metric in point.metrics]
        drawn.sort(key=lambda point: places[point.values[axis]])
        x = [places[point.values[axis]] for point in drawn]
        y = [point.known(metric) * factor for point in drawn]
        if _is_numeric(points, axis):
            axes.plot(x, y, color=colour, linestyle=_line(index), linewidth=1.3)
        else:  # nothing lies between two categories
            x = [place + _offset(index, line_count or len(lines)) for place in x]
        for place, point in zip(x, drawn, strict=True):
            here = study.Interval(place, None, None, 1)
            mark(axes, here, point.metrics[metric], (1, factor), colour, marker, is_hollow(point, points))


def _is_numeric(points: list[Point], axis: str) -> bool:
    return all(study.is_number(point.values[axis]) for point in points)


def _offset(index: int, count: int) -> float:
    """The position of one of several settings within a category."""
    return (index - (count - 1) / 2) * CATEGORY_WIDTH / count


def add_category_bars(axes: Axes, points: list[Point], axis: str) -> None:
    """A bar up to each mark of the throughput, if the axis has categories. A single setting has space for its figures."""
    if _is_numeric(points, axis):
        return
    categories = study.swept(points)[axis]
    lines = list(series(points, axis).values())
    axes.grid(False, axis="x")
    for index, line in enumerate(lines):
        for point in line:
            rate = point.metrics["throughput"]
            place = categories.index(point.values[axis]) + _offset(index, len(lines))
            axes.bar(place, rate.median, 0.9 * CATEGORY_WIDTH / len(lines), color=look(index)[0], alpha=0.45)
            if len(lines) == 1:
                top = (place, rate.high or rate.median)
                axes.annotate(ops_text(rate.median), top, (0, 6), textcoords="offset points", ha="center", fontsize=9)


def is_hollow(point: Point, points: list[Point]) -> bool:
    return point.qualified and not all(other.qualified for other in points)


def _name_chosen(axes: Axes, points: list[Point], axis: str, places: dict[object, float]) -> None:
    """Adds to each tick the servers or clients that the launcher chose, if they change along the axis."""
    chosen = {value: {study.label(dict(p.chosen)) for p in points if p.values[axis] == value} for value in places}
    if all(len(names) == 1 for names in chosen.values()) and len(set.union(*chosen.values())) > 1:
        axes.set_xticks(list(places.values()), [f"{study.value_text(value)}\n{min(chosen[value])}" for value in places])


def mark(
    axes: Axes,
    x: study.Interval,
    y: study.Interval,
    factors: tuple[float, float],
    colour: str,
    marker: str,
    hollow: bool,
) -> None:
    axes.errorbar(
        x.median * factors[0],
        y.median * factors[1],
        xerr=_bar(x, factors[0]),
        yerr=_bar(y, factors[1]),
        color=colour,
        marker=marker,
        markersize=5.5,
        markerfacecolor=PAPER if hollow else colour,
        gid=HOLLOW if hollow else None,
        capsize=2.5,
        elinewidth=1,
    )


def _bar(interval: study.Interval, factor: float) -> list[list[float]] | None:
    if interval.low is None or interval.high is None:
        return None
    below, above = interval.median - interval.low, interval.high - interval.median
    return [[max(below, 0) * factor], [max(above, 0) * factor]]


def look(index: int) -> tuple[str, str]:
    """The colour and marker of a line; the pairs repeat after 24 lines."""
    return COLOURS[index % len(COLOURS)], MARKERS[index % len(MARKERS)]


def _line(index: int) -> object:
    return ("-", *STYLES)[index // len(COLOURS) % (len(STYLES) + 1)]


def _place_axis(axes: Axes, axis: str, values: list) -> dict[object, float]:
    """Scales the horizontal axis for these values, and returns the position of each."""
    axes.set_xlabel(study.axis_title(axis))
    if not all(study.is_number(value) for value in values):
        axes.set_xticks(range(len(values)), [study.value_text(value) for value in values])
        axes.set_xlim(-0.5, len(values) - 0.5)
        if len(values) * max(len(study.value_text(value)) for value in values) > LEVEL_CHARACTERS_MAX:
            axes.tick_params(axis="x", rotation=20)
            pyplot.setp(axes.get_xticklabels(), ha="right", rotation_mode="anchor")
        return {value: place for place, value in enumerate(values)}
    if values[0] > 0 and values[-1] / values[0] >= LOG_RATIO:
        axes.set_xscale("log", base=2)
    axes.set_xticks(values, [study.value_text(value) for value in values])
    axes.xaxis.set_minor_locator(NullLocator())
    if len(values) > 8:
        axes.tick_params(axis="x", rotation=45)
    return {value: value for value in values}


def scale_milliseconds(axis: Axis, values: list[float | None]) -> None:
    """A scale for response times, logarithmic if they differ widely."""
    known = [value * US_TO_MS for value in values if value]
    if max(known) / min(known) < LOG_RATIO:
        axis.axes.set_ylim(0, 1.06 * axis.axes.get_ylim()[1])
    else:
        axis.axes.set_yscale("log")
        axis.set_minor_formatter("")
        axis.axes.set_ylim(10 ** math.floor(math.log10(min(known))), None)
    axis.set_major_formatter(FuncFormatter(lambda value, _: ms_text(value)))


def add_legend(figure: Figure, points: list[Point], axis: str) -> None:
    """The legend below the figure: the lines' names, if there are several."""
    handles = []
    lines = series(points, axis)
    for index, name in enumerate(lines if len(lines) > 1 else ()):
        colour, marker = look(index)
        style: dict[str, Any] = {"marker": marker, "linestyle": _line(index) if _is_numeric(points, axis) else "", "markersize": 5}
        handles.append(Line2D([], [], color=colour, label=name, **style))
    if len(figure.axes) == 1:
        handles += [line for line in figure.axes[0].get_lines() if not str(line.get_label()).startswith("_")]
    if not handles:
        return
    longest = max(len(str(handle.get_label())) for handle in handles)
    columns = max(2, min(4, LEGEND_CHARACTERS_MAX // longest))
    figure.legend(handles=handles, loc="outside lower center", ncols=columns, frameon=False)


def scale_rates(axes: Axes, points: list[Point], scale: float | None) -> None:
    """A vertical axis for throughput, and a second one if every point has a projection."""
    axes.set_ylim(0, 1.06 * axes.get_ylim()[1])
    axes.set_ylabel("measured on emulated links (ops/s)" if scale else "throughput (ops/s)")
    axes.yaxis.set_major_formatter(FuncFormatter(lambda value, _: ops_text(value)))
    if scale and all(PROJECTED in point.metrics for point in points):
        projected = axes.secondary_yaxis("right", functions=(lambda ops: ops * scale, lambda ops: ops / scale))  # type: ignore[operator]
        projected.set_ylabel(f"projected, x {scale:g} (ops/s)")
        projected.yaxis.set_major_formatter(FuncFormatter(lambda value, _: ops_text(value)))
