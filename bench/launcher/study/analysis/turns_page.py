"""The page of `compare`, `knee` and `replication-cost`."""

from __future__ import annotations

import csv
import io
import json
import shlex
from pathlib import Path

from bench.launcher.common import installation
from bench.launcher.common.passwords import hidden
from bench.launcher.result_files.run_record import write_whole
from bench.launcher.study.analysis.description import describe, differing
from bench.launcher.study.analysis.metrics import METRICS
from bench.launcher.study.analysis.table import Table
from plots import caveats, deployment
from plots.summary import Summary
from plots.units import percent


def settings_table(sides: dict[str, Summary]) -> Table:
    """The settings that the runs report, those that differ first."""
    described = {name: describe(summary) for name, summary in sides.items()}
    first, *others = described.values()
    names = dict.fromkeys([*(name for other in others for name in differing(first, other)), *first])
    rows = [{"setting": name} | {side: found.get(name, "") for side, found in described.items()} for name in names]
    return Table("Settings", "As the runs report them. A dash marks a setting that a run does not report.", rows)


def write_files(
    directory: Path,
    argv: list[str],
    sentences: list[str],
    notices: list[str],
    runs: dict[str, Summary],
    settings: Table,
    *,
    title: str = "",
    chart: dict[str, object] | None = None,
) -> None:
    """Writes page.json and results.csv. `argv` follow run-study.sh; `chart` has the keys that `plots.turns` draws."""
    has_latencies = not (chart or {}).get("interleaved")
    shares = {name: METRICS["failure_rate"].of(run) for name, run in runs.items()}
    rows = [
        {"run": name, "ops/s": f"{run['ops_per_sec']:,.0f}", "in flight": f"{run['in_progress_mean']:,.0f}"}
        | {f"{each} ms": f"{run['latency_us'][each] / 1e3:,.3f}" for each in run["latency_us"] if has_latencies}
        | (_service(run) | {"limited by": deployment.limit(run)} if has_latencies else {})
        | ({"failed": percent(shares[name] or 0, 3)} if any(shares.values()) else {})
        | {"verdict": run["verdict"], "in doubt": caveats.doubted([run]) if has_latencies else ""}
        for name, run in runs.items()
    ]
    content = {
        "title": title or f"Result of {argv[0]}",
        "command": shlex.join([*installation.STUDY.split(), *map(hidden, argv)]),
        "sentences": sentences,
        "notices": notices,
        **(chart or {}),
        "tables": [Table("Runs", "In the order in which they ran. Service is the time on the wire and in the server.", rows).to_json(), settings.to_json()],
        "runs": list(runs.values()),
    }
    write_whole(directory / "page.json", json.dumps(content, indent=1) + "\n")
    write_whole(directory / "results.csv", _csv(runs))


def _service(run: Summary) -> dict[str, str]:
    micros = {each: METRICS[f"service_{each}_us"].of(run) for each in ("p50", "p99")}
    return {f"service {each} ms": f"{value / 1e3:,.3f}" for each, value in micros.items() if value is not None}


def _csv(runs: dict[str, Summary]) -> str:
    """A row for each run, with the figures that the results.csv of any study has. `rate` is that of each client."""
    written = io.StringIO()
    lines = csv.writer(written, lineterminator="\n")
    lines.writerow(["run", "verdict", "rate", *METRICS])
    for name, run in runs.items():
        lines.writerow([name, run["verdict"], run.get("flags", {}).get("rate"), *(metric.of(run) for metric in METRICS.values())])
    return written.getvalue()
