"""Pure: finds the best form of a store by trials that change one setting at a time."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from bench.launcher.command_line import properties
from bench.launcher.common.flag_words import flag_value
from bench.launcher.other_stores.known_stores import Store
from bench.launcher.study.stores_study.store_catalog import Form
from plots.summary import Summary

# Near the 50 of redis-benchmark; by default the client makes one for each thread.
CONNECTIONS_MANY = 32
# Each task sends a wave of its own to a cluster.
TASKS_FEW = (4, 1)
# The share of an open loop's offered rate from which latency decides between forms.
RATE_REACHED = 0.99

Choices = dict[str, list[Any]]  # the values to try for fields of Form


def choices(store: Store, cores: int, flags: Sequence[str]) -> Choices:
    """The settings to try, except those that the user's `flags` decide."""

    def is_open(*names: str) -> bool:
        return all(flag_value(flags, name) is None for name in names)

    has_threads = properties.value_of(flags, "threadcount") is not None
    is_native_cluster = store.members > 1 and store.is_native
    found: Choices = {
        "joining": [None, *store.joinings] if store.joinings and is_open("--target-options") else [],
        "tasks": [None, *TASKS_FEW] if is_native_cluster and not has_threads and is_open("--tasks", "--numClients", "--threads") else [],
        "threads": store.thread_counts(cores),
        "connections": [None, CONNECTIONS_MANY] if is_open("--connections", "--threads") else [],
    }
    return {name: values for name, values in found.items() if values}


def first(tried: Choices) -> Form:
    return Form(**{name: values[0] for name, values in tried.items()})


def best(tried: Choices, trial: Callable[[Form], Summary | None]) -> Form:
    """The form with the best trial. A trial that failed is None; if the first one fails, the others are not tried."""
    chosen = first(tried)
    if not (summary := trial(chosen)):
        return chosen
    for name, values in tried.items():
        for form in [replace(chosen, **{name: value}) for value in values[1:]]:
            if (other := trial(form)) and merit(other) > merit(summary):
                chosen, summary = form, other
    return chosen


def merit(summary: Summary) -> tuple[float, float]:
    """Orders runs by throughput. Among those that reach an offered rate, a lower p99 is better."""
    offered = float(summary["flags"].get("rate", "inf"))
    return min(summary["ops_per_sec"], RATE_REACHED * offered), -summary["latency_us"]["p99"]
