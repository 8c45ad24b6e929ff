"""A study's figures: each is a function that takes the study and returns its drawings, or none without data.

A mark is a median, and a small dot is a run. A mark is hollow if a run puts its figure in doubt.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from matplotlib import pyplot
from matplotlib.axes import Axes
from matplotlib.figure import Figure

from plots import bars, curves, deployment, findings, study
from plots.curves import US_TO_MS
from plots.study import Point, Run, Study
from plots.style import COLOURS, FAINT, INK, SIZE_INCHES, legend_below, new_axes, plain, save
from plots.units import many

# Metric, its name in a legend, and its factor to the drawn unit.
LATENCIES = (
    ("latency_mean_us", "mean"),
    ("latency_p50_us", "p50"),
    ("latency_p95_us", "p95"),
    ("latency_p99_us", "p99"),
)
CEILING = "skew's ceiling"
THEORY = "in theory"
FRONTIER = "frontier"


@dataclass(frozen=True)
class Picture:
    """A figure in the study's directory, as NAME.png, NAME.svg and NAME.pdf."""

    name: str
    title: str
    caption: str
    points: Sequence[Point] = ()  # those of its grids, whose load its caption names
    counts_invalid: bool = False  # whether its metric includes INVALID runs


Drawn = Iterator[tuple[Picture, Figure]]
_DRAWERS: list[Callable[[Study], Drawn]] = []


def picture(draw: Callable[[Study], Drawn]) -> Callable[[Study], Drawn]:
    """Registers a function for `draw_all`, which calls them in the order of this file."""
    _DRAWERS.append(draw)
    return draw


def draw_all(data: Study, directory: Path) -> list[Picture]:
    """Draws every figure that the study has data for."""
    pictures = [finish(data, drawn, figure, directory) for draw in _DRAWERS for drawn, figure in draw(data)]
    if "rate" in study.swept(data.points):  # throughput over the offered rate is only a diagonal
        pictures.sort(key=lambda drawn: not drawn.name.startswith(FRONTIER))
    return pictures


def finish(data: Study, drawn: Picture, figure: Figure, directory: Path) -> Picture:
    """Saves the figure, with a remark if its grids have INVALID runs. Returns the picture with the load in its caption."""
    parts = {point.part for point in drawn.points}
    remark = ""
    if invalid := sum(point.runs.get("INVALID", 0) for point in data.points if point.part in parts):
        remark = f"{many(invalid, 'INVALID run')} {'included' if drawn.counts_invalid else 'left out'}"
    save(figure, directory / drawn.name, remark)
    runs = [run.summary for point in drawn.points for run in data.runs_of(point) if run.counts or drawn.counts_invalid]
    sentences = (drawn.caption, deployment.load(runs))
    return replace(drawn, caption=" ".join(filter(None, sentences)))


@picture
def throughput(data: Study) -> Drawn:
    """Throughput over each swept axis."""
    for part, points, axis in _axes_of(data):
        figure, axes = new_axes()
        curves.draw(axes, points, axis, "throughput", 1)
        curves.add_category_bars(axes, points, axis)
        curves.scale_rates(axes, points, data.scale)
        curves.add_legend(figure, points, axis)
        yield _named("throughput", "Throughput", part, axis, points), figure


@picture
def latency(data: Study) -> Drawn:
    """The mean and the percentiles over each swept axis; a panel for each if there are several lines."""
    for part, points, axis in _axes_of(data, "latency_p99_us"):
        if len(curves.series(points, axis)) == 1:
            yield _named("latency", "Latency", part, axis, points), _percentiles(points, axis)
            continue
        panels: dict[str, Any] = {"sharex": True, "sharey": True, "layout": "constrained"}
        figure, grid = pyplot.subplots(len(LATENCIES), 1, figsize=(SIZE_INCHES[0], 2 * SIZE_INCHES[1]), **panels)
        for axes, (metric, name) in zip(grid.flat, LATENCIES, strict=True):
            plain(axes)
            curves.draw(axes, points, axis, metric, US_TO_MS)
            axes.set_ylabel(f"{name}\nlatency (ms)")
            axes.label_outer()
        curves.scale_milliseconds(grid[0].yaxis, [p.median(m) for p in points for m, _ in LATENCIES])
        curves.add_legend(figure, points, axis)
        yield _named("latency", "Latency", part, axis, points), figure


def _percentiles(points: list[Point], axis: str) -> Figure:
    """One setting's mean and percentiles, one line for each."""
    figure, axes = new_axes()
    for index, (metric, name) in enumerate(LATENCIES):
        curves.draw(axes, points, axis, metric, US_TO_MS, index, len(LATENCIES))
        colour, marker = curves.look(index)
        axes.plot([], [], color=colour, marker=marker, linestyle="", label=name)
    axes.set_ylabel("latency (ms)")
    curves.scale_milliseconds(axes.yaxis, [p.median(m) for p in points for m, _ in LATENCIES])
    curves.add_legend(figure, points, axis)
    return figure


@picture
def failures(data: Study) -> Drawn:
    """The share of failed operations over each swept axis, if any operation failed."""
    for part, points, axis in _axes_of(data, "failure_rate"):
        if any(point.median("failure_rate") for point in points):
            figure, axes = new_axes()
            curves.draw(axes, points, axis, "failure_rate", 100)
            axes.set_ylim(0, None)
            axes.set_ylabel("failed operations (%)")
            curves.add_legend(figure, points, axis)
            yield replace(_named("failures", "Failure rate", part, axis, points), counts_invalid=True), figure


@picture
def throughput_latency(data: Study) -> Drawn:
    """The p99 and the p50 over throughput, for each grid that varies the load. If none does, the points stand alone."""
    grids = [(part, [point for point in points if point.median("latency_p99_us")]) for part, points in data.parts]
    loaded = [(part, points) for part, points in grids if _load_axis(points)]
    for index, (part, points) in enumerate(loaded or [(part, points) for part, points in grids if len(points) >= 3]):
        axis = _load_axis(points)
        lines = f"A line joins its points in the order of {study.axis_name(axis)}. " if axis else ""
        names = {"p99": FRONTIER, "p50": f"{FRONTIER}-p50"} if axis else {"p99": FRONTIER}
        for percentile, name in names.items():
            if all(point.median(f"latency_{percentile}_us") for point in points):
                title = titled(f"{percentile} latency over throughput", part)
                drawn = Picture(file_name(name, part if index else ""), title, lines + _marks(points), points)
                yield drawn, _latency_over_throughput(points, axis, percentile)


def _load_axis(points: list[Point]) -> str:
    """Empty if the points do not vary the load."""
    return next((axis for axis in findings.LOAD_AXES_IN_ORDER if axis in study.swept(points)), "")


def _latency_over_throughput(points: list[Point], axis: str, percentile: str) -> Figure:
    figure, axes = new_axes()
    metric = f"latency_{percentile}_us"
    for index, line in enumerate(curves.series(points, axis).values()):
        colour, marker = curves.look(index)
        if axis:
            line.sort(key=lambda point: study.swept(points)[axis].index(point.values[axis]))
        latencies = [point.known(metric) * US_TO_MS for point in line]
        axes.plot([point.known("throughput") for point in line], latencies, color=colour, linestyle=curves.line_style(index))
        for point in line:
            is_hollow = curves.is_in_doubt(point, metric)
            curves.mark(axes, point.metrics["throughput"], point.metrics[metric], (1, US_TO_MS), colour, marker, is_hollow)
    curves.scale_latency_over_throughput(axes, percentile, [point.median(metric) for point in points])
    curves.add_legend(figure, points, axis)
    return figure


@picture
def scaling(data: Study) -> Drawn:
    """The throughput over servers, compared with ideal scaling and with the upper bound due to skew."""
    for name, points in data.parts:
        rows = findings.scaling(points)
        if not rows:
            continue
        figure, axes = new_axes()
        curves.draw(axes, points, "servers", "throughput", 1)
        reference = findings.largest(rows).reference
        tops = [row for row in rows if row.reference is reference]
        ideal = sorted((row.servers, row.ideal) for row in tops)
        axes.plot(*zip(*ideal, strict=True), "--", color=INK, label="ideal")
        ceiling = sorted((row.servers, row.ceiling) for row in tops if row.ceiling)
        caption = f"Ideal: each server is as fast as with {reference.name}."
        if ceiling:
            axes.plot([x for x, _ in ceiling], [y for _, y in ceiling], ":", color=INK, label=CEILING)
            caption += " Skew's ceiling: the throughput limit if the hottest server runs at that rate."
        curves.scale_rates(axes, points, data.scale)
        curves.add_legend(figure, points, "servers")
        yield Picture(file_name("scaling", name), titled("Scaling", name), caption, points), figure


@picture
def hottest_share(data: Study) -> Drawn:
    """The hottest server's share over theta, or else over servers, compared with theory."""
    for name, part in data.parts:
        points = [point for point in part if "hottest_server_share" in point.metrics]
        axis = next((axis for axis in ("theta", "servers") if axis in study.swept(points)), None)
        if axis is None or all(point.median("hottest_server_share") == 1 for point in points):
            continue
        figure, axes = new_axes()
        curves.draw(axes, points, axis, "hottest_server_share", 100)
        theory = {
            (point.values[axis], point.median("hottest_server_expected_share"))
            for point in points
            if "hottest_server_expected_share" in point.metrics
        }
        look: dict[str, Any] = {"marker": "_", "linestyle": "", "markersize": 10}
        places, expected = zip(*theory, strict=True) if theory else ((), ())
        axes.plot(places, [100 * share for share in expected], color=INK, label=THEORY, **look)
        axes.set_ylim(0, None)
        axes.set_ylabel("hottest server's share (%)")
        curves.add_legend(figure, points, axis)
        caption = "In theory: the share expected from the key distribution and placement."
        title = titled(f"Hottest server's share over {study.axis_name(axis)}", name)
        yield Picture(file_name(f"shares-{axis}", name), title, caption, points), figure


@picture
def every_share(data: Study) -> Drawn:
    """Every server's share over theta, compared with theory; one panel for each number of servers and placement."""
    for name, part in data.parts:
        counts = _by_servers(data, part)
        if "theta" not in study.swept(part) or not counts:
            continue
        size = (SIZE_INCHES[0], 0.4 + 1.4 * len(counts))
        figure, rows = pyplot.subplots(
            len(counts), 1, figsize=size, sharex=True, sharey=True, squeeze=False, layout="constrained"
        )
        for axes, ((servers, placement), runs) in zip(rows[:, 0], counts.items(), strict=True):
            plain(axes)
            _shares_of_runs(axes, servers, runs)
            axes.set_title(f"{servers} servers" + (f", placement {placement}" if placement else ""), loc="left")
            axes.set_ylabel("share (%)")
        rows[-1, 0].set_ylim(0, 1.05 * rows[-1, 0].get_ylim()[1])
        rows[-1, 0].set_xlabel(study.axis_title("theta"))
        legend_below(figure, rows[-1, 0].get_legend_handles_labels()[0])
        caption = (
            "A mark is a run. Lines: each server's expected share, from the key distribution and "
            "placement. Short runs deviate from it by the operations in progress at "
            "both ends of their measured window."
        )
        title = titled("Every server's share over theta", name)
        yield Picture(file_name("server-shares", name), title, caption, part), figure


def _by_servers(data: Study, points: list[Point]) -> dict[tuple[int, str], list[Run]]:
    """The valid runs of these points with several servers, by the number of servers and the placement, the fewest first."""
    runs: dict[tuple[int, str], list[Run]] = {}
    for run in (run for point in points for run in data.runs_of(point) if run.counts):
        runs.setdefault((len(run.summary["per_server"]), run.values.get("placement", "")), []).append(run)
    return {panel: runs[panel] for panel in sorted(runs, key=lambda panel: panel[0]) if panel[0] > 1}


def _shares_of_runs(axes: Axes, servers: int, runs: list[Run]) -> None:
    """Each server's share in each of the runs, and a line through the expected shares."""
    ordered = sorted(runs, key=lambda run: run.values["theta"])
    thetas = [run.values["theta"] for run in ordered]
    for server in range(servers):
        colour, marker = curves.look(server)
        parts = [run.summary["per_server"][server] for run in ordered]
        shares = [part["share"] * 100 for part in parts]
        style: dict[str, Any] = {"marker": marker, "linestyle": ""}
        axes.plot(thetas, shares, color=colour, label=f"server {server}", **style)
        expected: list = [part.get("expected_share") for part in parts]
        if None not in expected:
            line = [share * 100 for share in expected]
            axes.plot(thetas, line, color=colour, linewidth=1, zorder=1)
    axes.axhline(100 / servers, color=FAINT, linestyle=":", label="even")
    ticks = sorted(set(thetas))
    axes.set_xticks(ticks, curves.thinned([study.value_text(theta) for theta in ticks], ticks))


@picture
def cpu(data: Study) -> Drawn:
    """CPU time per operation over each swept axis."""
    for part, points, axis in _axes_of(data, "cpu_ns_per_op"):
        figure, axes = new_axes()
        # Nanoseconds become microseconds by the same factor and on the same scale.
        curves.draw(axes, points, axis, "cpu_ns_per_op", US_TO_MS)
        curves.scale_milliseconds(axes.yaxis, [point.median("cpu_ns_per_op") for point in points])
        axes.set_ylabel("CPU time of all nodes\n(µs per operation)")
        curves.add_legend(figure, points, axis)
        yield _named("cpu", "CPU time per operation", part, axis, points), figure


def draw_layers(ceilings: Path, directory: Path) -> Picture:
    """The cost per operation by layer, as `batchkv-bench ceilings` measured it."""
    rows = json.loads(ceilings.read_text(encoding="utf-8").strip().splitlines()[-1])
    costs = []
    for row in rows:
        cost = row["cpu_ns_per_op"]
        costs.append(bars.Bar(cost["median"], cost["low"], cost["high"], colour=FAINT if row["layer"].startswith("mover") else COLOURS[0]))
    figure = bars.chart([row["layer"] for row in rows], [bars.Panel("CPU time (ns per operation)", costs, "{:.3g}".format)])
    save(figure, directory / "layers")
    caption = (
        f"Each layer of the standard job alone, with the same bytes, from {ceilings.name}. Grey: "
        "merely moving the bytes. These are not costs of this report's runs."
    )
    return Picture("layers", "Cost per operation by layer", caption)


def _axes_of(data: Study, metric: str = "throughput") -> Iterator[tuple[str, list[Point], str]]:
    """The points of each part that have the metric, once for each axis that the part sweeps.

    An axis of words becomes lines over the other axes. It has figures of its own only if it is the only axis.
    """
    for name, part in data.grids:
        points = [point for point in part if metric in point.metrics]
        axes = study.swept(points)
        numeric = [axis for axis, values in axes.items() if all(map(study.is_number, values))]
        for axis in numeric or axes:
            yield name, points, axis


def _marks(points: list[Point]) -> str:
    is_repeated = any(metric.n > 1 for point in points for metric in point.metrics.values())
    return "A mark is a median, and a small dot is a run." if is_repeated else "One run for each point."


def _named(kind: str, what: str, part: str, axis: str, points: list[Point]) -> Picture:
    caption = _marks(points)
    title = titled(f"{what} over {study.axis_name(axis).replace('+', ' and ')}", part)
    return Picture(file_name(f"{kind}-{axis}", part), title, caption, points)


def titled(title: str, part: str) -> str:
    """A title that names its part of the study, unless it already does."""
    return title if part.lower() in title.lower() else f"{title} · {part}"


def file_name(name: str, part: str) -> str:
    words = "".join(letter if letter.isalnum() else "-" for letter in part.lower())
    return name if words in name else f"{name}-{words}"
