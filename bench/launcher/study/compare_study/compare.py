"""compare A B [flags] [-- flags of each run]

Measures two programs in turns, A B B A, and says whether B is faster.

A and B are each one of these, in one quoted text:
  redis://HOST:PORT      a running store, with more flags of batchkv-client if it needs them
  '--engine dashmap'     flags of a run, also '--store mine.toml'
  main~3, v1.0, 3f2a1c   a commit, and flags of its runs; it needs a checkout, and is built apart

If both are directories of runs or of studies, like studies/before, their saved results are
compared, and nothing is measured. A running store gets one client on this machine, unless the
flags have --clients or --hosts-file.

Flags of compare:
  --repetitions COUNT    rounds of four runs [default: 5], or of two interleaved ones [default: 8]
  --interleaved          both sides run at once, and take turns every 100 ms. That decides a few
                         per cent on a noisy machine. It compares only throughput, of servers in
                         memory on this machine that form no cluster
  --fail-on-regression SHARE
                         the throughput that B may lose, like 3%
  --fail-on-latency SHARE
                         how much B's p50 and p99 may rise; with --fail-on-regression that share,
                         but at least 25%

Exit codes: 0 done, and no threshold is exceeded; 1 B is certainly worse than a threshold allows,
or a run failed; 2 wrong usage, or the sides do not differ as labelled; 3 the runs vary too much
to decide whether a threshold is exceeded.
"""

from __future__ import annotations

import shlex
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, ClassVar

from bench.launcher.command_line import properties
from bench.launcher.common.errors import LaunchError, PortInUse, SshFailed, UsageError
from bench.launcher.common.passwords import hidden
from bench.launcher.common.terminal import say
from bench.launcher.study.analysis import default_load, description, turns_page
from bench.launcher.study.compare_study import conclusion, interleaved, saved_results, sides
from bench.launcher.study.compare_study.comparison import ORDER, ROUNDS_MIN
from bench.launcher.study.compare_study.sides import Side, side
from bench.launcher.study.engine.runner import Request
from bench.launcher.study.engine.series import Series
from plots import caveats
from plots.summary import Summary

ROUNDS_DEFAULT = 5
# The time for a commit to build its programs, which its first run does.
BUILD_SECS = 3600
# The values of these flags have blanks, so `--flag=value` looks like a side.
FLAGS_WITH_BLANKS = ("--server-args=", "--client-args=", "--event=")


def share(text: str) -> float:
    """Converts `3%` or `0.03`."""
    with suppress(ValueError):
        value = float(text.removesuffix("%")) / (100 if text.endswith("%") else 1)
        if 0 <= value < 1:
            return value
    raise UsageError(f"{text!r} is no share; allowed are 0 to 99 %, written like 3% or 0.03")


class Compare(Series):
    name = "compare"
    help = __doc__ or ""
    examples = (
        "main HEAD --fail-on-regression 3%", "'--engine partitioned' '--engine dashmap'", "main HEAD --interleaved",
    )  # fmt: skip
    own_flags: ClassVar = {"--interleaved": None, "--fail-on-regression": share, "--fail-on-latency": share}
    # Before --, this flag is only for the sides that are no commits.
    run_flags_read = ()
    has_quoted_operands = True
    dry_run_note = "The pilot runs do not count. If they show unequal loads, the later runs get flags that even them."

    @classmethod
    def split(cls, argv: list[str]) -> tuple[dict[str, Any], list[str], list[str]]:
        """A word such as `--event=5s kill 0` is a side, unless that would make more than two sides."""
        values, operands, run_flags = super().split(argv)
        if len(operands) <= 2:
            return values, operands, run_flags
        parted = [word.split("=", 1) if word.startswith(FLAGS_WITH_BLANKS) else [word] for word in argv]
        return super().split([part for parts in parted for part in parts])

    def execute(self) -> int:
        if len(self.operands) != 2:
            raise UsageError(
                f"compare takes A and B, but got {len(self.operands)} side(s). "
                "A side with a single flag needs a blank, like '--tls '"
            )
        self._is_interleaved = "--interleaved" in self.values
        self._allowed: float | None = self.values.get("--fail-on-regression")
        self._latency_allowed: float | None = self.values.get("--fail-on-latency")
        saved = [saved_results.find(text) for text in self.operands]
        if any(saved):
            return self._compare_saved(*saved)
        default = interleaved.ROUNDS_DEFAULT if self._is_interleaved else ROUNDS_DEFAULT
        self._rounds = self.options.repetitions or default
        if self._rounds < ROUNDS_MIN:
            raise UsageError(f"--repetitions is {self._rounds}; allowed are {ROUNDS_MIN} and more")
        has_properties = properties.are_given(self.flags)
        self._sides = {
            name: side(text, self.options.studies, has_properties) for name, text in zip("AB", self.operands)
        }
        self._names = {name: f"{name}: {hidden(text)}" for name, text in zip("AB", self.operands)}
        self._runs: dict[str, Summary] = {}
        if self._is_interleaved:
            self._check_interleaved()
        if not self.options.dry_run:
            defaults = [word for name, value in self.defaults.items() for word in (f"--{name}", value)]
            say("\n".join((*self._names.values(), f"flags of each run: {hidden(shlex.join(defaults + self.flags))}")))
        self._sides = sides.with_same_base(self._sides, self.flags)
        sides.check_flags(self._sides, self.flags)
        return super().execute()

    def _compare_saved(self, a: Path | None, b: Path | None) -> int:
        if not (a and b):
            lacking = self.operands[1 if a else 0]
            raise UsageError(f"{lacking!r} holds no results, but the other side does: name two runs, or two studies")
        if self.flags or self.own_flags.keys() & self.values.keys():
            raise UsageError(
                "saved results did not run in turns, so they take neither thresholds nor flags of a run: "
                "leave these out"
            )
        return saved_results.main(a, b, self.options, self.argv)

    def _check_interleaved(self) -> None:
        if self._latency_allowed is not None:
            raise UsageError("--interleaved measures no latency: leave it or --fail-on-latency out")
        for name, each in self._sides.items():
            if each.is_running:
                raise UsageError(f"{name} is a running store, which --interleaved cannot pause: leave that flag out")
            interleaved.check_flags(name, [*each.words, *self.flags])

    def _request(self, each: Side, name: str, seed: int) -> Request:
        return each.request(name, self.flags, {**self.defaults, "seed": str(seed)})

    def _pilot_requests(self, of: dict[str, Side], directory: str) -> list[Request]:
        requests = [self._request(each, f"{directory}/{name}", 0) for name, each in of.items()]
        return [replace(request, build_secs=BUILD_SECS if request.commit_launcher else 0) for request in requests]

    def _round(self, number: int) -> list[Request]:
        """Both sides of a round get the same operations. A run's name ends with that of its side."""
        turns = "AB" if self._is_interleaved else [f"{turn}-{name}" for turn, name in enumerate(ORDER, start=1)]
        return [self._request(self._sides[turn[-1]], f"{number}-{turn}", number) for turn in turns]

    def planned(self) -> list[Request]:
        rounds = [request for number in range(1, self._rounds + 1) for request in self._round(number)]
        return [*self._pilot_requests(self._sides, default_load.PILOT_DIRECTORY), *rounds]

    def duration(self, planned: list[Request]) -> str:
        return super().duration([*planned[:2], *planned[2::2]] if self._is_interleaved else planned)

    def check(self, planned: list[Request]) -> None:
        for sources in filter(None, (each.sources for each in self._sides.values())):
            sides.check_out(sources)
        super().check(planned[:2])

    def measure(self) -> None:
        pilots = self._run_pilots(self._sides, default_load.PILOT_DIRECTORY)
        if load := sides.common_load(self._sides, self.flags, pilots):
            say(f"the sides' default loads differ, or are reduced, so both get {shlex.join(load)}")
            self.flags += load
            pilots = self._run_pilots(self._sides, f"{default_load.PILOT_DIRECTORY}-load")
        self._bound_load(pilots)
        self._sides = {name: sides.with_pinned_batches(each, pilots[name]) for name, each in self._sides.items()}
        for name, summary in pilots.items() if self._is_interleaved else ():
            interleaved.check_settings(name, description.describe(summary))
        for number in range(1, self._rounds + 1):
            measure_round = self._measure_together if self._is_interleaved else self._measure_in_turns
            measure_round(number, pilots)

    def _run_pilots(self, of: dict[str, Side], directory: str) -> dict[str, Summary]:
        """A run of each side that does not count. It builds a commit, and finds wrong labels early."""
        summaries = dict(zip(of, map(self.run, self._pilot_requests(of, directory))))
        sides.check(of, summaries, self.flags)
        return summaries

    def _bound_load(self, pilots: dict[str, Summary]) -> None:
        bounded = sides.with_equal_load(self._sides, self.flags, pilots)
        if bounded is None:
            return
        try:
            self._run_pilots(bounded, f"{default_load.PILOT_DIRECTORY}-in-flight")
        except (PortInUse, SshFailed):
            raise
        except LaunchError as error:
            say(f"the load cannot be made equal: {error}")
            return
        operations = int(bounded["A"].bound[-1]) * pilots["A"]["clients"]
        say(f"the sides would have unequal loads, so --in-flight bounds each side to {operations} operations")
        self._sides = bounded

    def _run_with_load_of(self, request: Request, pilot: Summary) -> Summary:
        """A store near the limit of speed may get a reduced load in a later run only. That run is repeated."""
        summary = self.run(request)
        if not default_load.is_reduced_for_speed(summary) or default_load.is_reduced_for_speed(pilot):
            return summary
        words = [*request.words, default_load.BATCH_SIZE_FLAG, str(default_load.batch_size(pilot))]
        return self.run(replace(request, name=f"{request.name}-usual-load", words=words))

    def _keep(self, run: str, summary: Summary, pilots: dict[str, Summary]) -> None:
        sides.check_unchanged(run[-1], pilots[run[-1]], run, summary)
        self._runs[run] = summary

    def _measure_in_turns(self, number: int, pilots: dict[str, Summary]) -> None:
        for request in self._round(number):
            summary = self._run_with_load_of(request, pilots[request.name[-1]])
            self._keep(request.name, summary, pilots)
            doubted = caveats.doubted([summary])
            say(
                f"round {number} of {self._rounds}  {request.name[-1]} {summary['ops_per_sec']:>14,.0f} ops/s  "
                f"{summary['verdict']}  p99 {summary['latency_us']['p99'] / 1e3:.3f} ms  "
                f"{summary['in_progress_mean']:,.0f} in flight" + (f"  in doubt: {doubted}" if doubted else "")
            )

    def _measure_together(self, number: int, pilots: dict[str, Summary]) -> None:
        requests = self._round(number)
        summaries = self.run_together(requests, lambda jobs: interleaved.run_round(number, dict(zip("AB", jobs))))
        for request, summary in zip(requests, summaries):
            self._keep(request.name, summary, pilots)
        say(f"round {number} of {self._rounds}  B / A {interleaved.ratios(summaries)[0]:.3f}")

    def sum_up(self) -> int:
        runs = self._runs
        notices = conclusion.notices(self._sides, runs)
        if self._is_interleaved:
            notices.insert(0, interleaved.NOTICE)
            said, code = conclusion.conclude_interleaved(list(runs.values()), self._allowed)
        else:
            said, code = conclusion.conclude(list(runs.values()), self._allowed, self._latency_allowed)
        settings = turns_page.settings_table(dict(zip("AB", runs.values())))
        chart = {
            "sides": [self._names[run[-1]] for run in runs],
            "interleaved": self._is_interleaved,
            "ratios": conclusion.ratios(runs, self._is_interleaved),
        }
        sentences = [*self._names.values(), *(f"{sentence}." for sentence in (said[-1], *said[:-1]))]
        title = "Comparison of A and B"
        turns_page.write_files(
            self.folder.path, self.argv, sentences, notices, runs, settings, title=title, chart=chart
        )
        self.report()
        say("\n".join((*notices, *said)))
        return code
