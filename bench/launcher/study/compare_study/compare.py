"""Measures two programs in turns, A B B A, and says whether B is faster.

A and B are each one of these, in one quoted text:
  redis://HOST:PORT     a running store, with more flags of batchkv-client if it needs them
  '--engine dashmap'    flags of a run, also '--store mine.toml'
  main~3, v1.0, 3f2a1c  a commit, and flags of its runs; it needs a checkout, and is built in a directory of its own

If both are directories of runs or of studies, like studies/before, their saved results are compared, and nothing is measured.

Words after -- are flags of each run. A running store gets one client on this machine, unless they have --clients or --hosts-file.

--interleaved decides differences of a few per cent on a noisy machine. Both sides run at once, and take turns every 100 ms. It compares
only throughput, of servers in memory on this machine that form no cluster.

Exit codes: 0 done, and no threshold is exceeded; 1 B is certainly worse than a threshold allows, or a run failed; 2 wrong usage, or
the sides do not differ as labelled; 3 the runs vary too much to decide whether a threshold is exceeded.
"""

from __future__ import annotations

import argparse
import math
import shlex
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial
from itertools import cycle
from pathlib import Path
from statistics import geometric_mean, median

from bench.launcher.command_line import properties
from bench.launcher.common import installation
from bench.launcher.common.errors import LaunchError, UsageError
from bench.launcher.common.passwords import hidden
from bench.launcher.common.terminal import say
from bench.launcher.programs import tools
from bench.launcher.study.analysis import default_load, description, turns_page
from bench.launcher.study.analysis.description import Labelled, Mislabelled
from bench.launcher.study.analysis.metrics import METRICS
from bench.launcher.study.compare_study import interleaved
from bench.launcher.study.compare_study.comparison import (
    ORDER,
    PASSED,
    REGRESSED,
    ROUNDS_MIN,
    UNDECIDED,
    compared,
    gate,
    of_ratios,
)
from bench.launcher.study.compare_study.time_slices import ProcessHook
from bench.launcher.study.engine import measurement
from bench.launcher.study.engine.measurement import Summary
from plots import caveats, deployment
from plots.units import ms_text

# As many as a summary has.
COMMIT_DIGITS = 12
ROUNDS_DEFAULT = 5
PERCENTILES = ("p50", "p99")
# Percentiles vary more than throughput does, so their default threshold is wider.
LATENCY_ALLOWED = 0.25
# The settings that ask for a load, and those that multiply it.
LOAD = {"tasks", "batch-size", "window", "in-flight", "clients"}
MULTIPLIERS = {"servers", "partitions", "replicas", "target", "hosts", "store"}
# Files and properties may ask for a load too.
INDIRECT = {"config", "P", "p"}
# Operations in flight that differ by more than this factor are unequal.
LOAD_RATIO_MAX = 1.25
GATE_TEXTS = {
    PASSED: "gate: passed",
    REGRESSED: "gate: failed, B is worse than a threshold allows",
    UNDECIDED: "gate: undecided, an interval includes its threshold; use more --rounds or longer runs",
}


@dataclass(frozen=True)
class Side:
    """A or B."""

    words: list[str]
    start: Callable[..., Summary]  # with all flags and the directory for the run's files; a launcher also takes `on_start`
    commit: str = ""
    bound: tuple[str, ...] = ()  # the flags that make the load equal

    @property
    def label(self) -> description.Settings:
        commits = dict.fromkeys(("commit", "server commit"), self.commit) if self.commit else {}
        return description.label_of(self.words) | commits

    def run(self, common: list[str], seed: int, files: Path, on_start: ProcessHook | None = None) -> Summary:
        defaults = description.label_of([*measurement.SHORT, "--seed", str(seed)])
        typed = description.label_of([*self.words, *common])
        left_open = [f"--{name}={value}" for name, value in defaults.items() if name not in typed]
        start = partial(self.start, on_start=on_start) if on_start else self.start
        return start([*self.words, *common, *left_open, *self.bound], files)


def share(text: str) -> float:
    """Converts `3%` or `0.03`."""
    value = float(text.removesuffix("%")) / (100 if text.endswith("%") else 1)
    if not 0 <= value < 1:
        raise ValueError
    return value


def rounds(text: str) -> int:
    if int(text) < ROUNDS_MIN:
        raise argparse.ArgumentTypeError(f"allowed are {ROUNDS_MIN} and more")
    return int(text)


def side(text: str, programs: Callable[[], Path], studies: Path, has_properties: bool = False) -> Side:
    """The program that a text describes; raises a UsageError. `has_properties` says that the flags of both sides have some."""
    words = description.split(text)
    if has_properties or properties.are_given(words):
        words = properties.spelled_out(words)
    if not words:
        raise UsageError("a side is empty, but A and B are a store, flags or a commit. For the defaults, name one, like '--keys decimal'")
    if "://" in words[0] and not words[0].startswith("-"):
        return Side(["--target", *words], lambda flags, files: measurement.run_client(programs(), flags, files))
    if not words[0].startswith("-"):
        sources = checkout(words[0], studies)
        return Side(words[1:], partial(measurement.run_cluster, sources / "run-cluster.sh"), sources.name[:COMMIT_DIGITS])

    def run(flags: list[str], files: Path, **hooks: ProcessHook) -> Summary:
        own = [] if "bin-dir" in description.label_of(flags) else ["--bin-dir", str(programs())]
        return measurement.run_cluster(installation.LAUNCHER, [*flags, *own], files, **hooks)

    return Side(words, run)


def checkout(revision: str, studies: Path) -> Path:
    """A directory with the sources of a commit."""
    # Commits before 0.1.3 have no .gitattributes, so their scripts would get the line ends of Windows.
    git = ["git", "-C", str(tools.CHECKOUT), "-c", "core.autocrlf=false"]
    found = subprocess.run(
        [*git, "rev-parse", "--verify", "--quiet", f"{revision}^{{commit}}"], capture_output=True, text=True, check=False
    )
    if found.returncode != 0:
        raise UsageError(
            f"{revision!r} is no commit, no store like redis://HOST:PORT, no directory of results, and no flag: see compare --help. "
            "A store to start is written '--store NAME'"
        )
    directory = studies / "commits" / found.stdout.strip()
    if not (directory / "run-cluster.sh").is_file():
        made = subprocess.run(
            [*git, "worktree", "add", "--force", "--detach", str(directory), found.stdout.strip()],
            capture_output=True,
            text=True,
            check=False,
        )
        if made.returncode != 0:
            raise LaunchError(f"the sources of {revision} cannot be written: {made.stderr.strip()}")
    return directory


def check_flags(sides: dict[str, Side], common: list[str]) -> None:
    """Raises Mislabelled if a flag after -- would override a side's own."""
    for name, each in sides.items():
        for setting, value in description.label_of(common).items():
            if (own := each.label.get(setting, value)) != value:
                raise Mislabelled(f"{name} has {setting} {own}, but the flags after -- have {setting} {value}: leave one out")
    if sides["A"].label == sides["B"].label:
        say("A and B have the same label: this comparison shows the machine's noise")


def check(sides: dict[str, Side], summaries: dict[str, Summary], common: Sequence[str] = ()) -> None:
    """Raises Mislabelled unless the runs of both sides differ as their labels say, and in nothing else."""
    a, b = (Labelled(name, each.label, description.describe(summaries[name])) for name, each in sides.items())
    description.check_label(a)
    description.check_label(b)
    description.check_differ(a, b)
    is_bounded = sides["A"].bound or default_load.is_of_course([*sides["A"].words, *sides["B"].words, *common])
    allowed = ["in-flight"] if is_bounded else []
    if any(default_load.applies([*each.words, *common]) for each in sides.values()):
        allowed += default_load.SETTINGS
    description.check_no_more(a, b, allowed)


def probe(sides: dict[str, Side], common: list[str], files: Path) -> dict[str, Summary]:
    """A run of each side that does not count. It builds a commit, and finds wrong labels early."""
    summaries = {name: each.run(common, 0, files / name) for name, each in sides.items()}
    check(sides, summaries, common)
    return summaries


def load_is_labelled(sides: dict[str, Side], summaries: dict[str, Summary]) -> bool:
    """Whether the labels ask for different loads, or a rate sets the load."""
    has_rate = any("rate" in summary["flags"] for summary in summaries.values())
    return has_rate or bool(LOAD & {*description.differing(sides["A"].label, sides["B"].label)})


def with_same_base(sides: dict[str, Side], common: list[str]) -> dict[str, Side]:
    """If one side changes a part of the standard job, the other side gets that job instead of the default load."""
    for name, other in ("AB", "BA"):
        words = sides[name].words
        if not default_load.is_named([*words, *common]) and default_load.is_named_in_part(sides[other].words):
            say(f"{other} takes the rest of its load from the standard job, so {name} runs the standard job")
            return sides | {name: replace(sides[name], words=[*words, *default_load.STANDARD_BATCHES])}
    return sides


def common_load(sides: dict[str, Side], common: list[str], probes: dict[str, Summary]) -> list[str]:
    """The flags for the larger load, which keeps both sides busy, if their clients chose different ones; else none."""
    is_open = all(default_load.applies([*each.words, *common]) for each in sides.values())
    is_labelled = (LOAD | INDIRECT) & {*description.differing(sides["A"].label, sides["B"].label)}
    is_bounded = all({"in-flight", "rate"} & run["flags"].keys() for run in probes.values())
    if not is_open or is_labelled or is_bounded or default_load.flags_of(probes["A"]) == default_load.flags_of(probes["B"]):
        return []
    larger = max(probes.values(), key=lambda run: math.prod(int(run["flags"][name]) for name in default_load.SETTINGS))
    return default_load.flags_of(larger)


def with_equal_load(sides: dict[str, Side], common: list[str], probes: dict[str, Summary], files: Path) -> dict[str, Side]:
    """Gives both sides the same --in-flight if their servers or clients would multiply the load differently."""
    a, b = map(description.describe, probes.values())
    differences = {*description.differing(a, b), *description.differing(sides["A"].label, sides["B"].label)}
    are_both_bounded = "none" not in (a["in-flight"], b["in-flight"])
    if load_is_labelled(sides, probes) or are_both_bounded or not {*MULTIPLIERS, "in-flight"} & differences:
        return sides
    operations = min(math.prod(int(each[name]) for name in ("clients", "tasks", "batch-size", "window")) for each in (a, b))
    shares = {name: max(1, operations // summary["clients"]) for name, summary in probes.items()}
    loads = {name: default_load.pinned([*each.words, *common], probes[name]) for name, each in sides.items()}
    bounded = {name: replace(each, bound=(*loads[name], "--in-flight", str(shares[name]))) for name, each in sides.items()}
    try:
        probe(bounded, common, files)
    except LaunchError as error:
        say(f"the load cannot be made equal: {error}")
        return sides
    say(f"the sides would have unequal loads, so --in-flight bounds each side to {operations} operations")
    return bounded


def measure(sides: dict[str, Side], common: list[str], probes: dict[str, Summary], count: int, files: Path) -> dict[str, Summary]:
    """The runs of all rounds, by the names of their directories."""
    runs = {}
    for number in range(1, count + 1):
        for turn, name in enumerate(ORDER, start=1):
            run = f"{number}-{turn}-{name}"
            # Both sides of a round get the same operations.
            runs[run] = summary = sides[name].run(common, number, files / run)
            check_unchanged(name, probes[name], run, summary)
            say(
                f"round {number} of {count}  {name} {summary['ops_per_sec']:>14,.0f} ops/s  {summary['verdict']}  "
                f"p99 {summary['latency_us']['p99'] / 1e3:.3f} ms  {summary['in_progress_mean']:,.0f} in flight{_doubts(summary)}"
            )
    return runs


def _doubts(summary: Summary) -> str:
    doubted = caveats.doubted([summary])
    return f"  in doubt: {doubted}" if doubted else ""


def measure_interleaved(
    sides: dict[str, Side], common: list[str], probes: dict[str, Summary], count: int, files: Path
) -> dict[str, Summary]:
    """As `measure`, with one run of each side in a round."""
    for name, summary in probes.items():
        interleaved.check_settings(name, description.describe(summary))
    runs = {}
    for number in range(1, count + 1):
        jobs = {name: partial(each.run, common, number, files / f"{number}-{name}") for name, each in sides.items()}
        summaries = interleaved.run_round(number, jobs)
        for name, summary in summaries.items():
            runs[f"{number}-{name}"] = summary
            check_unchanged(name, probes[name], f"{number}-{name}", summary)
        say(f"round {number} of {count}  B / A {interleaved.ratios(summaries.values())[0]:.3f}")
    return runs


def check_unchanged(name: str, first: Summary, run: str, summary: Summary) -> None:
    """Raises Mislabelled if a run differs from the first one of its side."""
    labelled = Labelled(f"the first run of {name}", {}, description.describe(first))
    description.check_no_more(labelled, Labelled(run, {}, description.describe(summary)), ["in-flight"])


def notices(sides: dict[str, Side], runs: dict[str, Summary]) -> list[str]:
    """The differences that the labels do not show, and the labels that the runs do not confirm."""
    own = {name: [summary for run, summary in runs.items() if run.endswith(name)] for name in sides}
    first = {name: summaries[0] for name, summaries in own.items()}
    a, b = map(description.describe, first.values())
    said = [f"{name}: A has {a[name]}, B has {b[name]}" for name in description.differing(a, b) if name in a and name in b]
    if names := sorted(a.keys() ^ b.keys()):
        said.append(f"only one side reports {', '.join(names)}")
    labelled = {*description.differing(sides["A"].label, sides["B"].label)} - {"target"}
    if names := sorted(labelled - {"bin-dir", *a, *b}):
        said.append(f"the summaries do not report {', '.join(names)}, so they do not confirm that difference")
    if len({"latency_by_kind_us" in summary for summary in first.values()}) > 1:
        said.append("one side's client is of 0.1.1 or older and overstates the total latency: compare the service times")
    loads = [median(summary["in_progress_mean"] for summary in summaries) for summaries in own.values()]
    if max(loads) > LOAD_RATIO_MAX * min(loads) and not load_is_labelled(sides, first):
        said.append(f"the load is unequal: A had {loads[0]:,.0f} operations in flight and B {loads[1]:,.0f}; try a lower --in-flight")
    said += [notice for name, summaries in own.items() if (notice := deployment.client_notice(name, summaries))]
    return said


def conclude(runs: list[Summary], allowed: float | None, latency_allowed: float | None) -> tuple[list[str], int]:
    """The results in words, with the throughput last, and the exit code."""
    in_rounds = [runs[at : at + len(ORDER)] for at in range(0, len(runs), len(ORDER))]
    throughput = compared([[run["ops_per_sec"] for run in each] for each in in_rounds])
    # Reciprocals, so that a higher figure is better here too.
    latencies = {name: compared([[1 / run["latency_us"][name] for run in each] for each in in_rounds]) for name in PERCENTILES}
    said = [
        f"B's {name} latency is {found.inverse.ratio:.3f} times A's ({found.inverse.interval_text}): {found.verdict}"
        for name, found in latencies.items()
    ]
    said += _service_sentences(runs)
    gated = [] if allowed is None else [(throughput, allowed)]
    if latency_allowed is None and allowed is not None:
        latency_allowed = max(allowed, LATENCY_ALLOWED)
    if latency_allowed is not None:
        gated += [(found, 1 - 1 / (1 + latency_allowed)) for found in latencies.values()]
    code = gate(gated)
    return [*said, *([GATE_TEXTS[code]] if gated else []), str(throughput)], code


def _service_sentences(runs: list[Summary]) -> list[str]:
    """Each side's total beside its time on the wire and in the server. Geometric means have the printed ratios."""
    if not all(run.get("latency_parts_us") for run in runs):
        return []

    def millis(name: str, part: str) -> str:
        own = [run for run, side_name in zip(runs, cycle(ORDER)) if side_name == name]
        micros = [run["latency_us"] if part == "total" else run["latency_parts_us"][part] for run in own]
        return ", ".join(f"{each} {ms_text(geometric_mean(run[each] for run in micros) / 1e3)} ms" for each in PERCENTILES)

    return [f"{name}'s latency: {millis(name, 'total')}; on the wire and in the server: {millis(name, 'service')}" for name in "AB"]


def ratios(runs: dict[str, Summary], is_interleaved: bool) -> dict[str, float]:
    """The printed ratios of B to A, by the names of a study's metrics."""
    if is_interleaved:
        return {"throughput": geometric_mean(interleaved.ratios(runs.values()))}

    def mean(metric: str, side_name: str) -> float:
        return geometric_mean(filter(None, (METRICS[metric].of(summary) for run, summary in runs.items() if run.endswith(side_name))))

    return {metric: mean(metric, "B") / mean(metric, "A") for metric in ("throughput", "latency_p50_us", "latency_p99_us")}


def conclude_interleaved(runs: list[Summary], allowed: float | None) -> tuple[list[str], int]:
    throughput = of_ratios(interleaved.ratios(runs))
    if allowed is None:
        return [str(throughput)], PASSED
    code = gate([(throughput, allowed)])
    return [GATE_TEXTS[code], str(throughput)], code


def parse(own: list[str]) -> argparse.Namespace:
    parser = measurement.parser("compare", __doc__ or "")
    parser.add_argument("a", metavar="A", help="the program to compare with")
    parser.add_argument("b", metavar="B", help="the program that may be faster or slower")
    parser.add_argument("--interleaved", action="store_true", help="both sides run at once, and take turns every 100 ms")
    parser.add_argument(
        "--rounds", type=rounds, help=f"rounds of four runs ({ROUNDS_DEFAULT}), or of two interleaved ones ({interleaved.ROUNDS_DEFAULT})"
    )
    parser.add_argument("--fail-on-regression", type=share, metavar="SHARE", help="the throughput that B may lose, like 3%%")
    parser.add_argument(
        "--fail-on-latency", type=share, metavar="SHARE",
        help="how much B's p50 and p99 may rise; with --fail-on-regression that share, but at least 25%%",
    )  # fmt: skip
    typed = parser.parse_args(own)
    if typed.interleaved and typed.fail_on_latency is not None:
        parser.error("--interleaved measures no latency: leave it or --fail-on-latency out")
    typed.rounds = typed.rounds or (interleaved.ROUNDS_DEFAULT if typed.interleaved else ROUNDS_DEFAULT)
    return typed


def main(argv: list[str]) -> int:
    own, flags = measurement.split(argv)
    typed, common = parse(own), flags[len(measurement.SHORT) :]
    studies, programs = typed.studies.absolute(), cache(lambda: measurement.programs(typed))
    sides = {name: side(text, programs, studies, properties.are_given(flags)) for name, text in (("A", typed.a), ("B", typed.b))}
    named = [f"A: {hidden(typed.a)}", f"B: {hidden(typed.b)}"]
    say("\n".join((*named, f"flags of each run: {shlex.join(map(hidden, flags))}")))
    sides = with_same_base(sides, common)
    check_flags(sides, common)
    files = turns_page.new_directory(studies, "compare")
    probes = probe(sides, common, files / "probe")
    if load := common_load(sides, common, probes):
        say(f"the sides' default loads differ, so both get {shlex.join(load)}")
        common = [*common, *load]
        probes = probe(sides, common, files / "probe-load")
    sides = with_equal_load(sides, common, probes, files / "probe-in-flight")
    if typed.interleaved:
        runs = measure_interleaved(sides, common, probes, typed.rounds, files)
        noticed = [interleaved.NOTICE, *notices(sides, runs)]
        said, code = conclude_interleaved(list(runs.values()), typed.fail_on_regression)
    else:
        runs = measure(sides, common, probes, typed.rounds, files)
        noticed = notices(sides, runs)
        said, code = conclude(list(runs.values()), typed.fail_on_regression, typed.fail_on_latency)
    settings = turns_page.settings_table(dict(zip("AB", runs.values())))
    chart = {"sides": [named["AB".index(run[-1])] for run in runs], "interleaved": typed.interleaved}
    chart["ratios"] = ratios(runs, typed.interleaved)
    sentences = [*named, *(f"{sentence}." for sentence in (said[-1], *said[:-1]))]
    turns_page.write(files, ["compare", *argv], sentences, noticed, runs, settings, title="Comparison of A and B", chart=chart)
    say("\n".join((*noticed, *said)))
    return code
