"""The page of the studies `compare`, `knee` and `replication-cost`, from page.json.

Its key `sides` (compare) or `search` (knee) has the data of the chart. Older result files have neither.
"""

from __future__ import annotations

import json
import textwrap
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from statistics import geometric_mean

from plots import bars, caveats, comparison, curves, page, workload
from plots.bars import Bar, Panel
from plots.curves import US_TO_MS
from plots.page import Image, Page
from plots.run_page import host_text
from plots.study_tables import printed_table
from plots.style import COLOURS, FAINT, INK, PAPER, legend_below, new_axes, save
from plots.summary import Summary, has_missed_rate
from plots.units import many, ms_text, ops_text, percent

FILE = "page.json"


def make(directory: Path) -> Page:
    data = json.loads((directory / FILE).read_text(encoding="utf-8"))
    runs = data["runs"]
    reasons = {
        found["rule"]: (caveats.kind(found, run["verdict"]), found["reason"])
        for run in runs
        for found in run.get("findings", ())
    }
    images = []
    if "sides" in data:
        images.append(_draw_sides(data["sides"], runs, directory, data.get("interleaved", False)))
    if "search" in data:
        images.append(_draw_search(data["search"], runs, directory))
    every_column, *others = data["tables"]
    run_table = printed_table(_narrowed(every_column, data.get("search", {}).get("percentile", "p99")), "runs")
    return Page(
        kind="study",
        store=workload.common_store(runs),
        title=data["title"],
        workload=workload.line(runs),
        byline=many(len(runs), "run"),
        badges=list(Counter(run["verdict"] for run in runs).items()),
        notices=data["notices"],
        sentences=data["sentences"],
        reasons=list(reasons.values()),
        figures=comparison.ratio_figures(data.get("ratios", {})),
        images=images,
        tables=[run_table],
        folded_tables=[printed_table(table, table["title"].lower()) for table in others],
        facts=[("machine", host_text(runs[0]))],
        command=data["command"],
        caveats=caveats.caption(_deciding_runs(data)),
    )


def _narrowed(table: dict, percentile: str) -> dict:
    """The runs' table with the latencies that fit a screen. results.csv has all."""
    latencies = ("p50 ms", "p99 ms", f"{percentile} ms", "service p99 ms")
    kept = [at for at, name in enumerate(table["columns"]) if name in latencies or not name.endswith(" ms")]
    columns, *rows = ([row[at] for at in kept] for row in (table["columns"], *table["rows"]))
    return table | {"columns": columns, "rows": rows}


def _deciding_runs(data: dict) -> list[Summary]:
    """The runs that the result rests on. `knee` overloads the store on purpose in others."""
    runs = data["runs"]
    best = data.get("search", {}).get("best_run")
    if best is None:
        return runs
    return [run for run in runs if run["flags"].get("rate") == runs[best]["flags"].get("rate")]


def _draw_sides(sides: list[str], runs: list[Summary], directory: Path, is_interleaved: bool) -> Image:
    """Throughput and latency of A and B. `sides` has the side's label for each run. Geometric means have the printed ratio."""
    names = list(dict.fromkeys(sides))

    def column(read: Callable[[Summary], float]) -> list[Bar]:
        samples = ([read(run) for side, run in zip(sides, runs, strict=True) if side == name] for name in names)
        return [Bar(geometric_mean(each), min(each), max(each), colour=colour) for each, colour in zip(samples, COLOURS)]

    rates = column(lambda run: run["ops_per_sec"])
    if is_interleaved:
        title = "Throughput of A and B"
        panels = [Panel("throughput with half\nof the time (ops/s)", rates)]
    else:
        title = "Throughput and latency of A and B"
        latencies = column(lambda run: run["latency_us"]["p99"] * US_TO_MS)
        panels = [Panel("throughput (ops/s)", rates), Panel("p99 latency (ms)", latencies, ms_text)]
        if all(run.get("latency_parts_us") for run in runs):
            services = column(lambda run: run["latency_parts_us"]["service"]["p99"] * US_TO_MS)
            panels.append(Panel("p99 of wire and server (ms)", services, ms_text))
    labels = [textwrap.fill(name, 25, max_lines=4, break_on_hyphens=False) for name in names]
    save(bars.chart(labels, panels), directory / "compare")
    caption = f"Geometric mean of each side's {len(runs) // len(names)} runs, with the lowest and the highest."
    return page.image(directory, "compare", title, caption)


def _draw_search(search: dict, runs: list[Summary], directory: Path) -> Image:
    """Latency over throughput, with the limit. The first run is the closed loop, which proves no latency."""
    figure, axes = new_axes()
    micros = [run["latency_us"][search["percentile"]] for run in runs]
    places = [(run["ops_per_sec"], latency * US_TO_MS) for run, latency in zip(runs, micros, strict=True)]
    # Older files have one run for each rate.
    medians = search.get("median_runs") or sorted(range(1, len(runs)), key=lambda run: places[run])
    missed = [run for run in medians if has_missed_rate(runs[run])]
    curves.add_runs(axes, places[1:], COLOURS[0])
    # An overloaded store may get slower, so a line through the missed rates would run backwards.
    if reached := [places[run] for run in medians if run not in missed]:
        axes.plot(*zip(*reached), marker="o", color=COLOURS[0], label="open loop")
    if missed:
        axes.plot(*zip(*(places[run] for run in missed)), "o", color=COLOURS[0], markerfacecolor=PAPER, label="offered rate missed")
    for run in missed:
        if share := runs[run].get("failed_share"):
            text = f"{percent(share, 2)} failed"
            axes.annotate(text, places[run], xytext=(-6, 4), textcoords="offset points", ha="right", color=INK)
    limit_ms = search["limit_us"] * US_TO_MS
    axes.axhline(limit_ms, color=FAINT, linestyle="--", label=f"limit, {ms_text(limit_ms)} ms")
    if search["best_run"] is not None:
        rate, latency = places[search["best_run"]]
        label = f"within the limit, {ops_text(rate)} ops/s"
        axes.plot(rate, latency, "o", color=INK, markersize=8, markerfacecolor="none", label=label)
    curves.scale_latency_over_throughput(axes, search["percentile"].replace("p999", "p99.9"), [*micros[1:], search["limit_us"]])
    best = search["best_run"]
    if best is not None and curves.LOG_RATIO * places[best][0] < axes.get_xlim()[1]:  # else the search is one blot at the axis
        rates = [rate for rate, _ in places[1:] if rate]
        as_text = axes.xaxis.get_major_formatter()
        axes.set_xlim(0.7 * min(rates), 1.3 * max(rates))
        axes.set_xscale("log")
        axes.xaxis.set_major_formatter(as_text)
        axes.xaxis.set_minor_formatter("")
    legend_below(figure)
    save(figure, directory / "knee")
    return page.image(directory, "knee", "Latency over throughput", "A mark is the median run of an offered rate, and a small dot is a run.")
