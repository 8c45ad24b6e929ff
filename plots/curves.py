"""The elements of a study's charts: curves over an axis, marks with their runs, scales and legends."""

from __future__ import annotations

import math
import textwrap
from collections.abc import Sequence
from typing import Any

from matplotlib import pyplot
from matplotlib.axes import Axes
from matplotlib.axis import Axis
from matplotlib.figure import Figure
from matplotlib.lines import Line2D
from matplotlib.ticker import FuncFormatter, LogLocator, MaxNLocator, NullLocator

from plots import study
from plots.study import PROJECTED, Point
from plots.style import CHARACTER_INCHES, COLOURS, FAINT, MARKERS, PAPER, SIZE_INCHES, STYLES, legend_below
from plots.units import ms_text, ops_text

US_TO_MS = 1e-3
# The ratio of the largest to the smallest value from which an axis is logarithmic.
LOG_RATIO = 8
# The characters that fit along the horizontal axis.
LEVEL_CHARACTERS_MAX = int(0.75 * SIZE_INCHES[0] / CHARACTER_INCHES)
# A name that is slanted, because its words do not fit beside each other, has lines of this length.
SLANTED_CHARACTERS_MAX = 22
# The id of hollow marks, by which a legend knows that it must explain them.
HOLLOW = "hollow"
# The share of the distance between two categories that their marks or bars take.
CATEGORY_WIDTH = 0.7
# The figures above more bars would collide.
LABELLED_BARS_MAX = 7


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
    """A metric over an axis: a line for each setting of the other axes, with its runs.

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
            axes.plot(x, y, color=colour, linestyle=line_style(index))
        else:  # nothing lies between two categories
            x = [place + _offset(index, line_count or len(lines)) for place in x]
        for place, point in zip(x, drawn, strict=True):
            here = study.Interval(place, None, None, 1)
            mark(axes, here, point.metrics[metric], (1, factor), colour, marker, is_in_doubt(point, metric))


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
            if len(lines) == 1 and len(categories) <= LABELLED_BARS_MAX:
                top = (place, rate.high or rate.median)
                axes.annotate(ops_text(rate.median), top, (0, 4), textcoords="offset points", ha="center")


def is_in_doubt(point: Point, metric: str) -> bool:
    return ("latency" if metric.endswith("_us") else "throughput") in point.doubted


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
    """The median, and a small dot for each run."""
    if len(y.values) > 1:
        across = x.values if len(x.values) == len(y.values) else [x.median] * len(y.values)
        add_runs(axes, [(each_x * factors[0], each_y * factors[1]) for each_x, each_y in zip(across, y.values)], colour)
    face = PAPER if hollow else colour
    place = (x.median * factors[0], y.median * factors[1])
    axes.plot(*place, color=colour, marker=marker, markerfacecolor=face, gid=HOLLOW if hollow else None, clip_on=False, in_layout=False)


def add_runs(axes: Axes, places: Sequence[tuple[float, float]], colour: str) -> None:
    axes.scatter([x for x, _ in places], [y for _, y in places], s=4, color=colour, alpha=0.6, linewidths=0, zorder=1.5)


def look(index: int) -> tuple[str, str]:
    """The colour and marker of a line; the pairs repeat after 24 lines."""
    return COLOURS[index % len(COLOURS)], MARKERS[index % len(MARKERS)]


def line_style(index: int) -> Any:  # noqa: ANN401 (matplotlib has no public name for it)
    return ("-", *STYLES)[index // len(COLOURS) % (len(STYLES) + 1)]


def _place_axis(axes: Axes, axis: str, values: list) -> dict[object, float]:
    """Scales the horizontal axis for these values, and returns the position of each."""
    axes.set_xlabel(study.axis_title(axis))
    if not all(study.is_number(value) for value in values):
        _name_categories(axes, [study.value_text(value) for value in values])
        return {value: place for place, value in enumerate(values)}
    is_logarithmic = values[0] > 0 and values[-1] / values[0] >= LOG_RATIO and not _is_even(values)
    if is_logarithmic:
        axes.set_xscale("log", base=2)
    labels = [ops_text(value) if value >= 1e4 and value % 100 == 0 else study.value_text(value) for value in values]
    axes.set_xticks(values, thinned(labels, list(map(math.log, values)) if is_logarithmic else values))
    axes.xaxis.set_minor_locator(NullLocator())
    return {value: value for value in values}


def _is_even(values: list[float]) -> bool:
    return len(values) > 2 and math.isclose(values[1] - values[0], values[-1] - values[-2])


def thinned(labels: list[str], places: list[float]) -> list[str]:
    """Blanks each label that would touch the next one that stays. `places` rise."""
    kept = [""] * len(labels)
    free_until = math.inf
    for index in reversed(range(len(labels))):
        middle = LEVEL_CHARACTERS_MAX * (places[index] - places[0]) / (places[-1] - places[0] or 1)
        half = (len(labels[index]) + 1.5) / 2
        if middle + half <= free_until:
            kept[index] = labels[index]
            free_until = middle - half
    return kept


def _name_categories(axes: Axes, names: list[str]) -> None:
    width = LEVEL_CHARACTERS_MAX // len(names)
    is_level = all(len(word) <= width for name in names for word in name.split())
    labels = [textwrap.fill(name, width if is_level else SLANTED_CHARACTERS_MAX, break_on_hyphens=False) for name in names]
    axes.set_xticks(range(len(names)), labels)
    axes.set_xlim(-0.5, len(names) - 0.5)
    if not is_level:
        axes.tick_params(axis="x", rotation=35)
        pyplot.setp(axes.get_xticklabels(), ha="right", rotation_mode="anchor")


def scale_milliseconds(axis: Axis, values: Sequence[float | None]) -> None:
    """A scale for these microseconds, logarithmic if they differ widely."""
    known = [value * US_TO_MS for value in values if value]
    if not known or max(known) / min(known) < LOG_RATIO:
        axis.axes.set_ylim(0, 1.06 * axis.axes.get_ylim()[1])
    else:
        axis.axes.set_yscale("log")
        fits_more_ticks = max(known) / min(known) < 100 and len(axis.axes.figure.axes) == 1
        axis.set_major_locator(LogLocator(subs=(1, 2, 5) if fits_more_ticks else (1,), numticks=8))
        axis.set_minor_formatter("")
        axis.axes.set_ylim(min(axis.axes.get_ylim()[0], 0.7 * min(known)), None)
    axis.set_major_formatter(FuncFormatter(lambda value, _: ms_text(value)))


def scale_latency_over_throughput(axes: Axes, percentile: str, micros: Sequence[float | None]) -> None:
    axes.set_xlabel("throughput (ops/s)")
    axes.set_ylabel(f"{percentile} latency (ms)")
    axes.set_xlim(0, 1.02 * axes.get_xlim()[1])
    axes.xaxis.set_major_locator(MaxNLocator(6, steps=[1, 2, 2.5, 5, 10]))
    axes.xaxis.set_major_formatter(FuncFormatter(lambda value, _: ops_text(value)))
    scale_milliseconds(axes.yaxis, micros)


def add_legend(figure: Figure, points: list[Point], axis: str) -> None:
    """The legend below the figure: the lines' names if there are several, other labelled lines, and the hollow mark."""
    handles = []
    lines = series(points, axis)
    for index, name in enumerate(lines if len(lines) > 1 else ()):
        colour, marker = look(index)
        style: Any = line_style(index) if axis and _is_numeric(points, axis) else ""
        handles.append(Line2D([], [], color=colour, label=name, marker=marker, linestyle=style))
    if len(figure.axes) == 1:
        handles += [line for line in figure.axes[0].get_lines() if not str(line.get_label()).startswith("_")]
    if any(line.get_gid() == HOLLOW for axes in figure.axes for line in axes.get_lines()):
        handles.append(Line2D([], [], color=FAINT, label="hollow: in doubt", marker="o", markerfacecolor=PAPER, linestyle=""))
    legend_below(figure, handles)


def scale_rates(axes: Axes, points: list[Point], scale: float | None) -> None:
    """A vertical axis for throughput, and a second one if every point has a projection."""
    axes.set_ylim(0, 1.06 * axes.get_ylim()[1])
    axes.set_ylabel("throughput on\nemulated links (ops/s)" if scale else "throughput (ops/s)")
    axes.yaxis.set_major_formatter(FuncFormatter(lambda value, _: ops_text(value)))
    if scale and all(PROJECTED in point.metrics for point in points):
        projected = axes.secondary_yaxis("right", functions=(lambda ops: ops * scale, lambda ops: ops / scale))  # type: ignore[operator]
        projected.set_ylabel(f"projected, x {scale:g} (ops/s)")
        projected.yaxis.set_major_formatter(FuncFormatter(lambda value, _: ops_text(value)))
