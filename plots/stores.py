"""The page of `run-study.sh stores`. Files of released programs have only `command`, `unit`, `bars`, `table` and `summary`."""

from __future__ import annotations

import json
import re
from collections import Counter
from pathlib import Path

from matplotlib.ticker import FuncFormatter

from plots import page
from plots.page import Cell, Column, Image, Page, Table
from plots.run_page import host_text
from plots.style import COLOURS, INK, SIZE_INCHES, new_axes, ops_text, save

TITLES = {"single": "Single servers", "replicated": "Replicated stores", "stores": "Stores"}
COMMANDS = {"flags": "first member", "client": "client", "reason": "reason for the flags"}
# Columns that the page shows below another one.
DETAILS = {"store": "version", "ops/s": "lowest, highest", "in flight": "runs", "form": "unequal"}
SHARED_MACHINE = (
    "The stores and the client shared one machine, so the client's CPU time also limits each store. "
    "The rule crowded counts another store's own CPU time as that of other programs."
)
FIGURES_NOTE = "Medians, with the lowest and highest rate. Each form is followed by the differences that no flag removes."
METHOD = [
    "Each run starts its store anew, with all files in memory, and loads the records first. The stores take turns. "
    "Figures are medians. Trials choose a store's form, and are not among its runs.",
    "An operation's latency runs from its generation to its answer, so it includes the wait for its batch. "
    "In flight is the measured mean of operations that were generated and not yet answered.",
    "Store CPU is the user and kernel time of all members and sentinels. "
    "For other protocols than batchkv's own, client CPU includes the translation of each batch.",
]

Rows = list[dict[str, str]]


def make(directory: Path) -> Page:
    """Draws the pictures and makes the page, from stores.json."""
    data = json.loads((directory / "stores.json").read_text(encoding="utf-8"))
    rows: Rows = data["table"]
    images: list[Image] = []
    tables = []
    for group, names in data.get("groups", {"stores": [row["store"] for row in rows]}).items():
        picture = f"stores-{group}" if images else "stores"
        draw([bar for bar in data["bars"] if bar[0] in names], data["unit"], directory / picture)
        images.append(page.image(directory, picture, f"{TITLES[group]}.", "Medians, with the lowest and highest run."))
        figures = [figures_of(row) for row in rows if row["store"] in names]
        tables.append(table(group, TITLES[group], FIGURES_NOTE, figures))
    if trials := data.get("trials"):
        tables.append(table("trials", "Forms tried", "One run each. A trial changes one setting of the best form so far.", trials))
    commands = [{"store": row["store"]} | {title: row[name].strip("`") for name, title in COMMANDS.items()} for row in rows]
    summary, hosts = data["summary"], data.get("hosts")
    return Page(
        kind="study",
        title="Stores with the same load",
        byline=f"{len(rows)} stores, one after the other, " + ("with the client on a host of its own" if hosts else "beside the client"),
        badges=list(Counter(data.get("verdicts", ())).items()),
        notices=[*data.get("notices", []), *([] if hosts else [SHARED_MACHINE])],
        sentences=data.get("sentences", []),
        reasons=data.get("reasons", []),
        figures=[],
        images=images,
        tables=[*tables, table("runs", "Commands", "As they ran in the first round.", commands)],
        facts=[
            ("client's machine", host_text(summary)),
            ("hosts", "; ".join(hosts) if hosts else "one machine for the stores and the client"),
            ("workload", summary["workload"]["line"]),
            ("measured window", f"{summary['measured_secs']:g} s"),
            ("client's commit", summary["commit"]),
        ],
        notes=METHOD,
        command=data["command"],
    )


def figures_of(row: dict[str, str]) -> dict[str, str]:
    """A store's columns without its commands. A detail follows its figure after a line break."""
    shown = (name for name in row if name not in COMMANDS and name not in DETAILS.values())
    folded = {"ratio" if name.startswith("of ") else name: row[name] for name in shown}
    return folded | {name: f"{row[name]}\n{row[detail]}" for name, detail in DETAILS.items() if row.get(detail)}


def table(key: str, title: str, note: str, rows: Rows) -> Table:
    cells = [[cell(name, text) for name, text in row.items()] for row in rows]
    headings = [name.partition(", ") for name in rows[0]]
    kinds = ["number" if first.kind == "number" else "text" for first in cells[0]]
    return Table(key, title, note, [Column(name, unit, kind) for (name, _, unit), kind in zip(headings, kinds)], cells)


def cell(column: str, content: str) -> Cell:
    text, _, detail = content.partition("\n")
    if column == "verdict":
        return page.verdict(text)
    if re.fullmatch(r"\d[\d,]*(\.\d+)?", text):
        return page.number(text, float(text.replace(",", "")), detail)
    return Cell(text, text, "word" if column == "store" else "prose", detail)


def draw(bars: list[tuple[str, float, float, float]], unit: str, path: Path) -> None:
    """A bar for each store: its median, lowest and highest run."""
    figure, axes = new_axes()
    figure.set_size_inches(SIZE_INCHES[0], 1 + 0.34 * len(bars))
    places, medians = range(len(bars)), [middle for _, middle, _, _ in bars]
    spans = [[middle - low for _, middle, low, _ in bars], [high - middle for _, middle, _, high in bars]]
    axes.barh(places, medians, height=0.65, color=COLOURS[0])
    axes.errorbar(medians, places, xerr=spans, fmt="none", ecolor=INK, capsize=3)
    for place, (_, middle, _, high) in enumerate(bars):
        text = ops_text(middle)
        axes.annotate(text, (high, place), (5, 0), textcoords="offset points", va="center")
    axes.set_yticks(places, [name for name, *_ in bars])
    axes.set_xlim(0, 1.15 * max(high for *_, high in bars))
    axes.invert_yaxis()
    axes.set_xlabel(unit)
    axes.xaxis.set_major_formatter(FuncFormatter(lambda value, _: ops_text(value)))
    save(figure, path)
