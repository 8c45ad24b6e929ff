"""Charts of named horizontal bars, each with its figure and its range, in one or more panels."""

from __future__ import annotations

import textwrap
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from matplotlib import pyplot
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import FuncFormatter, MaxNLocator

from plots.style import CHARACTER_INCHES, COLOURS, INK, LINE_INCHES, PAPER, SIZE_INCHES, plain
from plots.units import ops_text

# The names take at most this share of a chart's width.
NAMES_SHARE = 0.45
# Narrower panels stand above each other instead.
PANEL_INCHES_MIN = 1.2
# The height of a panel's axis with its title, and the distance between two ticks.
AXIS_INCHES = 0.45
TICK_INCHES = 0.45


@dataclass(frozen=True)
class Bar:
    value: float | None  # None: only the remark is shown
    low: float | None = None
    high: float | None = None
    remark: str = ""  # follows the figure
    colour: str = COLOURS[0]

    @property
    def end(self) -> float:
        return self.high or self.value or 0


@dataclass(frozen=True)
class Panel:
    axis_title: str
    bars: Sequence[Bar]  # one for each name of the chart
    write: Callable[[float], str] = ops_text


def chart(names: Sequence[str], panels: Sequence[Panel], width_inches: float = SIZE_INCHES[0]) -> Figure:
    """The panels side by side if they fit, else above each other. They share the names, which run from top to bottom."""
    names = [wrapped(name, width_inches) for name in names]
    free_inches = width_inches - CHARACTER_INCHES * (max(map(_longest_line, names)) + 2)
    columns = len(panels) if free_inches / len(panels) >= PANEL_INCHES_MIN else 1
    rows = len(panels) // columns
    lines = max(name.count("\n") + 1 for name in names)
    size = (width_inches, rows * (AXIS_INCHES + (1.2 * lines + 0.3) * LINE_INCHES * len(names)))
    figure, grid = pyplot.subplots(rows, columns, figsize=size, sharey=True, squeeze=False, layout="constrained")
    for axes, panel in zip(grid.flat, panels, strict=True):
        _draw_panel(axes, panel, free_inches / columns)
    figure.set_layout_engine("constrained", wspace=0.08)
    grid[0, 0].set_yticks(range(len(names)), names)
    grid[0, 0].set_ylim(len(names) - 0.4, -0.6)
    return figure


def wrapped(name: str, width_inches: float = SIZE_INCHES[0]) -> str:
    """The name of a bar, in lines that leave space for the bar."""
    characters = int(NAMES_SHARE * width_inches / CHARACTER_INCHES)
    return "\n".join(textwrap.fill(line, characters, break_on_hyphens=False) for line in name.splitlines())


def _longest_line(text: str) -> int:
    return max(map(len, text.splitlines()), default=0)


def _draw_panel(axes: Axes, panel: Panel, width_inches: float) -> None:
    plain(axes)
    axes.grid(False, axis="y")
    axes.tick_params(axis="y", length=0)
    behind = {"facecolor": PAPER, "edgecolor": "none", "pad": 1}
    ends = []
    for place, bar in enumerate(panel.bars):
        text = bar.remark
        if bar.value is not None:
            text = panel.write(bar.value) + bar.remark
            axes.barh(place, bar.value, height=0.65, color=bar.colour)
            if bar.low is not None and bar.high is not None and bar.low < bar.high:
                axes.errorbar(bar.value, place, xerr=[[bar.value - bar.low], [bar.high - bar.value]], ecolor=INK, capsize=1.5, elinewidth=0.8)
        axes.annotate(text, (bar.end, place), (3, 0), textcoords="offset points", va="center", bbox=behind)
        text_share = CHARACTER_INCHES * (_longest_line(text) + 2) / width_inches
        ends.append(bar.end / max(0.3, 1 - text_share))
    axes.set_xlim(0, max(ends) or 1)
    axes.set_xlabel(panel.axis_title)
    axes.xaxis.set_major_locator(MaxNLocator(round(width_inches / TICK_INCHES), steps=[1, 2, 2.5, 5, 10]))
    axes.xaxis.set_major_formatter(FuncFormatter(lambda value, _: panel.write(value)))
