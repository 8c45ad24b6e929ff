"""Pure: the tables of the studies `record` and `course`. They are printed, and study.json passes them to the report.

A study without tables of its own prints `points`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from bench.launcher.study.analysis.metrics import METRICS, RECORD_OPS_PER_SEC
from bench.launcher.study.analysis.table import UNKNOWN, Table
from bench.launcher.study.engine.outcome import COUNTED, VERDICTS
from bench.launcher.study.grid_studies.axes import Point
from bench.launcher.study.grid_studies.plan import Definition
from bench.launcher.study.grid_studies.point_texts import describe
from bench.launcher.study.grid_studies.study_dir import Row
from bench.launcher.study.grid_studies.tables import THROUGHPUT, median_of
from plots import caveats, deployment, record_steps
from plots.summary import Summary
from plots.units import hit_rate_text, ms_text, ops_text

# The grids of `course`.
SPLITS, BATCH_SIZE, TASKS = "servers and clients", "batch size", "tasks"
STANDARD_JOB = "tasks and batch size"


Tables = Callable[[Definition, list[Row]], list[Table]]


@dataclass(frozen=True)
class Result:
    """The runs of one point."""

    part: str
    point: Point
    verdicts: Counter[str]
    runs: list[Summary]  # those that count

    def text(self, metric: str, form: str, unit: float = 1) -> str:
        """The median in this unit; empty if no run has the figure."""
        return self._median_text(metric, lambda value: format(value / unit, form))

    def _median_text(self, metric: str, write: Callable[[float], str]) -> str:
        is_known = any(METRICS[metric].of(run) is not None for run in self.runs)
        return write(median_of(METRICS[metric], self.runs)) if is_known else ""

    @property
    def median_run(self) -> Summary:
        """Empty if no run counts."""
        return sorted(self.runs, key=lambda run: run["ops_per_sec"])[len(self.runs) // 2] if self.runs else {}

    @property
    def projected(self) -> str:
        return "" if deployment.lacks_projection(self.runs) else self._median_text("scaled_throughput", ops_text)

    @property
    def record_ratio(self) -> str:
        return "" if deployment.lacks_projection(self.runs) else self.text("record_ratio", ".2f")

    @property
    def rates(self) -> dict[str, str]:
        scaled = UNKNOWN if deployment.lacks_projection(self.runs) else self.text("scaled_throughput", ".1f", 1e6)
        return {"ops/s": self.text("throughput", ",.0f"), "scaled M ops/s": scaled}

    @property
    def shown_rates(self) -> dict[str, str]:
        hits = self._median_text("hit_rate", lambda share: hit_rate_text(share) if share < 1 else "")
        return {"ops/s": self.rates["ops/s"], "projected ops/s": self.projected, "hit rate": hits}

    @property
    def latencies(self) -> dict[str, str]:
        return {f"{name} ms": self.text(f"latency_{name}_us", ",.2f", 1e3) for name in ("p50", "p99")}

    @property
    def shown_latencies(self) -> dict[str, str]:
        metrics = {"p50": "latency_p50_us", "p99": "latency_p99_us", "service p50": "service_p50_us", "service p99": "service_p99_us"}
        return {f"{name} ms": self._median_text(metric, lambda micros: ms_text(micros / 1e3)) for name, metric in metrics.items()}

    @property
    def checks(self) -> dict[str, str]:
        verdicts = ", ".join(f"{self.verdicts[verdict]} {verdict}" for verdict in VERDICTS if self.verdicts[verdict])
        load = {"in flight": self.text("in_progress_mean", ",.0f"), "hottest / mean": self.text("hottest_server_load", ".2f")}
        return load | {"runs": verdicts or "none yet"}


def _results(definition: Definition, rows: list[Row]) -> Iterator[Result]:
    for part, point in definition.points:
        own = [row for row in rows if (row["part"], row["point"]) == (part, point)]
        runs = [row["summary"] for row in own if row["verdict"] in COUNTED]
        yield Result(part, point, Counter(row["verdict"] for row in own), runs)


def _without(point: Point, *axes: str) -> str:
    return describe({name: value for name, value in point.items() if name not in axes})


def points(definition: Definition, rows: list[Row]) -> Table:
    shown = []
    for result in _results(definition, rows):
        checks = result.checks | {"hottest / mean": "", "in doubt": caveats.doubted(result.runs)}
        shown.append({"point": describe(result.point)} | result.shown_rates | result.shown_latencies | checks)
    return Table("Points", "Medians. Service is the time on the wire and in the server.", shown)


def record(definition: Definition, rows: list[Row]) -> list[Table]:
    """Each step's rate and its ratio to the record."""
    steps = []
    shown = []
    for result in _results(definition, rows):
        setting = {
            "with": _without(result.point, "placement", "colocate", "dedup-answers"),
            "servers+clients": deployment.split(result.median_run),
        }
        label = record_steps.label(result.part, result.median_run)
        steps.append({"step": result.part, **setting, **result.rates, "of the record": result.record_ratio, **result.checks})
        shown.append({"step": label, **setting, **result.shown_rates, "of the record": result.record_ratio, **result.checks})
    note = (
        f"Medians. The record is {RECORD_OPS_PER_SEC / 1e6:g} M ops/s, published for 4+4 on eight m510. "
        "A ratio needs the record's workload on eight nodes, and on the testbed a projection."
    )
    return [Table("Steps to the course record", note, steps, shown)]


def course(definition: Definition, rows: list[Row]) -> list[Table]:
    """The peak with its nodes, the splits, and the sweeps."""
    results = list(_results(definition, rows))
    tables = [
        *_peak([result for result in results if result.runs]),
        _splits([result for result in results if result.part == SPLITS]),
        *(_sweep(part, [result for result in results if result.part == part]) for part in (BATCH_SIZE, TASKS, STANDARD_JOB)),
    ]
    return [table for table in tables if table.rows]


def _splits(results: list[Result]) -> Table:
    rows = []
    shown = []
    for result in results:
        setting = {"servers+clients": str(result.point["split"]), "with": _without(result.point, "split")}
        rows.append(setting | result.rates | result.latencies | result.checks)
        shown.append(setting | result.shown_rates | result.shown_latencies | result.checks)
    has_server_loads = any(row["hottest / mean"] for row in rows)
    note = "Medians. Hottest / mean compares the servers' operations." if has_server_loads else "Medians."
    return Table("Throughput by servers and clients", note, rows, shown)


def _peak(results: list[Result]) -> list[Table]:
    if not results:
        return []
    top = max(results, key=lambda result: median_of(THROUGHPUT, result.runs))
    run = top.median_run
    point = {"point": describe(top.point)}
    peak = point | top.rates | top.latencies | top.checks
    shown_peak = point | top.shown_rates | top.shown_latencies | top.checks | {"limited by": deployment.bottleneck(run)}
    # No page is wide enough for these too. The table of splits has them.
    shown_peak |= {"service p50 ms": "", "hottest / mean": ""}
    nodes = [_node(node, run) for node in deployment.nodes(run)]
    shown_nodes = [node | {"scaled in": "", "scaled out": ""} for node in nodes]
    hardware = f" Hardware: {text}." if (text := deployment.hardware(run)) else ""
    return [
        Table("Peak throughput", "The point with the highest median.", [peak], [shown_peak]),
        Table("Nodes at the peak", f"Of the peak's median run. {deployment.nodes_note(run)}{hardware}", nodes, shown_nodes),
    ]


def _node(node: deployment.NodeUse, run: Summary) -> dict[str, str]:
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
        "scaled in": _projected_traffic(received, run),
        "scaled out": _projected_traffic(sent, run),
        "link %": f"{100 * node.link_use:.0f}" if node.link_use else "",
    }


def _projected_traffic(gigabits_per_sec: float, run: Summary) -> str:
    """Empty without a testbed. On a testbed the column stays, even without a projection."""
    scale = deployment.scale(run)
    if not scale:
        return ""
    return f"{gigabits_per_sec * scale:.2f}" if deployment.projected_rate(run) else UNKNOWN


def _sweep(part: str, results: list[Result]) -> Table:
    """A row for each value of the sweep, and a column for each split."""
    rows: dict[str, dict[str, str]] = {}
    note = "Median ops/s of each split into servers+clients."
    for result in results:
        name = _without(result.point, "split")
        measured, millions = result.rates.values()
        rows.setdefault(name, {"point": name})[str(result.point["split"])] = f"{measured} ({millions} M)" if result.projected else measured
        rows[name][f"{result.point['split']} in flight"] = result.text("in_progress_mean", ",.0f")
    if any(result.projected for result in results):
        note += " A projected rate follows in brackets."
    return Table(f"Throughput by {part}", note, list(rows.values()))
