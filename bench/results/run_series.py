"""Sections whose rows are runs of run-cluster.sh, which take turns."""

from __future__ import annotations

import shlex
import tempfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from statistics import median

from bench.launcher.common import installation
from bench.launcher.common.errors import LaunchError
from bench.launcher.study.engine import measurement
from bench.launcher.study.grid_studies import tables
from bench.results.page import Row, spread
from bench.results.section import ROUNDS, Data
from plots.summary import Summary
from plots.units import ms_text, ops_text

# The columns of a row, from its runs.
Columns = Callable[[Sequence[Summary]], Row]


@dataclass(frozen=True)
class RunSeries:
    name: str
    flags: str  # of all runs
    variants: Mapping[str, str]  # each row's title and further flags, in which DIR is a new directory
    columns: Columns
    rounds: int = ROUNDS

    def commands(self) -> list[str]:
        return [f"./run-cluster.sh {self.flags}"]

    def measure(self, programs: Path, files: Path) -> Data:
        # A title would be no good name for a directory.
        turns = {f"row{at}": partial(self._run, programs, flags) for at, flags in enumerate(self.variants.values(), start=1)}
        runs = measurement.in_turns(self.rounds, turns, files, lambda run: run["verdict"])
        by_title = dict(zip(self.variants, runs.values(), strict=True))
        if failed := [title for title, summaries in by_title.items() if len(summaries) < self.rounds]:
            raise LaunchError(f"runs have failed, see above: {'; '.join(failed)}")
        return by_title

    def _run(self, programs: Path, flags: str, logs: Path) -> Summary:
        logs.mkdir(parents=True, exist_ok=True)
        # Not in /tmp, which may be in memory.
        with tempfile.TemporaryDirectory(dir=logs) as directory:
            words = [directory if word == "DIR" else word for word in shlex.split(f"{self.flags} {flags}")]
            return measurement.run_cluster(installation.LAUNCHER, ["--local", "--bin-dir", str(programs), *words], logs)

    def rows(self, data: Data) -> list[Row]:
        return [
            {"run": title, "further flags": f"`{flags}`" if flags else ""} | self.columns(data[title]) for title, flags in self.variants.items()
        ]


def speed(runs: Sequence[Summary]) -> Row:
    return {
        "ops/s": _rate(runs),
        "in flight": f"{median(run['in_progress_mean'] for run in runs):,.0f}",
        "p50, ms": ms_text(median(run["latency_us"]["p50"] for run in runs) / 1e3),
        "p99, ms": ms_text(median(run["latency_us"]["p99"] for run in runs) / 1e3),
        "CPU, ns/op": f"{median(map(_cpu_nanos, runs)):,.0f}",
    }


def memory(runs: Sequence[Summary]) -> Row:
    workload = runs[0]["workload"]
    stored_bytes = tables.data_bytes(int(workload["records"]), int(workload["value_bytes"]))
    resident_bytes = tables.median_of(tables.SERVER_MEMORY, list(runs))
    return {
        "resident, MiB": f"{resident_bytes / 2**20:,.0f}",
        "times keys and values": f"{resident_bytes / stored_bytes:.2f}",
    }


def pauses(runs: Sequence[Summary]) -> Row:
    """Raises a LaunchError if an event had no effect, because its row would show a calm run."""
    if missed := [event["event"] for run in runs for event in run["events"] if not event["took"]]:
        raise LaunchError(f"the event {missed[0]!r} had no effect")
    return {
        "longest pause, s": spread([run["cluster"]["retries"]["longest_pause_secs"] for run in runs], "{:.2f}".format),
        "acknowledged writes": f"{sum(run['audit']['acknowledged'] for run in runs):,}",
    }


def _rate(runs: Sequence[Summary]) -> str:
    return spread([run["ops_per_sec"] for run in runs], ops_text)


def _cpu_nanos(run: Summary) -> float:
    """The CPU time of all servers and clients for one operation."""
    busy_cores = sum(node["usage"]["process_cpu_secs"] / node["usage"]["secs"] for node in run["nodes"])
    return 1e9 * busy_cores / run["ops_per_sec"]
