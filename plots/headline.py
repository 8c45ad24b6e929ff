"""README's chart: the throughput of the same stores under several loads, with a panel for each load.

`python -m plots.headline FILE` draws it beside a JSON file of the form {load: {store: [median, lowest, highest]}}.
"""

from __future__ import annotations

import json
import sys
from pathlib import Path

from matplotlib.figure import Figure

from plots.bars import Bar, Panel, chart
from plots.style import COLOURS, FAINT, save

WIDTH_INCHES = 5.6


def draw(loads: dict[str, dict[str, list[float]]]) -> Figure:
    """All panels have the stores in the order of the first, and the same scale."""
    stores = list(next(iter(loads.values())))
    panels = [Panel(f"operations per second\n{load}", [_bar(store, rates[store]) for store in stores]) for load, rates in loads.items()]
    figure = chart(stores, panels, WIDTH_INCHES)
    end = max(axes.get_xlim()[1] for axes in figure.axes)
    for axes in figure.axes:
        axes.set_xlim(0, end)
    return figure


def _bar(store: str, rates: list[float]) -> Bar:
    middle, lowest, highest = rates
    return Bar(middle, lowest, highest, colour=COLOURS[0] if store.startswith("batchkv") else FAINT)


if __name__ == "__main__":
    source = Path(sys.argv[1])
    save(draw(json.loads(source.read_text(encoding="utf-8"))), source)
