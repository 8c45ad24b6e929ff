"""Pure: the tables of the studies `record` and `course`. They are printed, and study.json passes them to the report."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from bench.launcher.study.axes import Point
from bench.launcher.study.metrics import METRICS, RECORD_OPS_PER_SEC, Summary
from bench.launcher.study.outcome import COUNTED, VERDICTS
from bench.launcher.study.plan import Definition
from bench.launcher.study.progress import describe
from bench.launcher.study.study_dir import Row
from bench.launcher.study.tables import THROUGHPUT, median_of
from plots import deployment, record_steps
from plots.units import hit_rate_text, ms_text, ops_text

UNKNOWN = "–"
# The grids of `course`.
SPLITS, BATCH_SIZE, TASKS = "servers and clients", "batch size", "tasks"


@dataclass(frozen=True)
class Table:
    """Rows of texts by column. An empty text is unknown, and a column without a known text is left out."""

    title: str
    note: str
    rows: list[dict[str, str]]

    @property
    def cells(self) -> list[list[str]]:
        """The columns' names, then the rows."""
        names = dict.fromkeys(name for row in self.rows for name in row)
        columns = [name for name in names if any(row.get(name) for row in self.rows)]
        return [columns, *([row.get(name) or UNKNOWN for name in columns] for row in self.rows)]

    def lines(self) -> Iterator[str]:
        cells = self.cells
        widths = [max(map(len, column)) for column in zip(*cells)]
        yield from ("", self.title)
        for first, *rest in cells:
            yield "  ".join((first.ljust(widths[0]), *(text.rjust(width) for text, width in zip(rest, widths[1:]))))
        yield self.note

    def to_json(self) -> dict[str, object]:
        columns, *rows = self.cells
        return {"title": self.title, "note": self.note, "columns": columns, "rows": rows}


Tables = Callable[[Definition, list[Row]], list[Table]]


@dataclass(frozen=True)
class Result:
    """The runs of one point."""

    part: str
    point: Point
    verdicts: Counter[str]
    runs: list[Summary]  # those that count

    def text(self, metric: str, write: Callable[[float], str]) -> str:
        """The median; empty if no run has the figure."""
        is_known = any(METRICS[metric].of(run) is not None for run in self.runs)
        return write(median_of(METRICS[metric], self.runs)) if is_known else ""

    @property
    def median_run(self) -> Summary:
        """Empty if no run counts."""
        return sorted(self.runs, key=lambda run: run["ops_per_sec"])[len(self.runs) // 2] if self.runs else {}

    @property
    def projected(self) -> str:
        return "" if deployment.lacks_projection(self.runs) else self.text("scaled_throughput", ops_text)

    @property
    def record_ratio(self) -> str:
        return "" if deployment.lacks_projection(self.runs) else self.text("record_ratio", "{:.2f}".format)

    @property
    def rates(self) -> dict[str, str]:
        hits = self.text("hit_rate", lambda share: hit_rate_text(share) if share < 1 else "")
        return {"ops/s": self.text("throughput", "{:,.0f}".format), "projected ops/s": self.projected, "hit rate": hits}

    @property
    def latencies(self) -> dict[str, str]:
        return {f"{name} ms": self.text(f"latency_{name}_us", lambda micros: ms_text(micros / 1e3)) for name in ("p50", "p99")}

    @property
    def checks(self) -> dict[str, str]:
        verdicts = ", ".join(f"{self.verdicts[verdict]} {verdict}" for verdict in VERDICTS if self.verdicts[verdict])
        load = {"in flight": self.text("in_progress_mean", "{:,.0f}".format), "hottest / mean": self.text("hottest_server_load", "{:.2f}".format)}
        return load | {"runs": verdicts or "none yet"}


def _results(definition: Definition, rows: list[Row]) -> Iterator[Result]:
    for part, point in definition.points:
        own = [row for row in rows if (row["part"], row["point"]) == (part, point)]
        runs = [row["summary"] for row in own if row["verdict"] in COUNTED]
        yield Result(part, point, Counter(row["verdict"] for row in own), runs)


def _without(point: Point, *axes: str) -> str:
    return describe({name: value for name, value in point.items() if name not in axes})


def record(definition: Definition, rows: list[Row]) -> list[Table]:
    """Each step's rate and its ratio to the record."""
    steps = [
        {
            "step": record_steps.label(result.part, result.median_run),
            "with": _without(result.point, "placement", "colocate", "dedup-answers"),
            "servers+clients": deployment.split(result.median_run),
            **result.rates,
            "of the record": result.record_ratio,
            **result.checks,
        }
        for result in _results(definition, rows)
    ]
    note = (
        f"Medians. The record is {RECORD_OPS_PER_SEC / 1e6:g} M ops/s, published for 4+4 on eight m510. "
        "A ratio needs the record's workload on eight nodes, and on the testbed a projection."
    )
    return [Table("Steps to the course record", note, steps)]


def course(definition: Definition, rows: list[Row]) -> list[Table]:
    """The peak with its nodes, the splits, and the two sweeps."""
    results = list(_results(definition, rows))
    splits = [
        {"servers+clients": str(each.point["split"]), "with": _without(each.point, "split")} | each.rates | each.latencies | each.checks
        for each in results
        if each.part == SPLITS
    ]
    tables = [
        *_peak([result for result in results if result.runs]),
        Table("Throughput by servers and clients", "Medians. Hottest / mean compares the servers' operations.", splits),
        *(_sweep(part, [result for result in results if result.part == part]) for part in (BATCH_SIZE, TASKS)),
    ]
    return [table for table in tables if table.rows]


def _peak(results: list[Result]) -> list[Table]:
    if not results:
        return []
    top = max(results, key=lambda result: median_of(THROUGHPUT, result.runs))
    run = top.median_run
    peak = {"point": describe(top.point)} | top.rates | top.latencies | top.checks | {"limited by": deployment.bottleneck(run)}
    nodes = [_node(node) for node in deployment.nodes(run)]
    return [
        Table("Peak throughput", "The point with the highest median.", [peak]),
        Table("Nodes at the peak", f"Of the peak's median run. {deployment.nodes_note(run)}", nodes),
    ]


def _node(node: deployment.NodeUse) -> dict[str, str]:
    received, sent = node.received_bits_per_sec / 1e9, node.sent_bits_per_sec / 1e9
    return {
        "node": node.name,
        "role": node.roles,
        "machine CPU %": "" if node.busy_cores is None else f"{100 * node.busy_cores / node.cores:.0f}",
        "machine MiB": "" if node.memory_used_bytes is None else f"{node.memory_used_bytes / 2**20:,.0f}",
        "program CPU % of a core": f"{100 * node.process_cores:.1f}",
        "program MiB": f"{node.process_memory_bytes / 2**20:,.0f}",
        "Gbit/s in": f"{received:.3g}",
        "Gbit/s out": f"{sent:.3g}",
        "link %": f"{100 * node.link_use:.0f}" if node.link_use else "",
    }


def _sweep(part: str, results: list[Result]) -> Table:
    """A row for each value of the sweep, and a column for each split."""
    rows: dict[str, dict[str, str]] = {}
    note = "Median ops/s of each split into servers+clients."
    for result in results:
        name = _without(result.point, "split")
        measured = result.rates["ops/s"]
        rows.setdefault(name, {"point": name})[str(result.point["split"])] = f"{measured} ({result.projected})" if result.projected else measured
        rows[name][f"{result.point['split']} in flight"] = result.text("in_progress_mean", "{:,.0f}".format)
    if any(result.projected for result in results):
        note += " A projected rate follows in brackets."
    return Table(f"Throughput by {part}", note, list(rows.values()))
