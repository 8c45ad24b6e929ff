"""Pure: how long runs will take."""

from __future__ import annotations

from collections.abc import Sequence
from statistics import mean

from bench.launcher.common.errors import UsageError
from bench.launcher.study.analysis.description import label_of
from bench.launcher.study.engine.outcome import COUNTED
from bench.launcher.study.grid_studies.arguments import convert
from bench.launcher.study.grid_studies.plan import Definition, Run
from bench.launcher.study.grid_studies.study_dir import Row

# The time to start the programs, load the standard job's records and collect the results.
OVERHEAD_SECS = 3
# A cluster first elects its leaders. A testbed calibrates, and loads the records over slow links.
EXTRA_SECS = {"replicas": 4, "testbed": 20}


def of_study(definition: Definition, pending: Sequence[Run], earlier: Sequence[Row], pause_secs: float) -> float:
    """The seconds of the pending runs. Earlier runs show by how much these machines exceed the estimate."""
    excess = [
        row["elapsed_secs"] - of_run(definition.words(Run(row["order"], row["part"], row["point"], row["repetition"])))
        for row in earlier
        if row["verdict"] in COUNTED
    ]
    added_secs = pause_secs + (mean(excess) if excess else 0)
    return sum(max(0, of_run(definition.words(run)) + added_secs) for run in pending)


def of_run(words: Sequence[str]) -> float:
    """The seconds of a run with these flags, which include --secs and --warmup-secs."""
    label = label_of(words)
    extra_secs = sum(secs for name, secs in EXTRA_SECS.items() if name in label)
    return _seconds(label["secs"]) + _seconds(label["warmup-secs"]) + OVERHEAD_SECS + extra_secs


def _seconds(text: str) -> float:
    try:
        return float(str(convert("--pause", text)))
    except UsageError:
        return 0  # the client checks its flags, and names the right one
