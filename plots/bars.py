"""Charts of named horizontal bars, each with its figure and its range, in one or more panels."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

from matplotlib import pyplot
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import FuncFormatter, MaxNLocator

from plots.style import COLOURS, INK, PAPER, SIZE_INCHES, plain
from plots.units import ops_text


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
    """The panels side by side. They share the names, which run from top to bottom."""
    lines = max(name.count("\n") + 1 for name in names)
    size = (width_inches, 1 + (0.18 + 0.16 * lines) * len(names))
    figure, grid = pyplot.subplots(1, len(panels), figsize=size, sharey=True, squeeze=False, layout="constrained")
    for axes, panel in zip(grid[0], panels, strict=True):
        _draw_panel(axes, panel, len(panels))
    figure.set_layout_engine("constrained", wspace=0.08)
    grid[0, 0].set_yticks(range(len(names)), names)
    grid[0, 0].set_ylim(len(names) - 0.4, -0.6)
    return figure


def _draw_panel(axes: Axes, panel: Panel, panel_count: int) -> None:
    plain(axes)
    axes.grid(False, axis="y")
    axes.tick_params(axis="y", length=0)
    behind = {"facecolor": PAPER, "edgecolor": "none", "pad": 1}
    for place, bar in enumerate(panel.bars):
        text = bar.remark
        if bar.value is not None:
            text = panel.write(bar.value) + bar.remark
            axes.barh(place, bar.value, height=0.65, color=bar.colour)
            if bar.low is not None and bar.high is not None and bar.low < bar.high:
                axes.errorbar(bar.value, place, xerr=[[bar.value - bar.low], [bar.high - bar.value]], ecolor=INK, capsize=3)
        axes.annotate(text, (bar.end, place), (5, 0), textcoords="offset points", va="center", fontsize=9, bbox=behind)
    # The figures need a larger share of a narrower panel.
    axes.set_xlim(0, (1 + 0.2 * panel_count) * (max(bar.end for bar in panel.bars) or 1))
    axes.set_xlabel(panel.axis_title)
    axes.xaxis.set_major_locator(MaxNLocator(6 if panel_count == 1 else 3, steps=[1, 2, 2.5, 5, 10]))
    axes.xaxis.set_major_formatter(FuncFormatter(lambda value, _: panel.write(value)))
