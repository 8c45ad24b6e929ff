"""knee --p99 TIME [flags] [-- flags of each run]

Finds the highest rate that keeps a percentile of the latency below a limit, and draws latency
over throughput.

A closed loop finds the highest throughput. Open loops then measure the curve, narrow the limit's
rate to 3 % of that throughput, and repeat the rates on both sides. Each run uses the same nodes
as any other. With --hosts HOST:PORT or --target redis://HOST:PORT, one client on this machine
measures that store. --clients N or --hosts-file uses the nodes instead.

Flags of knee:
  --p99 TIME             the limit, like 5ms; or one of --p50, --p90, --p95 and --p999
  --repetitions COUNT    runs of each rate next to the limit [default: 3]
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import ClassVar

from bench.launcher.command_line import properties
from bench.launcher.command_line.arguments import located
from bench.launcher.command_line.asked_settings import asked_settings
from bench.launcher.common.errors import LaunchError, UsageError
from bench.launcher.common.flag_words import label_of
from bench.launcher.common.terminal import say
from bench.launcher.machines.testbeds import WARMUP_SECS_MIN
from bench.launcher.study.analysis import description
from bench.launcher.study.analysis.description import Labelled
from bench.launcher.study.engine import measurement
from bench.launcher.study.engine.measurement import InvalidRun
from bench.launcher.study.engine.runner import Request
from bench.launcher.study.engine.series import Series
from bench.launcher.study.knee_study import closed_loop, knee_search, knee_texts
from bench.launcher.study.knee_study.knee_search import Point, Search
from plots import caveats
from plots.summary import Summary, has_missed_rate
from plots.units import ops_text

PERCENTILES = ("p50", "p90", "p95", "p99", "p999")
MICROS = {"us": 1.0, "ms": 1e3, "s": 1e6}
# A store that cannot keep up may break these rules. Such a run is INVALID, and only ends the curve.
OVERLOAD_RULES = {
    "failed", "nothing-measured", "refused", "unknown", "counts-not-told", "served-otherwise", "wrong-mix",
}  # fmt: skip
# Another store that sheds load breaks only these rules. A rate at which a measured operation failed counts as missed.
SHEDDING_RULES = {"refused", "unknown", "wrong-mix"}
# A run must have this many operations beyond the percentile.
TAIL_OPERATIONS_MIN = 3
# The usual number of open loops without repetitions.
OPEN_LOOPS_USUAL = 10


def duration(text: str) -> float:
    """Converts `5ms` to microseconds."""
    found = re.fullmatch(r"(\d+\.?\d*)(us|ms|s)", text)
    if not found or not float(found[1]):
        raise UsageError(f"{text!r} is no time; allowed are times like 500us, 5ms and 1s")
    return float(found[1]) * MICROS[found[2]]


class Knee(Series):
    name = "knee"
    help = __doc__ or ""
    examples = (
        "--p99 5ms", "--p99 20ms -- --replicas 3 --arrivals poisson", "--p99 5ms -- --target redis://127.0.0.1:6379",
    )  # fmt: skip
    own_flags: ClassVar = {f"--{name}": duration for name in PERCENTILES}
    dry_run_note = "Each RATE depends on the earlier runs, and so does the number of runs."

    def __init__(self, argv: list[str]) -> None:
        super().__init__(argv)
        self.refuse_operands()
        limits = [name for name in PERCENTILES if f"--{name}" in self.values]
        if len(limits) != 1:
            raise UsageError(f"knee needs one limit, like --p99 5ms, but got {len(limits)}")
        (self._percentile,) = limits
        repetitions = self.options.repetitions or knee_search.REPETITIONS
        self._search = Search(self.values[f"--{self._percentile}"], repetitions=repetitions)
        self._runs: dict[str, Summary] = {}
        self._fails_on_doubt = asked_settings(self.flags).get("fail-on-doubt") == "true"
        self.flags = _run_flags(self.flags, self.defaults)

    def planned(self) -> list[Request]:
        open_loops = OPEN_LOOPS_USUAL + 2 * (self._search.repetitions - 1)
        closed = Request("0", closed_loop.flags_of(self.flags, None))
        return [closed, *(Request(str(1 + number), [*self.flags, "--rate", "RATE"]) for number in range(open_loops))]

    def check(self, planned: list[Request]) -> None:
        self.runner.check(Request("", [*self.flags, "--rate", "1000"]))

    def measure(self) -> None:
        search = self._search
        clients = 1
        while (rate := search.next_rate()) is not None:
            # --rate is that of each client.
            offered = ["--rate", f"{rate / clients:.2f}"] if rate else []
            words = [*self.flags, *offered] if rate else closed_loop.flags_of(self.flags, self.folder.path)
            name = f"{len(self._runs)}: {' '.join(offered) or 'closed loop'}"
            summary = self._run_overloaded(Request(str(len(self._runs)), words, name))
            check(self._runs | {name: summary}, offered)
            self._runs[name] = summary
            if not rate:
                clients = summary["clients"]
                search.rate_min = _rate_min(self._percentile, summary)
            search.points.append(_point(rate, summary, self._percentile))
            say(knee_texts.run_line(search, self._percentile, summary))

    def _run_overloaded(self, request: Request) -> Summary:
        """As `run`, but an INVALID run counts if its load was too high."""
        try:
            return self.run(request)
        except InvalidRun as invalid:
            summary = invalid.summary
            is_overloaded = any(found["rule"] == "rate-missed" for found in summary["findings"])
            is_shedding = "failed_share" in summary and invalid.faults <= SHEDDING_RULES
            if (is_shedding or (is_overloaded and invalid.faults <= OVERLOAD_RULES)) and summary["latency_us"]:
                return summary
            raise

    def _write_page(self) -> None:
        if self._search.curve:
            knee_texts.write_page(self.folder.path, self.argv, self._search, self._percentile, self._runs)
            self.report()

    def sum_up(self) -> int:
        search = self._search
        self._write_page()
        knee_texts.drawn(search, self._percentile)
        best = search.best
        doubted = caveats.doubted([list(self._runs.values())[search.points.index(best)]]) if best else ""
        if doubted:
            say(f"in doubt at the knee: {doubted}")
        for notice in knee_texts.notices(search, self._runs):
            say(notice)
        if knee_texts.failures_at_lowest_rate(search, self._runs):
            return 1
        if not best:
            lowest = ops_text(search.curve[0].rate)
            say(f"the lowest rate was {lowest} ops/s; a lower one may need more --secs for its {self._percentile}")
        say(knee_texts.conclusion(search, self._percentile))
        if not best:
            return 1
        return measurement.NOT_VALID if doubted and self._fails_on_doubt else 0

    def conclude_early(self, error: LaunchError | None) -> str:
        self._write_page()
        return super().conclude_early(error)


def _run_flags(given: list[str], defaults: Mapping[str, str]) -> list[str]:
    """The flags of each run except its rate. Raises a UsageError."""
    asked = asked_settings(given)
    if "testbed" in asked:
        defaults = {**defaults, "warmup-secs": str(WARMUP_SECS_MIN)}
    flags = [*given, *(word for name, value in defaults.items() if name not in asked for word in (f"--{name}", value))]
    if asked.get("fail-on-doubt") == "true":  # other runs than the best overload the store on purpose
        flags = [*(word for word in flags if word != "--fail-on-doubt"), "--no-fail-on-doubt"]
    files, pairs, others = properties.split(flags)
    found = properties.read(files, pairs, lambda name: located(Path(name).expanduser()))
    if "rate" in asked or found.get("target", "0").strip() != "0":
        raise UsageError("knee chooses the rate of each run: leave --rate out, and YCSB's target")
    names = asked_settings(others).keys()
    if not {"hosts", "target"} & names:
        properties.refuse_stores([f"{key}={value}" for key, value in found.items()])
        return flags
    if not {"clients", "hosts-file"} & names:
        return measurement.without_servers(flags)
    return [*flags, "--servers", "0"] if "hosts" in names and "servers" not in names else flags


def _rate_min(percentile: str, summary: Summary) -> float:
    tail_share = 1 - float(f"0.{percentile.removeprefix('p')}")
    return TAIL_OPERATIONS_MIN / tail_share / float(summary["flags"]["secs"])


def _point(rate: float, summary: Summary, percentile: str) -> Point:
    has_dropped = any(found["rule"] == "dropped-arrivals" for found in summary.get("findings", ()))
    has_kept_up = not (has_missed_rate(summary) or has_dropped)
    return Point(rate, summary["ops_per_sec"], summary["latency_us"][percentile], has_kept_up)


def check(runs: dict[str, Summary], offered: list[str]) -> None:
    """Raises Mislabelled unless the last run differs from the first one only by the offered rate."""
    summaries = list(runs.values())
    if summaries[-1]["verdict"] == "INVALID":  # its summary may be incomplete
        return
    last = Labelled("the last run", label_of(offered) or {"rate": "none"}, description.describe(summaries[-1]))
    description.check_label(last)
    # -numClients and -batchSize bound the operations in flight only in a closed loop.
    description.check_no_more(Labelled("the first run", {}, description.describe(summaries[0])), last, ["in-flight"])
