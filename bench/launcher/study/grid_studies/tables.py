"""Pure: the tables that some named studies print at their end, from the rows of results.jsonl."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from math import isnan
from statistics import median

from bench.launcher.study.analysis.metrics import METRICS, Metric
from bench.launcher.study.engine.outcome import COUNTED
from bench.launcher.study.grid_studies.plan import Definition
from bench.launcher.study.grid_studies.point_texts import describe
from bench.launcher.study.grid_studies.study_dir import Row
from plots import deployment
from plots.summary import Summary
from plots.units import rate_text

Table = Callable[[Definition, list[Row]], Iterator[str]]
THROUGHPUT = METRICS["throughput"]
SERVER_MEMORY = Metric(lambda run: max(node["usage"]["process_memory_bytes"] for node in run["nodes"] if node["role"] == "server"))


def heading(rows: list[Row]) -> str:
    """The machine and the commit of the runs, and what a testbed emulates."""
    run = next((row["summary"] for row in rows if "host" in (row["summary"] or {})), None)
    if run is None:
        return "no results"
    machine = "{cpu_model}, {cores} cores, Linux {kernel}; commit {0}".format(run["commit"], **run["host"])
    notice = deployment.testbed_notice(*(row["summary"] for row in rows if row["verdict"] in COUNTED))
    return f"{machine}\n{notice}".rstrip()


def counted(definition: Definition, rows: list[Row]) -> Iterator[tuple[str, str, list[Summary]]]:
    """The grid, the description and the summaries of each point that has a run that counts, in the order of the grids."""
    for part, point in definition.points:
        runs = [row["summary"] for row in rows if (row["part"], row["point"]) == (part, point) and row["verdict"] in COUNTED]
        if runs:
            yield part, describe(point), runs


def median_of(metric: Metric, runs: list[Summary]) -> float:
    """NaN if no run has the figure."""
    return median([value for value in map(metric.of, runs) if value is not None] or [float("nan")])


def _in_flight(runs: list[Summary]) -> str:
    operations = median_of(METRICS["in_progress_mean"], runs)
    return "" if isnan(operations) else f"; {operations:,.0f} in flight"


def knobs(definition: Definition, rows: list[Row]) -> Iterator[str]:
    """Each point's throughput against that of the first point of its grid, and Little's law for each number of tasks."""
    bases: dict[str, tuple[str, float]] = {}
    for part, name, runs in counted(definition, rows):
        ops_per_sec = median_of(THROUGHPUT, runs)
        base, base_ops_per_sec = bases.setdefault(part, (name, ops_per_sec))
        yield f"{name:<48} {ops_per_sec:12.0f} ops/s  {ops_per_sec / base_ops_per_sec:.3f} of {base}{_in_flight(runs)}"
    for part, name, runs in counted(definition, rows):
        if part == "tasks":
            # With a window of 1, a task that never waits for the generator has one batch unanswered.
            in_progress = int(runs[0]["flags"]["tasks"]) * int(runs[0]["flags"]["batch-size"])
            latency_us = median_of(METRICS["latency_mean_us"], runs)
            ratio = latency_us / 1e6 * median_of(THROUGHPUT, runs) / in_progress
            yield f"{name:<48} {latency_us:12.0f} us mean latency, {ratio:.3f} of one batch per task / throughput (Little's law)"


def data_sizes(definition: Definition, rows: list[Row]) -> Iterator[str]:
    """Each point's throughput against that of the first point, and the server's memory against the size of the data."""
    points = list(counted(definition, rows))
    for _, name, runs in points:
        ops_per_sec, resident = median_of(THROUGHPUT, runs), median_of(SERVER_MEMORY, runs)
        data = data_bytes(int(runs[0]["workload"]["records"]), int(runs[0]["workload"]["value_bytes"]))
        yield (
            f"{name:<36} {ops_per_sec:12.0f} ops/s, {ops_per_sec / median_of(THROUGHPUT, points[0][2]):.3f} of the first; "
            f"{resident:.0f} bytes resident, {resident / data:.3f} of keys and values{_in_flight(runs)}"
        )


def data_bytes(records: int, value_bytes: int) -> int:
    """The size of all keys, which are the decimal numbers from 0, and of all values."""
    keys = records + sum(records - 10**digits for digits in range(1, len(str(records - 1))))
    return keys + records * value_bytes


def has_busy_loop(order: int) -> bool:
    """Whether a busy loop disturbs the run at this position in the study honest-runs."""
    return order % 2 == 1


def findings(_definition: Definition, rows: list[Row]) -> Iterator[str]:
    """Each run's verdict and findings, except the finding that all runs on one machine have."""
    for row in rows:
        yield f"{'busy' if has_busy_loop(row['order']) else 'quiet'}, {describe(row['point'])}: {row['verdict']}{_in_flight([row['summary']])}"
        found = (row["summary"] or {}).get("findings", ())
        yield from (f"    {each['rule']}: {each['reason']}" for each in found if each["rule"] != "shared-machine")
    yield f"{sum(row['verdict'] not in COUNTED for row in rows)} of {len(rows)} honest runs are INVALID"


def losses(_definition: Definition, rows: list[Row]) -> Iterator[str]:
    """Each run's longest pause and losses. INVALID runs are included, because a loss makes a run INVALID."""
    for row in _audited(rows):
        run = row["summary"]
        figures = f"{rate_text(run['ops_per_sec'], 2)}, longest pause {_pause(run):.2f} s"
        yield f"{describe(row['point'])}: {figures}; {_lost([run])}{_in_flight([run])}"


def kills(definition: Definition, rows: list[Row]) -> Iterator[str]:
    yield from losses(definition, rows)
    if runs := [row["summary"] for row in _audited(rows)]:
        pauses = list(map(_pause, runs))
        yield f"{len(runs)} kills: median {median(pauses):.2f} s, longest {max(pauses):.2f} s; {_lost(runs)}"


def is_lossless(row: Row) -> bool:
    """Whether every operation of a run succeeded, and the client read back every acknowledged write."""
    return all(METRICS[name].of(row["summary"]) == 0 for name in ("failed_ops", "unknown_ops", "lost_writes"))


def _audited(rows: list[Row]) -> list[Row]:
    return [row for row in rows if METRICS["lost_writes"].of(row["summary"]) is not None]


def _pause(run: Summary) -> float:
    return float(run["cluster"]["retries"]["longest_pause_secs"])


def _lost(runs: list[Summary]) -> str:
    unknown, refused = (sum(run[name] for run in runs) for name in ("unknown_ops", "errors"))
    lost, acknowledged = (sum(run["audit"][name] for run in runs) for name in ("lost", "acknowledged"))
    return f"{unknown} unknown, {refused} refused, {lost} lost of {acknowledged:,} acknowledged writes"
