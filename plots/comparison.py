"""The page of two saved runs or studies, from comparison.json. Its charts take the side for one more axis."""

from __future__ import annotations

import json
from pathlib import Path
from statistics import median

from plots import curves, page, study, study_figures
from plots.curves import US_TO_MS
from plots.page import Figure, Image, Page
from plots.study import Interval, Point, Study
from plots.study_tables import printed_table
from plots.style import legend_below, new_axes, save
from plots.units import many, ms_text, ops_text

FILE = "comparison.json"
SIDE = "side"
HEADLINES = {"throughput": "throughput", "latency_p50_us": "p50 latency", "latency_p99_us": "p99 latency"}


def ratio_figures(ratios: dict[str, float]) -> list[Figure]:
    """The ratios of B to A in large type."""
    return [Figure(f"{name}, B / A", f"{ratios[metric]:.3f}") for metric, name in HEADLINES.items() if metric in ratios]


def make(directory: Path) -> Page:
    data = json.loads((directory / FILE).read_text(encoding="utf-8"))
    names = {side: f"{side}: {Path(path).name}" for side, path in data["sides"].items()}
    points = [_point(point, side, name) for point in data["points"] for side, name in names.items()]
    count = len(data["points"])
    mean = f" Each ratio is the geometric mean of {count} points." if count > 1 else ""
    images = _draw_grids(points, directory) if count > 1 else [_draw_percentiles(points, directory)]
    if knees := data.get("knees"):
        images.insert(0, _draw_knees({names[side]: knee for side, knee in knees.items()}, directory))
    return Page(
        kind="study",
        store="",
        title=f"B has {data['ratios']['throughput']:.3g} times the throughput of A",
        workload=data["workload"],
        byline=f"saved results, {many(count, 'point')}",
        badges=list(data["verdicts"].items()),
        notices=data["notices"],
        sentences=[f"{names['A']}. {names['B']}.{mean}"],
        reasons=[],
        figures=ratio_figures(data["ratios"]),
        images=images,
        tables=page.filled([_differences(data["differences"]), _results(data["points"])]),
        facts=list(data["sides"].items()),
        command=data["command"],
        caveats=data["caveats"],
    )


def _point(point: dict, side: str, name: str) -> Point:
    metrics = {metric: Interval(median(runs), min(runs), max(runs), len(runs), tuple(runs)) for metric, runs in point["values"][side].items()}
    return Point(point["part"], {SIDE: name} | point["point"], "", {}, metrics, doubted=point["in_doubt"][side])


def _draw_grids(points: list[Point], directory: Path) -> list[Image]:
    both = Study("", "", "", True, 0, 0, "", points, [], 0)
    images = []
    for part, grid in both.parts:
        for axis in [axis for axis in study.swept(grid) if axis != SIDE] or [SIDE]:
            figure, axes = new_axes()
            curves.draw(axes, grid, axis, "throughput", 1)
            curves.add_category_bars(axes, grid, axis)
            curves.scale_rates(axes, grid, None)
            curves.add_legend(figure, grid, axis)
            name = study_figures.file_name(f"throughput-{axis}", part)
            save(figure, directory / name)
            title = study_figures.titled(f"Throughput over {study.axis_name(axis)}", part)
            images.append(page.image(directory, name, title, "A mark is a median, and a small dot is a run."))
    for picture, figure in study_figures.throughput_latency(both):
        save(figure, directory / picture.name)
        images.append(page.image(directory, picture.name, picture.title, picture.caption))
    return images


def _draw_percentiles(sides: list[Point], directory: Path) -> Image:
    figure, axes = new_axes()
    metrics = [metric for metric in sides[0].metrics if metric != "throughput"]
    percentiles = [metric.split("_")[1].replace("p999", "p99.9") for metric in metrics]
    for index, side in enumerate(sides):
        colour, marker = curves.look(index)
        label = f"{side.values[SIDE]}, {ops_text(side.known('throughput'))} ops/s"
        axes.plot(percentiles, [side.known(metric) * US_TO_MS for metric in metrics], color=colour, marker=marker, label=label)
    axes.set_xlabel("percentile")
    axes.set_ylabel("latency (ms)")
    curves.scale_milliseconds(axes.yaxis, [side.known(metric) for side in sides for metric in metrics])
    legend_below(figure)
    save(figure, directory / "latency")
    return page.image(directory, "latency", "Latency by percentile", "The legend has each side's throughput.")


def _draw_knees(knees: dict[str, dict], directory: Path) -> Image:
    figure, axes = new_axes()
    shown_us: list[float] = []
    for index, (name, knee) in enumerate(knees.items()):
        colour, marker = curves.look(index)
        rates, micros = zip(*knee["curve"])
        label = f"{name}, {knee['percentile'].replace('p999', 'p99.9')}"
        axes.plot(rates, [latency * US_TO_MS for latency in micros], color=colour, marker=marker, label=label)
        axes.axhline(knee["limit_us"] * US_TO_MS, color="grey", linestyle=":")
        shown_us += [*micros, knee["limit_us"]]
    axes.set_xlim(left=0)
    axes.xaxis.set_major_formatter(lambda rate, _: ops_text(rate))
    axes.locator_params(axis="x", nbins=5)
    axes.set_xlabel("throughput (ops/s)")
    axes.set_ylabel("latency (ms)")
    curves.scale_milliseconds(axes.yaxis, shown_us)
    legend_below(figure)
    save(figure, directory / "knee")
    return page.image(directory, "knee", "Latency over throughput", "The dotted line is the limit.")


def _differences(differences: list[dict]) -> page.Table:
    columns = ["setting", "A", "B"]
    ordered = sorted(differences, key=lambda row: None in row.values())
    rows = [[row[column] or "–" for column in columns] for row in ordered]
    note = "As the runs report them. A dash marks a setting that a side does not report."
    return printed_table({"title": "Settings that differ", "note": note, "columns": columns, "rows": rows}, "settings")


def _results(points: list[dict]) -> page.Table:
    columns = ["point", "A, ops/s", "B, ops/s", "B / A", "A's p99, ms", "B's p99, ms", "runs"]
    rows = []
    for point in points:
        sides = point["values"].values()
        rates = [f"{median(side['throughput']):,.0f}" for side in sides]
        latencies = [ms_text(median(side["latency_p99_us"]) * US_TO_MS) for side in sides]
        runs = " and ".join(str(len(side["throughput"])) for side in sides)
        rows.append([study.label(point["point"]), *rates, f"{point['ratios']['throughput']:.3f}", *latencies, runs])
    return printed_table({"title": "Results", "note": "Medians of each side's runs.", "columns": columns, "rows": rows}, "runs")
