"""The look of every figure: on a light or dark screen, and on paper, also without colour."""

from __future__ import annotations

import os
import re
import textwrap
from collections.abc import Sequence
from pathlib import Path

import matplotlib

matplotlib.use("Agg")  # no display

from fontTools import subset
from matplotlib import pyplot
from matplotlib.artist import Artist
from matplotlib.axes import Axes
from matplotlib.figure import Figure

DPI = 400
# A column of a two-column paper, so that a chart needs no scaling. A legend adds to the height.
SIZE_INCHES = (3.3, 2.1)
# The size of the smallest text, the mean width of its characters, and the height of its lines.
FONT_POINTS = 7
CHARACTER_INCHES = 0.058
LINE_INCHES = 0.12
LEGEND_COLUMNS_MAX = 4
LEGEND_LINE_CHARACTERS = 48
# Safe for colour-blind readers (Okabe and Ito), and dark enough for a white page in print.
COLOURS = ("#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9")
STYLES = ("--", "-.", ":", (0, (5, 1, 1, 1, 1, 1)))
MARKERS = ("o", "s", "^", "D", "v", "P", "X", "*")
INK, FAINT, GRID, PAPER = "#1d1f21", "#6b7075", "#dfe1e4", "#ffffff"
# The replacements on a dark page; every other colour is legible on both.
DARK = {
    INK: "#e7e5df",
    FAINT: "#a3a8ad",
    GRID: "#34383d",
    PAPER: "#1c1f23",
    "#0072b2": "#4fa8e0",
    "#d55e00": "#ff8c42",
    "#009e73": "#35c497",
    "#cc79a7": "#e09cc2",
    "#e69f00": "#f2b33d",
    "#56b4e9": "#8fd0f7",
}

matplotlib.rcParams.update(
    {
        "font.size": FONT_POINTS,
        "axes.labelsize": FONT_POINTS + 1,
        "axes.titlesize": FONT_POINTS + 1,
        "axes.titlepad": 3,
        "axes.titley": 1,  # otherwise each drawing measures the axes' labels, to keep the title above them
        "axes.labelpad": 2,
        "lines.linewidth": 1,
        "lines.markersize": 3.5,
        "lines.markeredgewidth": 0.8,
        "legend.borderaxespad": 0,
        "legend.columnspacing": 1,
        "legend.handletextpad": 0.4,
        "legend.labelspacing": 0.3,
        **dict.fromkeys(("axes.linewidth", "xtick.major.width", "ytick.major.width"), 0.6),
        **dict.fromkeys(("xtick.major.size", "ytick.major.size", "xtick.major.pad", "ytick.major.pad"), 2.5),
        "text.parse_math": False,  # labels hold users' flags, where $ is a letter
        "pdf.fonttype": 42,  # TrueType: publishers refuse the default, Type 3
        "svg.hashsalt": "batchkv",  # the same data gives the same file
        "figure.autolayout": False,  # `save` computes the layout, whatever the user's matplotlibrc says
        "figure.constrained_layout.use": False,
        "figure.facecolor": PAPER,
        "axes.facecolor": PAPER,
        "grid.color": GRID,
        **dict.fromkeys(("text.color", "axes.edgecolor", "axes.labelcolor"), INK),
        **dict.fromkeys(("xtick.color", "ytick.color"), INK),
    }
)
# A PDF has the position of each glyph, so it needs no layout tables. Subsetting them takes a third of its time, and
# matplotlib has no setting for that. A fontTools without this private list is only slower.
getattr(subset.Options, "_drop_tables_default", []).extend(("GDEF", "GPOS", "GSUB", "MATH", "kern"))


def new_axes() -> tuple[Figure, Axes]:
    """A figure with one pair of axes."""
    figure, axes = pyplot.subplots(figsize=SIZE_INCHES, layout="constrained")
    plain(axes)
    return figure, axes


def plain(axes: Axes) -> None:
    """Removes the frame around the data, except for two lines and a faint grid."""
    axes.spines[["top", "right"]].set_visible(False)
    axes.grid(True, linewidth=0.4)
    axes.set_axisbelow(True)


def legend_below(figure: Figure, handles: Sequence[Artist] | None = None) -> None:
    """A legend with as many columns as fit, by default of the first axes. The figure grows by its height."""
    if handles is None:
        handles = figure.axes[0].get_legend_handles_labels()[0]
    if not handles:
        return
    labels = [textwrap.fill(str(handle.get_label()), LEGEND_LINE_CHARACTERS, break_on_hyphens=False) for handle in handles]
    for columns in range(min(LEGEND_COLUMNS_MAX, len(handles)), 0, -1):
        legend = figure.legend(handles, labels, loc="outside lower center", ncols=columns, frameon=False)
        box = legend.get_window_extent()
        if box.width <= figure.bbox.width or columns == 1:
            figure.set_figheight(figure.get_figheight() + box.height / figure.dpi)
            return
        legend.remove()


def save(figure: Figure, path: Path, warning: str = "") -> None:
    """Writes the figure as PNG, SVG and PDF; `path` names any of them.

    A chart has no title, because a paper gives it a caption. Only a warning stands above it, so that every copy has it.
    """
    if warning:
        figure.suptitle(warning, x=0.99, ha="right", fontsize=FONT_POINTS + 1, fontweight="bold", color=COLOURS[1])
    if engine := figure.get_layout_engine():
        engine.execute(figure)
    # All files get this layout. With "none", savefig would still draw each of them twice.
    figure.set_layout_engine(None)
    for axes in figure.axes:
        _pin_labels(axes)
    figure.savefig(path.with_suffix(".svg"), metadata={"Date": None})
    # Most tests read only the page, which embeds the SVG.
    if not os.environ.get("BATCHKV_SVG_ONLY"):
        figure.savefig(path.with_suffix(".png"), dpi=DPI)
        figure.savefig(path.with_suffix(".pdf"), metadata={"CreationDate": None})
    pyplot.close(figure)


def _pin_labels(axes: Axes) -> None:
    """Keeps the axis labels where they are now. Otherwise each format measures all tick labels again, to place them."""
    for axis in (axes.xaxis, axes.yaxis):
        if axis.label.get_text():
            axis.get_tightbbox()  # moves the label beside the tick labels
        to_axes = axis.label.get_transform() - axes.transAxes
        axis.set_label_coords(*to_axes.transform(axis.label.get_position()))


def themed(svg: str) -> str:
    """The SVG with colours that follow the reader's light or dark mode."""
    names = {light: f"--c{index}" for index, light in enumerate(DARK)}
    coloured = re.sub(
        "|".join(DARK), lambda match: f"var({names[match[0]]})", svg, flags=re.IGNORECASE
    )
    light = ";".join(f"{name}:{colour}" for colour, name in names.items())
    dark = ";".join(f"{name}:{DARK[colour]}" for colour, name in names.items())
    rule = (
        f"<style>svg{{{light}}}@media (prefers-color-scheme:dark){{svg{{{dark}}}}}"
        "@media print{svg{" + light + "}}</style>"
    )
    return coloured.replace("<defs>", f"{rule}<defs>", 1)
