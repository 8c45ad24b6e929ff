"""The tables of a study's page."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from plots import findings, page, record, study, study_figures, workload
from plots.page import Cell, Column, Table
from plots.run_page import network
from plots.study import PROJECTED, VERDICTS, Interval, Point, Run, Study
from plots.units import PREFIXES, many, ms_text, ops_text

THROUGHPUT_COLUMN = Column("throughput", "ops/s", "number")
IN_FLIGHT_COLUMN = Column("in flight", "ops", "number")
HOTTEST_COLUMN = Column("hottest", "% of ops", "number")
# Metric, column, and the format of a value.
METRICS: tuple[tuple[str, Column, Callable[[float], str]], ...] = (
    ("throughput", THROUGHPUT_COLUMN, ops_text),
    (PROJECTED, Column("projected", "ops/s", "number"), ops_text),
    ("in_progress_mean", IN_FLIGHT_COLUMN, lambda ops: f"{ops:,.0f}"),
    ("latency_mean_us", Column("mean", "ms", "number"), lambda us: ms_text(us / 1e3)),
    ("latency_p50_us", Column("p50", "ms", "number"), lambda us: ms_text(us / 1e3)),
    ("latency_p95_us", Column("p95", "ms", "number"), lambda us: ms_text(us / 1e3)),
    ("latency_p99_us", Column("p99", "ms", "number"), lambda us: ms_text(us / 1e3)),
    ("latency_p999_us", Column("p99.9", "ms", "number"), lambda us: ms_text(us / 1e3)),
    ("hit_rate", Column("hits", "% of gets", "number"), lambda rate: f"{rate * 100:.4g}"),
    ("failure_rate", Column("failed", "%", "number"), lambda rate: f"{rate * 100:.3g}"),
    ("hottest_server_share", HOTTEST_COLUMN, lambda s: f"{s * 100:.1f}"),
    ("cpu_ns_per_op", Column("CPU", "ns/op", "number"), lambda ns: f"{ns:,.0f}"),
    ("longest_pause_secs", Column("longest pause", "s", "number"), lambda secs: f"{secs:.3g}"),
    ("recovery_secs", Column("recovery to 95 %", "s", "number"), lambda secs: f"{secs:.3g}"),
    ("failed_ops", Column("failed", "ops", "number"), lambda ops: f"{ops:,.0f}"),
    ("unknown_ops", Column("unknown", "ops", "number"), lambda ops: f"{ops:,.0f}"),
    ("lost_writes", Column("lost", "writes", "number"), lambda ops: f"{ops:,.0f}"),
    ("wrong_values", Column("wrong", "values", "number"), lambda ops: f"{ops:,.0f}"),
)
# Metrics that only faults affect, which have their own table.
OF_FAULTS = (
    "longest_pause_secs", "recovery_secs", "failed_ops", "unknown_ops", "lost_writes", "wrong_values",
)  # fmt: skip
# A longer text of a printed table may take several lines.
UNBROKEN_CHARACTERS_MAX = 28


def interval_text(interval: Interval, write: Callable[[float], str]) -> str:
    if interval.low is None or interval.high is None:
        return many(interval.n, "run")
    return f"{write(interval.low)} to {write(interval.high)}"


def tables(data: Study) -> tuple[list[Table], list[Table]]:
    """The tables that the page shows, and those that it folds away. A study that prints tables shows only these."""
    scaling = [(name, findings.scaling(points)) for name, points in data.parts]
    # Each step to the record is a grid of one point.
    grids = [("", data.points)] if data.kind == record.KIND else data.grids
    results = [
        *(_faults_table(name, points) for name, points in grids),
        *(_scaling_table(name, rows) for name, rows in scaling if rows),
        *(_points_table(name, points) for name, points in grids),
        _latency_table(data.measured),
    ]
    details = [_use_table(data), _runs_table(data)]
    if data.tables:
        return page.filled([_narrowed(printed_table(table)) for table in data.tables]), page.filled(results + details)
    return page.filled(results), page.filled(details)


def _narrowed(table: Table) -> Table:
    """Without each split's column of operations in flight: no page is wide enough, and the tables of points have them."""
    return page.with_columns(table, [not column.name.endswith(" in flight") for column in table.columns])


def printed_table(table: dict[str, Any], key: str = "") -> Table:
    """A table that the study printed. A cell that begins with a number is sorted by it."""

    def cell(text: str) -> Cell:
        if text == "–":
            return page.number(text, None)
        number = re.fullmatch(r"(\d[\d,]*(?:\.\d+)?(?:e-?\d+)?)(?: ([kMG]))?(?: \(.*\))?", text)
        if not number:
            return Cell(text, text, "word" if len(text) <= UNBROKEN_CHARACTERS_MAX else "prose")
        return page.number(text, float(number[1].replace(",", "")) * PREFIXES.get(number[2], 1))

    rows = [list(map(cell, row)) for row in table["rows"]]
    kinds = ["number" if all(each.kind == "number" for each in column) else "text" for column in zip(*rows)]
    # A column of words and numbers is aligned as words.
    rows = [[replace(each, kind="word") if (each.kind, kind) == ("number", "text") else each for each, kind in zip(row, kinds)] for row in rows]
    columns = [Column(name, "", kind) for name, kind in zip(table["columns"], kinds)]
    return Table(key or study_figures.file_name("table", table["title"]), table["title"], table["note"], columns, rows)


def _key(title: str, part: str) -> str:
    return study_figures.file_name(title.lower(), part)


def _titled(title: str, part: str) -> str:
    return study_figures.titled(title, part)


def _axis_cells(axes: list[str], values: dict[str, Any]) -> list[Cell]:
    return [
        page.number(study.value_text(value), value)
        if study.is_number(value)
        else Cell(study.value_text(value), str(value), "word")
        for value in (values.get(axis, "–") for axis in axes)
    ]


def _axis_columns(axes: list[str], points: list[Point]) -> list[Column]:
    def kind(axis: str) -> str:
        found = [point.settings[axis] for point in points if axis in point.settings]
        return "number" if all(map(study.is_number, found)) else "text"

    return [Column(study.axis_name(axis), "", kind(axis)) for axis in axes]


def _axes(points: list[Point]) -> list[str]:
    return list(dict.fromkeys(axis for point in points for axis in point.settings))


def _faults_table(part: str, points: list[Point]) -> Table:
    """The cost of servers' faults for the clients; without rows if there were no faults."""
    points = [point for point in points if "event" in point.values]
    axes = [axis for axis in _axes(points) if axis == "event" or axis in study.swept(points)]
    known = [metric for metric in METRICS if metric[0] in (*OF_FAULTS, "in_progress_mean")]

    def row(point: Point) -> list[Cell]:
        medians = [(point.median(name), write) for name, _, write in known]
        figures = [page.number("" if found is None else write(found), found) for found, write in medians]
        return [*_axis_cells(axes, point.values), *figures, _worst(point)]

    return Table(
        key=_key("Faults", part),
        title="Faults",
        note="Medians of all runs, INVALID ones too. Longest pause: of an operation, from its sending until it was "
        "answered. Recovery: to 95 % of the throughput before the event. Failed: refused permanently. Unknown: abandoned with "
        "an unknown outcome. Lost: acknowledged writes that the final read-back did not find.",
        columns=[*_axis_columns(axes, points), *(column for _, column, _ in known), Column("runs")],
        rows=[row(point) for point in points],
    )


def _points_table(part: str, points: list[Point]) -> Table:
    axes = _axes(points)
    known = [m for m in METRICS if any(m[0] in point.metrics for point in points)]
    if any("event" in point.values for point in points):
        known = [metric for metric in known if metric[0] not in OF_FAULTS]
    if all(point.median("hottest_server_share") == 1 for point in points):  # a single server
        known = [m for m in known if m[0] != "hottest_server_share"]

    def row(point: Point) -> list[Cell]:
        cells = _axis_cells(axes, point.settings)
        for metric, _, write in known:
            interval = point.metrics.get(metric)
            detail = interval_text(interval, write) if interval and metric == "throughput" else ""
            text = write(interval.median) if interval else ""
            cells.append(page.number(text, point.median(metric), detail))
        return [*cells, _worst(point), page.command(point.command)]

    return Table(
        key=_key("Points", part),
        title=_titled("Points", part),
        note="Medians of the runs that count; under the throughput its lowest and highest run. Sorted "
        "by runs, the worst verdict comes last.",
        columns=[
            *_axis_columns(axes, points),
            *(column for _, column, _ in known),
            Column("runs"),
            Column("command"),
        ],
        rows=[row(point) for point in points],
    )


def _latency_table(points: list[Point]) -> Table:
    """The total beside the service time, and each kind of operation; without rows in results of older programs."""
    parts = {"latency": "total"} | {name: name for name in ("service", "server", *workload.KINDS)}
    names = {f"{part}_{each}_us": f"{name} {each}" for part, name in parts.items() for each in ("p50", "p99")}

    def row(point: Point) -> list[Cell]:
        figures = [page.number(ms_text((micros or 0) / 1e3), micros) for micros in map(point.median, names)]
        return [Cell(point.name, point.name), *figures, Cell(point.doubted, point.doubted)]

    return Table(
        key="latency",
        title="Latency",
        note="Medians. Service is the time on the wire and in the server; the rest of the total passes in the client. "
        "Each kind of operation has its total.",
        columns=[Column("point"), *(Column(name, "ms", "number") for name in names.values()), Column("in doubt")],
        rows=[row(point) for point in points if "service_p50_us" in point.metrics],
    )


def _worst(point: Point) -> Cell:
    seen = [verdict for verdict in VERDICTS if point.runs[verdict]]
    text = ", ".join(f"{point.runs[verdict]} {verdict}" for verdict in seen)
    return Cell(text or "none yet", VERDICTS.index(seen[-1]) if seen else "", "word")


def _scaling_table(part: str, rows: list[findings.Scaled]) -> Table:
    points = [row.point for row in rows]
    axes = _axes(points)
    return Table(
        key=_key("Scaling", part),
        title="Scaling",
        note="Ideal: each server is as fast as with the fewest servers and otherwise equal settings. Ceiling: "
        "the throughput limit if the hottest server runs at that rate.",
        columns=[
            *_axis_columns(axes, points),
            THROUGHPUT_COLUMN,
            IN_FLIGHT_COLUMN,
            Column("speedup", "", "number"),
            Column("ideal", "ops/s", "number"),
            Column("of ideal", "%", "number"),
            HOTTEST_COLUMN,
            Column("ceiling", "ops/s", "number"),
        ],
        rows=[_scaled_cells(axes, row) for row in rows],
    )


def _scaled_cells(axes: list[str], row: findings.Scaled) -> list[Cell]:
    throughput = row.point.metrics["throughput"]
    share, reached = row.point.median("hottest_server_share"), throughput.median / row.ideal
    return [
        *_axis_cells(axes, row.point.settings),
        page.number(
            ops_text(throughput.median), throughput.median, interval_text(throughput, ops_text)
        ),
        _in_flight_cell(row.point.median("in_progress_mean")),
        page.number(f"{row.speedup:.2f}", row.speedup),
        page.number(ops_text(row.ideal), row.ideal),
        page.number(f"{reached * 100:.0f}", reached),
        page.number(f"{(share or 0) * 100:.1f}", share),
        page.number(ops_text(row.ceiling or 0), row.ceiling),
    ]


def _in_flight_cell(operations: float | None) -> Cell:
    return page.number(f"{operations or 0:,.0f}", operations)


def _point_cell(values: dict[str, object]) -> Cell:
    text = study.label(values) or "default flags"
    return Cell(text, text)


def _use_table(data: Study) -> Table:
    """The network and processor use of each point's typical run."""
    rows = []
    for point in data.measured:
        run = data.typical_run(point)
        if run and (use := network(run.summary)):
            cpu = point.median("cpu_ns_per_op")
            busy = cpu * point.known("throughput") / 1e9 if cpu else None
            rows.append(
                [
                    Cell(point.name, point.name),
                    page.number(ops_text(run.summary["ops_per_sec"]), run.summary["ops_per_sec"]),
                    _in_flight_cell(run.summary.get("in_progress_mean")),
                    page.number(f"{use.sent * 8 / 1e9:.3g}", use.sent),
                    page.number(f"{use.received * 8 / 1e9:.3g}", use.received),
                    page.number(f"{use.bytes_per_op:.1f}", use.bytes_per_op),
                    page.number(f"{busy or 0:.2f}", busy),
                ]
            )
    return Table(
        key="utilisation",
        title="Utilisation",
        note="Of each point's median run. Network as the clients' connections saw "
        "it, framing included; busy cores are CPU time per operation times throughput.",
        columns=[
            Column("point"),
            THROUGHPUT_COLUMN,
            IN_FLIGHT_COLUMN,
            Column("to servers", "Gbit/s", "number"),
            Column("from servers", "Gbit/s", "number"),
            Column("network", "bytes/op", "number"),
            Column("busy cores", "", "number"),
        ],
        rows=rows,
    )


def _reasons_cell(run: Run) -> Cell:
    """The rules' names, whose sentences stand above the table; for a failure, its own text."""
    text = ", ".join(sorted(run.findings)) if run.counts else fault_text(run)
    return Cell(text, text)


def _runs_table(data: Study) -> Table:
    def row(run: Run) -> list[Cell]:
        ops = run.summary.get("ops_per_sec")
        return [
            page.number(str(run.order), run.order),
            _point_cell(run.values),
            page.number(str(run.repetition + 1), run.repetition),
            page.verdict(run.verdict),
            page.number(ops_text(ops or 0), ops),
            _in_flight_cell(run.summary.get("in_progress_mean")),
            _reasons_cell(run),
            page.number(f"{run.elapsed_secs:.1f}", run.elapsed_secs),
            Cell(run.started_at[5:19].replace("T", " "), run.started_at, "word"),
            Cell(run.files and "open", run.files, "link" if run.files else "text"),
            page.command(run.command),
        ]

    return Table(
        key="runs",
        title="Runs",
        note="Every run in the order it was made. INVALID and FAILED ones are in no curve.",
        columns=[
            Column("order", "", "number"),
            Column("point"),
            Column("run", "of its point", "number"),
            Column("verdict"),
            THROUGHPUT_COLUMN,
            IN_FLIGHT_COLUMN,
            Column("reasons"),
            Column("took", "s", "number"),
            Column("started", "UTC"),
            Column("files"),
            Column("command"),
        ],
        rows=[row(run) for run in data.runs],
    )


def fault_text(run: Run) -> str:
    """The failure, or else the most serious reasons, which come first."""
    return run.failure or " ".join(run.reasons[:2]) or "no reason was given"
