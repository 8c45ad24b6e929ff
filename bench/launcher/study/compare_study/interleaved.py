"""`compare --interleaved`: which runs may share the machine in time slices, and the rounds of such a comparison."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import TypeVar

from bench.launcher.command_line.arguments import parse as parse_launcher_args
from bench.launcher.common.errors import UsageError
from bench.launcher.common.flag_words import Settings, label_of
from bench.launcher.common.terminal import say
from bench.launcher.run import preparation
from bench.launcher.study.compare_study import time_slices
from bench.launcher.study.compare_study.time_slices import SLICE_SECS
from bench.launcher.study.engine.execution import ProcessHook
from plots.summary import Summary

T = TypeVar("T")
ROUNDS_DEFAULT = 8
# A round with a late switch, as after Ctrl-Z, runs up to so many times.
ATTEMPTS_MAX = 3
NOTICE = (
    f"A and B ran at the same time and took turns every {SLICE_SECS * 1e3:.0f} ms, so only their ratio counts: "
    "the rates are half the usual ones, and each run reports the other side as pauses and as other load"
)
# The settings that rule the method out, with the reasons.
UNSUITABLE = {
    **dict.fromkeys(("replicas", "event"), "pauses disturb the timers of clusters and events"),
    **dict.fromkeys(("testbed", "isolate", "kubernetes", "target", "store"), "it pauses only batchkv's programs, on this machine's loopback"),
    **dict.fromkeys(("data-dir", "server sync"), "the disk would go on working during the other side's turn"),
    **dict.fromkeys(("rate", "operations"), "it needs a closed loop that runs for whole seconds"),
}


def check_settings(name: str, settings: Settings) -> None:
    """Raises a UsageError if a side's label or description rules the method out."""
    for setting, reason in UNSUITABLE.items():
        if settings.get(setting, "none") not in ("none", "false", "batchkv"):
            raise UsageError(f"{name} has {setting}, which does not suit --interleaved: {reason}. Leave out {setting} or --interleaved")


def check_flags(name: str, words: list[str]) -> None:
    check_settings(name, label_of(words))
    config = parse_launcher_args(words)
    if config.server_port is not None:
        raise UsageError(f"{name} has port {config.server_port}, but with --interleaved two servers run at once: leave the port out")
    if preparation.find_hosts(config):
        raise UsageError(f"{name} would run on other machines, but --interleaved needs this one: use --local after --")


def run_round(number: int, jobs: Mapping[str, Callable[[ProcessHook], T]]) -> dict[str, T]:
    """A run of each side, in the order of `jobs`. The side that gets the first slice changes with the round."""
    order = sorted(jobs, reverse=number % 2 == 0)
    for attempt in range(1, ATTEMPTS_MAX + 1):
        results, delay_secs = time_slices.run([jobs[name] for name in order])
        if delay_secs <= SLICE_SECS:
            break
        result = "the round is repeated" if attempt < ATTEMPTS_MAX else "the sides may have had unequal times"
        say(f"a switch in round {number} came {delay_secs:.1f} s late, so {result}")
    return {name: results[order.index(name)] for name in jobs}


def ratios(runs: Iterable[Summary]) -> list[float]:
    """The throughput of B over that of A in each round. The runs are in the order A B A B."""
    rates = [run["ops_per_sec"] for run in runs]
    return [b / a for a, b in zip(rates[::2], rates[1::2])]
