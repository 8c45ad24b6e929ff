"""Pure: how long runs will take."""

from __future__ import annotations

from collections.abc import Sequence

from bench.launcher.common.errors import UsageError
from bench.launcher.common.flag_words import label_of
from bench.launcher.programs import client_defaults
from bench.launcher.study.engine.options import convert

# The time to start the programs, load the standard job's records and collect the results.
OVERHEAD_SECS = 3
# A cluster first elects its leaders. A testbed calibrates, and loads the records over slow links.
EXTRA_SECS = {"replicas": 4, "testbed": 20}


def of_run(words: Sequence[str]) -> float:
    """The seconds of a run with these flags."""
    label = label_of(words)
    return stages_secs(words) + OVERHEAD_SECS + sum(secs for name, secs in EXTRA_SECS.items() if name in label)


def stages_secs(words: Sequence[str]) -> float:
    """The seconds of the warm-up and the window."""
    settings = client_defaults.settings(label_of(words))
    return _seconds(settings["secs"]) + _seconds(settings["warmup-secs"])


def _seconds(text: str) -> float:
    try:
        return convert("--pause", text)
    except UsageError:
        return 0  # the client checks its flags, and names the right one
