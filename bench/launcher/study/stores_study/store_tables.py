"""Pure: the tables and sentences of `stores`, from the runs' own summaries."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from statistics import median

from bench.launcher.other_stores.known_stores import Store
from plots import caveats, deployment, outages, workload
from plots.summary import Finding, Summary

VERDICTS = ("VALID", "QUALIFIED", "INVALID")
# Measured operations in flight that differ by more than this factor are no equal load.
IN_FLIGHT_RATIO_MAX = 1.5


@dataclass(frozen=True)
class Run:
    """One measurement of a store."""

    summary: Summary
    threads: int | None  # of each member
    server_command: str
    client_command: str
    store_cores: float | None  # CPU time per second, of all members together
    directory: str = ""  # within the study's

    @property
    def ops_per_sec(self) -> float:
        return float(self.summary["ops_per_sec"])

    @property
    def settings(self) -> dict[str, str]:
        return dict(self.summary["per_server"][0]["settings"])

    @property
    def version(self) -> str:
        if "store" in self.summary and self.settings.get("store", "unknown version").endswith("unknown version"):
            return workload.store(self.summary)
        if "operations" in self.settings:
            return self.settings.get("store", "not told")
        return self.settings.get("store") or f"batchkv {self.settings.get('commit', 'of an unknown commit')}"

    @property
    def form(self) -> str:
        flags = self.summary["flags"]
        counts = {"store thread": self.threads, "task": flags["tasks"], "connection": flags["connections"]}
        counted = [
            f"{count} {noun}{'s' * (str(count) != '1')}" for noun, count in counts.items() if str(count).isdigit()
        ]
        commands = self.settings.get("operations", "single commands" if "store" in self.settings else "native batches")
        return ", ".join([commands, *counted])

    def latency_ms(self, name: str) -> float:
        return float(self.summary["latency_us"][name]) / 1e3

    def service_ms(self, name: str) -> float | None:
        parts = self.summary.get("latency_parts_us")
        return parts["service"][name] / 1e3 if parts else None

    def outage_secs(self) -> float | None:
        """The longest of its events."""
        lengths = [event.get("outage_secs") for event in self.summary.get("events", ())]
        return max((secs for secs in lengths if secs is not None), default=None)

    def longest_wait_secs(self) -> float:
        """An operation that the client has abandoned has no latency, so the outage counts too."""
        return max(self.latency_ms("max") / 1e3, self.outage_secs() or 0)

    def store_micros(self) -> float | None:
        return None if self.store_cores is None else 1e6 * self.store_cores / self.ops_per_sec

    def client_micros(self) -> float | None:
        nanos = next((node["cpu_ns_per_op"] for node in self.summary["nodes"] if node["role"] == "client"), None)
        return None if nanos is None else nanos / 1e3


@dataclass
class Row:
    """The runs of a store in its best form, the trials that chose the form, and the errors of runs that failed."""

    name: str  # without the login of a URL
    store: Store
    runs: list[Run] = field(default_factory=list)
    trials: list[Run] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)
    has_wrong_answers: bool = False  # in any run, also in a trial of another form
    is_refused: bool = False  # whether it does not take the flags of its first run, so that it gets no other

    @property
    def group(self) -> str:
        return "single" if self.store.members == 1 else "replicated"

    @property
    def rates(self) -> list[float]:
        return [run.ops_per_sec for run in self.runs]

    @property
    def pauses_secs(self) -> list[float]:
        return [run.longest_wait_secs() for run in self.runs]

    @property
    def in_flight(self) -> float:
        return median(float(run.summary["in_progress_mean"]) for run in self.runs)

    @property
    def verdict(self) -> str:
        if self.has_wrong_answers:
            return "INVALID"
        return max((run.summary["verdict"] for run in self.runs), key=VERDICTS.index)

    @property
    def limit(self) -> str:
        return deployment.common_limit([run.summary for run in self.runs])

    def median_text(self, read: Callable[[Run], float | None]) -> str:
        """The median with three digits, or more before the point."""
        known = [value for run in self.runs if (value := read(run)) is not None]
        if not known:
            return "not measured"
        return f"{median(known):,.0f}" if median(known) >= 100 else f"{median(known):.3g}"


def best_first(rows: list[Row], has_events: bool) -> list[Row]:
    """By falling throughput, or with events by rising wait."""
    return sorted(rows, key=lambda row: median(row.pauses_secs) if has_events else -median(row.rates))


def chart_data(groups: list[list[Row]], has_events: bool) -> dict[str, object]:
    """The keys of stores.json that the charts are drawn from."""
    rows = [row for group in groups for row in best_first(group, has_events)]

    def span(row: Row, values: list[float]) -> tuple[str, float, float, float]:
        return row.name, median(values), min(values), max(values)

    return {
        "unit": "longest wait, s" if has_events else "ops/s",
        "bars": [span(row, row.pauses_secs if has_events else row.rates) for row in rows],
        "latency_ms": {name: [span(row, [run.latency_ms(name) for run in row.runs]) for row in rows] for name in ("p50", "p99")},
        "for_disks": [row.name for row in rows if row.store.is_for_disks],
        "caveats": {group[0].group: caveats.caption([run.summary for row in group for run in row.runs]) for group in groups},
    }


def speed_of(row: Row, first: Row) -> dict[str, str]:
    return {
        "ops/s": f"{median(row.rates):,.0f}",
        "lowest, highest": f"{min(row.rates):,.0f}, {max(row.rates):,.0f}",
        f"of {first.name}": f"{median(row.rates) / median(first.rates):.3f}",
        "p50, ms": row.median_text(lambda run: run.latency_ms("p50")),
        "p99, ms": row.median_text(lambda run: run.latency_ms("p99")),
        "service p50, ms": row.median_text(lambda run: run.service_ms("p50")),
        "service p99, ms": row.median_text(lambda run: run.service_ms("p99")),
        "store CPU, µs/op": row.median_text(Run.store_micros),
        "client CPU, µs/op": row.median_text(Run.client_micros),
        "limited by": row.limit,
    }


def faults_of(row: Row) -> dict[str, str]:
    def total(read: Callable[[Summary], int]) -> str:
        return f"{sum(read(run.summary) for run in row.runs):,}"

    return {
        "acknowledged writes": total(lambda run: run["audit"]["acknowledged"]),
        "lost": total(lambda run: run["audit"]["lost"]),
        "outcome unknown": total(lambda run: run["unknown_ops"]),
        "refused": total(lambda run: run["errors"]),
        "longest wait, s": f"{median(row.pauses_secs):.2f}",
        "at most": f"{max(row.pauses_secs):.2f}",
        "outage, s": row.median_text(Run.outage_secs),
        "client leaves a silent member": outages.limit_text(row.runs[0].summary),
    }


def table_row(row: Row, first: Row, has_events: bool) -> dict[str, str]:
    """All columns of a store; `first` is the first store of its group."""
    run, store = row.runs[0], row.store
    return {
        "store": row.name,
        "version": run.version,
        **(faults_of(row) if has_events else speed_of(row, first)),
        "in flight": f"{row.in_flight:,.0f}",
        "runs": f"{len(row.runs)} run{'s' * (len(row.runs) != 1)}",
        "verdict": row.verdict,
        "form": run.form,
        "unequal": store.unequal,
        "flags": run.server_command,
        "client": run.client_command,
        "reason": store.why,
    }


def trial_rows(row: Row) -> list[dict[str, str]]:
    return [
        {"store": row.name, "form": run.form, "ops/s": f"{run.ops_per_sec:,.0f}", "p99, ms": f"{run.latency_ms('p99'):,.2f}"}
        for run in row.trials
    ]


def reasons(rows: list[Row]) -> list[tuple[str, str]]:
    """The failures, and one finding of each rule with the stores that have it."""
    found: dict[str, dict[str, tuple[str, Finding]]] = {}
    for row in rows:
        for run in row.runs:
            for finding in run.summary["findings"]:
                found.setdefault(finding["rule"], {}).setdefault(row.name, (run.summary["verdict"], finding))
    listed = [("FAILED", f"{row.name}: {failure}") for row in rows for failure in dict.fromkeys(row.failures)]
    for rule, stores in found.items():
        name, (verdict, finding) = min(stores.items(), key=lambda item: VERDICTS.index(item[1][0]))
        text = f"{rule}, for {', '.join(stores)}. In a run of {name}: {finding['reason']}"
        listed.append((caveats.kind(finding, verdict), text))
    return listed


def failure_notice(row: Row) -> str:
    """For a row with failures."""
    first = row.failures[0].partition("\n")[0].rstrip(":")
    if row.has_wrong_answers:
        return f"{row.name} gave wrong answers: {first}"
    return f"{row.name} {'failed in some runs or trials' if row.runs else 'has no result'}: {first}"


def unequal_load(group: list[Row]) -> str | None:
    """A warning if the stores of a closed loop did not have about the same number of operations in flight."""
    least, most = (pick(group, key=lambda row: row.in_flight) for pick in (min, max))
    if group[0].runs[0].summary["offered"] or most.in_flight <= IN_FLIGHT_RATIO_MAX * least.in_flight:
        return None
    return (
        f"The load was not equal: {most.name} had {most.in_flight:,.0f} operations in flight on average, "
        f"and {least.name} had {least.in_flight:,.0f}."
    )


def client_notices(rows: list[Row]) -> list[str]:
    return [f"{notice}." for row in rows if (notice := deployment.client_notice(row.name, [run.summary for run in row.runs]))]


def speed_sentences(group: list[Row]) -> list[str]:
    """Compares each row of batchkv with the fastest other store of the group."""
    ours = [row for row in group if row.store.is_batchkv]
    others = [row for row in group if row not in ours]
    if not ours or not others or group[0].runs[0].summary["offered"]:
        return [_figures_sentence(row) for row in group]
    rival = max(others, key=lambda row: median(row.rates))
    said = f"The fastest other {rival.group} store is {rival.name} ({rival.runs[0].version}; {rival.runs[0].form})."
    return [" ".join([said, *(_ratio_sentence(row, rival) for row in ours)])]


def _figures_sentence(row: Row) -> str:
    return f"{row.name} served {median(row.rates):,.0f} ops/s with a p99 of {row.median_text(lambda run: run.latency_ms('p99'))} ms."


def _ratio_sentence(row: Row, rival: Row) -> str:
    ratio = median(row.rates) / median(rival.rates)
    said = f"{row.name} is {ratio:.2f} times as fast" if ratio >= 1 else f"{row.name} is slower, at {ratio:.2f} of that rate"
    if min(len(row.runs), len(rival.runs)) < 2:
        return f"{said}, by a single run."
    overlaps = min(row.rates) <= max(rival.rates) and min(rival.rates) <= max(row.rates)
    return f"{said}, but their runs overlap, so the difference may be noise." if overlaps else f"{said}."


def fault_sentence(row: Row) -> str:
    figures = faults_of(row)
    return (
        f"{row.name} lost {figures['lost']} of {figures['acknowledged writes']} acknowledged writes, "
        f"and an operation waited up to {figures['at most']} s."
    )
