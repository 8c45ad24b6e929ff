"""A mock of the runs, for the studies in turns."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from bench.launcher.common.flag_words import label_of
from bench.launcher.study.engine.execution import Execution
from bench.launcher.study.main import OWN_FLAGS


@dataclass
class MockRuns:
    """Each run leaves the summary of a client whose default load depends on its other flags."""

    studies: Path
    programs: Path
    summaries: list[dict] = field(default_factory=list)
    # May change a summary, or raise what would interrupt its run.
    on_run: Callable[[dict], object] = lambda _: None
    # Takes a run's flags, and says whether its store is slow.
    is_slow: Callable[[dict[str, str]], bool] = lambda _: False

    def study(self, name: str, *words: str) -> int:
        return OWN_FLAGS[name](["--studies", str(self.studies), "--bin-dir", str(self.programs), "--no-report", *words])

    def execute(self, execution: Execution) -> None:
        given = label_of(execution._words)
        summary = summary_of(given)
        reduce_load(summary["flags"], given, self.is_slow(given))
        self.on_run(summary)
        self.summaries.append(summary)
        (execution._logs / "run").mkdir(exist_ok=True)
        (execution._logs / "run/summary.json").write_text(json.dumps(summary))
        (execution._logs / "latest").symlink_to("run")
        execution._exit_code = int(summary["verdict"] == "INVALID")


def reduce_load(flags: dict[str, str], given: dict[str, str], is_slow: bool) -> None:
    """Imitates the client's default load in the reported `flags`."""
    batch_size = flags.pop("default-batch-size", "4" if is_slow else "2048")
    if given.keys() & {"tasks", "batch-size", "window", "in-flight", "rate"}:
        return
    flags["default-load"] = "true"
    flags["tasks"] = str(max(int(flags["tasks"]), int(flags["connections"])))
    if given.get("value-bytes") == "1000000":
        flags |= {"batch-size": "8", "reduced-load": "long values"}
    elif batch_size != "2048":
        flags |= {"batch-size": batch_size, "reduced-load": "a slow store"}


def summary_of(given: dict[str, str]) -> dict:
    tasks = "128" if given.keys() & {"rate", "in-flight"} else {"4": "16"}.get(given.get("threads"), "8")
    settings = {"tasks": tasks, "batch-size": "2048", "window": "1", "connections": "1"} | given
    for name in ("config", "logs", "bin-dir", "store"):  # no summary reports them
        settings.pop(name, None)
    clients = int(settings.get("clients", 1))
    rate = 1e6
    if "rate" in settings:
        rate = clients * float(settings["rate"])
        settings["rate-load"] = "true"
    else:
        assert not settings.keys() & {"linger", "arrivals"}
    latency = {"p50": 100, "p90": 100, "p95": 100, "p99": rate / 100, "p999": rate, "max": rate}
    figures = {"ops_per_sec": rate, "latency_us": latency, "in_progress_mean": 1, "offered": None}
    nodes = {"clients": clients, "per_server": [{"settings": {}}], "nodes": []}
    return figures | nodes | {"flags": settings, "verdict": "VALID", "findings": []}
