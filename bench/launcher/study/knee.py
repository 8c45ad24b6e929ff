"""Finds the highest rate that keeps a percentile of the latency below a limit, within 3 % of the highest throughput.

The first run has no rate and finds the highest throughput. Each further one halves the range of possible rates. Words after -- are
flags of batchkv-client, for example --hosts HOST:PORT or --target redis://HOST:PORT; without them a server is started.
"""

from __future__ import annotations

import argparse
import re
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

from bench.launcher import properties
from bench.launcher.errors import UsageError
from bench.launcher.study import (
    default_load,
    description,
    logout,
    measurement,
    progress,
    servers,
    time_estimate,
    turns_page,
)
from bench.launcher.study.description import Labelled
from bench.launcher.terminal import say
from plots.units import ms_text, ops_text

PERCENTILES = ("p50", "p90", "p95", "p99", "p999")
MICROS = {"us": 1.0, "ms": 1e3, "s": 1e6}
# The end of the search, as a share of the highest throughput, and the share of a rate that must be reached.
STEP = 0.03
REACHED = 0.99
# The first run, and halvings of the range until it is below STEP.
RUNS_MAX = 7


@dataclass(frozen=True)
class Point:
    """A run: the offered rate (0: as fast as possible), the throughput, and the percentile."""

    rate: float
    throughput: float
    latency_us: float


@dataclass
class Search:
    """Pure: the measured points, and the rate to measure next."""

    limit_us: float
    points: list[Point] = field(default_factory=list)

    def is_good(self, point: Point) -> bool:
        return point.latency_us <= self.limit_us and point.throughput >= REACHED * point.rate

    @property
    def best(self) -> Point | None:
        """The fastest run below the limit."""
        return max(filter(self.is_good, self.points), key=lambda point: point.throughput, default=None)

    def next_rate(self) -> float | None:
        """None: the search is over."""
        if not self.points:
            return 0.0
        highest = self.points[0].throughput
        low = self.best.throughput if self.best else 0.0
        # Noise may make a lower rate fail than one that was good.
        failed = [point.rate for point in self.points[1:] if not self.is_good(point) and point.rate > low]
        high = min([highest, *failed])
        return (low + high) / 2 if high - low > STEP * highest else None


def duration(text: str) -> float:
    """Converts `5ms` to microseconds."""
    found = re.fullmatch(r"(\d+\.?\d*)(us|ms|s)", text)
    if not found or not float(found[1]):
        raise argparse.ArgumentTypeError(f"{text!r} is no time; allowed are times like 500us, 5ms and 1s")
    return float(found[1]) * MICROS[found[2]]


def main(argv: list[str]) -> int:
    own, flags = measurement.split(argv)
    parser = measurement.parser("knee", __doc__ or "")
    limits = parser.add_mutually_exclusive_group(required=True)
    for name in PERCENTILES:
        limits.add_argument(f"--{name}", type=duration, metavar="TIME", help="the limit, like 5ms")
    typed = parser.parse_args(own)
    percentile = next(name for name in PERCENTILES if getattr(typed, name))
    property_files, pairs, others = properties.split(flags)
    given = properties.read(property_files, pairs, Path)
    if "rate" in description.label_of(flags) or given.get("target", "0").strip() != "0":
        raise UsageError("knee chooses the rate of each run: leave --rate out, and YCSB's target")
    has_server = bool({"hosts", "target"} & description.label_of(others).keys())
    if not has_server:
        properties.refuse_stores([f"{key}={value}" for key, value in given.items()])
    logout.announce(progress.duration(RUNS_MAX * time_estimate.of_run(flags)))
    programs, files = measurement.programs(typed), turns_page.new_directory(typed.studies.absolute(), "knee")
    runs: dict[str, measurement.Summary] = {}
    search = Search(getattr(typed, percentile))
    with ExitStack() as stack:
        if not has_server:
            server = stack.enter_context(servers.running("batchkv", programs))
            flags = [*server.words, *flags]
        while (rate := search.next_rate()) is not None:
            offered = ["--rate", f"{rate:.2f}"] if rate else []
            summary = measurement.run_client(programs, [*flags, *offered], files / str(len(search.points)))
            runs[f"{len(runs)}: {' '.join(offered) or 'closed loop'}"] = summary
            check(runs, offered)
            flags = [*flags, *default_load.pinned(flags, summary)]
            point = Point(rate, summary["ops_per_sec"], summary["latency_us"][percentile])
            search.points.append(point)
            say(f"{point.throughput:>14,.0f} ops/s  {percentile} {point.latency_us / 1e3:>9.3f} ms  {summary['in_progress_mean']:>9,.0f} in flight  {'good' if search.is_good(point) else ''}")
    write_page(files, argv, search, percentile, runs)
    drawn(search, percentile)
    say(conclusion(search, percentile))
    return int(search.best is None)


def check(runs: dict[str, measurement.Summary], offered: list[str]) -> None:
    """Raises Mislabelled unless the last run differs from the first one only by the offered rate."""
    described = [description.describe(run) for run in runs.values()]
    last = Labelled("the last run", description.label_of(offered) or {"rate": "none"}, described[-1])
    description.check_label(last)
    # -numClients and -batchSize bound the operations in flight only in a closed loop.
    description.check_no_more(Labelled("the first run", {}, described[0]), last, ["in-flight"])


def conclusion(search: Search, percentile: str) -> str:
    if search.best is None:
        return f"no rate keeps {percentile} below {search.limit_us / 1e3:g} ms"
    return f"knee {search.best.throughput:.2f} ops/s with {percentile} of {search.best.latency_us / 1e3:.3f} ms"


def write_page(files: Path, argv: list[str], search: Search, percentile: str, runs: dict[str, measurement.Summary]) -> None:
    name = percentile.replace("p999", "p99.9")
    limit = f"{name} latency below {ms_text(search.limit_us / 1e3)} ms"

    def figures(point: Point) -> str:
        return f"{ops_text(point.throughput)} ops/s, with a {name} of {ms_text(point.latency_us / 1e3)} ms"

    best = search.best
    sentences = [
        f"The highest throughput within the limit is {figures(best)}." if best else f"No rate keeps the {limit}.",
        f"The closed loop reached {figures(search.points[0])}.",
    ]
    chart = {"percentile": percentile, "limit_us": search.limit_us, "best_run": search.points.index(best) if best else None}
    settings = turns_page.settings_table({"first run": next(iter(runs.values()))})
    title = f"Highest throughput with a {limit}"
    turns_page.write(files, ["knee", *argv], sentences, [], runs, settings, title=title, chart={"search": chart})


def drawn(search: Search, percentile: str) -> None:
    """Draws latency over throughput, as bars."""
    longest = max(point.latency_us for point in search.points)
    say(f"\n{'ops/s':>14}  {percentile}")
    for point in sorted(search.points, key=lambda point: point.throughput):
        say(f"{point.throughput:>14,.0f}  {'#' * max(1, round(50 * point.latency_us / longest))} {point.latency_us / 1e3:.3f} ms")
