"""Pure: the load that a client chooses if no flag names one.

It depends on the client's version, threads and servers, and on the speed of another store.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from bench.launcher.common.flag_words import label_of
from bench.launcher.programs import client_defaults
from plots.summary import Summary

SETTINGS = ("tasks", "batch-size")
# This flag asks for the standard job. A flag for its tasks would replace those of a testbed.
STANDARD_BATCHES = ("--batch-size", client_defaults.STANDARD_JOB["batch-size"])
# Sets the batches of the default load, in place of the client's own calibration of the store.
BATCH_SIZE_FLAG = "--default-batch-size"
# Appended to a run's flags, these make it a pilot run: a short run that shows which load its store needs.
# Its window is longer than DRAIN_SECS_MAX, because a store may answer all first batches only then.
PILOT_FLAGS = ("--secs", "3", "--warmup-secs", "0")
# Begins the names of the pilot runs' directories. A resumed study finds its runs by these names.
PILOT_DIRECTORY = "probe"
# A store that answers a load within this time keeps it. The client's own calibration has the same rule.
DRAIN_SECS_MAX = 2


def is_reduced_for_speed(summary: Summary) -> bool:
    """Whether the default load has smaller batches because a store is slow."""
    return summary.get("flags", {}).get("reduced-load") == "a slow store"


def is_reduced(summary: Summary) -> bool:
    """Whether the default load has smaller batches for any reason, such as long values."""
    return "reduced-load" in summary.get("flags", {})


def spread(operations: int, tasks: int, runs: Iterable[Summary]) -> int:
    """The batch size that gives these tasks about so many operations, and that the workloads of these runs allow."""
    # A read-modify-write has its get and its put in one batch.
    has_pairs = any("rmw" in run.get("workload", {}).get("mix", "") for run in runs)
    return max(operations // tasks, 2 if has_pairs else 1)


def fitted_batch_size(summary: Summary, requests: int, usual: int) -> int:
    """Halves `usual` until this run's store answers in time, if each client has so many `requests` at each server.

    The result is at least 2, which every mix allows.
    """
    all_requests = requests * summary["clients"] * len(summary["per_server"])
    size = usual
    while size > 2 and size * all_requests > DRAIN_SECS_MAX * summary["ops_per_sec"]:
        size //= 2
    return size


def batch_size(summary: Summary) -> int:
    return int(summary["flags"]["batch-size"])


def operations(summary: Summary) -> int:
    """The operations that a client has in flight to each server."""
    return int(summary["flags"]["tasks"]) * batch_size(summary)


def is_named(flags: Sequence[str]) -> bool:
    """A study needs the answer before the build, and for other commits, so it cannot ask the client."""
    return "default-load" not in client_defaults.settings(label_of(flags))


def is_named_in_part(flags: Sequence[str]) -> bool:
    return is_named(flags) and not set(SETTINGS) <= label_of(flags).keys()


def is_of_course(flags: Sequence[str]) -> bool:
    """Whether the flags have the course's spelling, for which newer clients bound the operations in flight."""
    return any("-numClients" in word or "-batchSize" in word for word in flags)


def applies(flags: Sequence[str]) -> bool:
    """Whether these flags name neither tasks nor a batch size."""
    return not label_of(flags).keys() & set(SETTINGS)


def flags_of(summary: Summary) -> list[str]:
    """The flags that give another run the load of this one."""
    return [word for name in SETTINGS for word in (f"--{name}", summary["flags"][name])]


def pinned(flags: Sequence[str], summary: Summary) -> list[str]:
    """The further flags that keep this run's load when --rate or --in-flight is added. Both have other defaults."""
    return flags_of(summary) if applies(flags) else []
