"""The page of `run-study.sh stores`. Older result files have only `command`, `unit`, `bars`, `table` and `summary`."""

from __future__ import annotations

import json
import re
from collections import Counter
from pathlib import Path

from plots import page, workload
from plots.bars import Bar, Panel, chart
from plots.page import Cell, Column, Image, Page, Table
from plots.run_page import host_text
from plots.style import COLOURS, FAINT, save
from plots.units import many, ms_text, ops_text

TITLES = {"single": "Single servers", "replicated": "Replicated stores", "stores": "Stores"}
# The unit of the bars, unless the study had events.
RATE_UNIT = "ops/s"
COMMANDS = {"flags": "first member", "client": "run", "reason": "reason for the flags"}
# Columns that the page shows below another one.
DETAILS = {"store": "version", "ops/s": "lowest, highest", "in flight": "runs", "form": "unequal"}
DETAILS |= {"p50, ms": "service p50, ms", "p99, ms": "service p99, ms"}
SHARED_MACHINE = "The stores and the client shared one machine, so the client's CPU time also limits each store."
FIGURES_NOTE = "Medians, with the lowest and highest rate. Below a latency stands its time on the wire and in the store. Each configuration is followed by the differences that no flag removes."
METHOD = [
    "Each run starts its store anew, the known ones with all files in memory, and loads the records first. The stores take turns. "
    "Figures are medians. Trials choose a store's configuration, and are not among its runs.",
    "An operation's latency runs from its start to its answer, so it includes the wait for its batch. "
    "Service is its time on the wire and in the store. "
    "In flight is the measured mean of operations that were generated and not yet answered.",
    "Limited by is the bottleneck of most runs. If it names the client or shared cores, the store may be faster.",
    "Store CPU is the user and kernel time of all members. "
    "For other protocols than batchkv's own, client CPU includes the translation of each batch.",
]

Rows = list[dict[str, str]]
# A store's name, and its median, lowest and highest run.
Span = tuple[str, float, float, float]


def make(directory: Path) -> Page:
    """Draws the pictures and makes the page, from stores.json."""
    data = json.loads((directory / "stores.json").read_text(encoding="utf-8"))
    rows: Rows = data["table"]
    images: list[Image] = []
    tables = []
    for group, names in data.get("groups", {"stores": [row["store"] for row in rows]}).items():
        picture = f"stores-{group}" if images else "stores"
        ordered = best_first([bar for bar in data["bars"] if bar[0] in names], data["unit"])
        images += charts(data, ordered, group, directory / picture)
        figures = [figures_of(row) for name, *_ in ordered for row in rows if row["store"] == name]
        tables.append(table(group, TITLES[group], FIGURES_NOTE, figures))
    folded = []
    if trials := data.get("trials"):
        folded.append(table("trials", "Configurations tried", "One run each. A trial changes one setting of the best configuration so far.", trials))
    commands = [{"store": row["store"]} | {title: row[name].strip("`") for name, title in COMMANDS.items()} for row in rows]
    summary, hosts = data["summary"], data.get("hosts")
    return Page(
        kind="study",
        title="Stores with the same load",
        workload=workload.line([summary]),
        byline=f"{many(len(rows), 'store')}, one after the other, " + ("with the client on a host of its own" if hosts else "beside the client"),
        badges=list(Counter(data.get("verdicts", ())).items()),
        notices=[*data.get("notices", []), *([] if hosts else [SHARED_MACHINE])],
        sentences=data.get("sentences", []),
        reasons=data.get("reasons", []),
        figures=[],
        images=images,
        tables=tables,
        folded_tables=[*folded, table("runs", "Commands", "As they ran in the first round.", commands)],
        facts=[
            ("client's machine", host_text(summary)),
            ("hosts", "; ".join(hosts) if hosts else "one machine for the stores and the client"),
            ("workload", summary["workload"]["line"]),
            ("measured window", f"{summary['measured_secs']:g} s"),
            ("client's commit", summary["commit"]),
        ],
        notes=METHOD,
        caveats=_caveats(data.get("caveats", {})),
        command=data["command"],
    )


def _caveats(by_group: dict[str, str]) -> str:
    if len(set(by_group.values())) == 1:
        return next(iter(by_group.values()))
    return " ".join(f"{TITLES[group]}. {text}" for group, text in by_group.items() if text)


def figures_of(row: dict[str, str]) -> dict[str, str]:
    """A store's columns without its commands. A detail follows its figure after a line break."""
    shown = (name for name in row if name not in COMMANDS and name not in DETAILS.values())
    folded = {f"ratio, to {name.removeprefix('of ')}" if name.startswith("of ") else name: row[name] for name in shown}
    return folded | {name: f"{row[name]}\n{row[detail]}" for name, detail in DETAILS.items() if row.get(detail)}


def table(key: str, title: str, note: str, rows: Rows) -> Table:
    cells = [[cell(name, text) for name, text in row.items()] for row in rows]
    headings = [("configuration" if name == "form" else name).partition(", ") for name in rows[0]]
    kinds = ["number" if first.kind == "number" else "text" for first in cells[0]]
    return Table(key, title, note, [Column(name, unit, kind) for (name, _, unit), kind in zip(headings, kinds)], cells)


def cell(column: str, content: str) -> Cell:
    text, _, detail = content.partition("\n")
    if column == "verdict":
        return page.verdict(text)
    if column == RATE_UNIT:  # rounded as in the chart
        rate, *ends = (float(each.replace(",", "")) for each in re.split(r"\n|, ", content))
        return page.number(ops_text(rate), rate, " to ".join(map(ops_text, ends)))
    if re.fullmatch(r"\d[\d,]*(\.\d+)?", text):
        return page.number(text, float(text.replace(",", "")), detail)
    return Cell(text, text, "word" if column == "store" else "prose", detail)


def best_first(spans: list[Span], unit: str) -> list[Span]:
    """By falling rate, or by rising wait."""
    return sorted(spans, key=lambda span: span[1], reverse=unit == RATE_UNIT)


def charts(data: dict, spans: list[Span], group: str, path: Path) -> list[Image]:
    """Draws a group's main chart, and its latencies in the same order if the file has them."""
    names = [name for name, *_ in spans]
    for_disks = set(data.get("for_disks", ())) & set(names)
    invalid = {row["store"] for row in data["table"] if row.get("verdict") == "INVALID"}
    labels = [name + " (built for disks)" * (name in for_disks) + " (INVALID)" * (name in invalid) for name in names]
    caption = "Medians, with the lowest and highest run. "
    if for_disks:
        caption += "Stores that are built for disks wrote their files to memory. "

    def column(of: list[Span]) -> list[Bar]:
        found = {name: Bar(middle, low, high, colour=FAINT if name in for_disks else COLOURS[0]) for name, middle, low, high in of}
        return [found[name] for name in names]

    def image(name: str, subject: str, panels: list[Panel]) -> Image:
        save(chart(labels, panels), path.with_name(name))
        return page.image(path.parent, name, f"{TITLES[group]}: {subject}", caption)

    subject, unit = ("throughput", RATE_UNIT) if data["unit"] == RATE_UNIT else ("longest wait", "s")
    made = [image(path.name, subject, [Panel(f"{subject} ({unit})", column(spans))])]
    if latencies := data.get("latency_ms"):
        panels = [Panel(f"{percentile} latency (ms)", column(of), ms_text) for percentile, of in latencies.items()]
        made.append(image(f"{path.name}-latency", "latency", panels))
    return made
