"""Finds the highest rate that keeps a percentile of the latency below a limit, and draws latency over throughput.

A closed loop finds the highest throughput. Open loops then measure the curve, narrow the limit's rate to 3 % of that throughput,
and repeat the rates on both sides. Words after -- are flags of each run, which uses the same nodes as any other. With
--hosts HOST:PORT or --target redis://HOST:PORT among them, one client on this machine measures that store. --clients N or
--hosts-file uses the nodes instead.
"""

from __future__ import annotations

import argparse
import re
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from bench.launcher.command_line import properties
from bench.launcher.command_line.arguments import located
from bench.launcher.command_line.arguments import parse as parse_launcher_args
from bench.launcher.common import config_file, installation, sudo_user
from bench.launcher.common.errors import UsageError
from bench.launcher.common.terminal import copied_to, say, set_status
from bench.launcher.run.plan import flag_value
from bench.launcher.study.analysis import description, turns_page
from bench.launcher.study.analysis.description import Labelled
from bench.launcher.study.engine import logout, measurement, progress, time_estimate
from bench.launcher.study.engine.measurement import InvalidRun, Summary
from bench.launcher.study.grid_studies import arguments
from bench.launcher.study.grid_studies.presets import QUICK_RECORDS, TESTBED_WARMUP_SECS_MIN
from bench.launcher.study.grid_studies.study_dir import LOG
from bench.launcher.study.knee_study import closed_loop, knee_search
from bench.launcher.study.knee_study.knee_search import Point, Search
from plots import caveats
from plots.units import many, ms_text, ops_text

PERCENTILES = ("p50", "p90", "p95", "p99", "p999")
MICROS = {"us": 1.0, "ms": 1e3, "s": 1e6}
# A store that cannot keep up may break these rules. Such a run is INVALID, and only ends the curve.
OVERLOAD_RULES = {"failed", "nothing-measured", "refused", "unknown", "counts-not-told", "served-otherwise", "wrong-mix"}
# A run must have this many operations beyond the percentile.
TAIL_OPERATIONS_MIN = 3
QUOTING_FLAGS = ("--server-args", "--client-args")
# The usual number of runs without repetitions.
RUNS_USUAL = 11
# Aliases for scripts that import them from this module.
STEP, REACHED, RUNS_MAX = knee_search.STEP, knee_search.REACHED, knee_search.RUNS_MAX

# Executes a run with these flags and the directory for its files.
Start = Callable[[list[str], Path], Summary]


def duration(text: str) -> float:
    """Converts `5ms` to microseconds."""
    found = re.fullmatch(r"(\d+\.?\d*)(us|ms|s)", text)
    if not found or not float(found[1]):
        raise argparse.ArgumentTypeError(f"{text!r} is no time; allowed are times like 500us, 5ms and 1s")
    return float(found[1]) * MICROS[found[2]]


def _parse(own: list[str]) -> argparse.Namespace:
    parser = measurement.parser("knee", __doc__ or "")
    limits = parser.add_mutually_exclusive_group(required=True)
    for name in PERCENTILES:
        limits.add_argument(f"--{name}", type=duration, metavar="TIME", help="the limit, like 5ms")
    parser.add_argument("--quick", action="store_true", help="short runs with few records")
    for flag, text in (
        ("--repetitions", f"runs of each rate next to the limit ({knee_search.REPETITIONS})"),
        ("--secs", "seconds that each run measures (10, with --quick 2)"),
        ("--warmup-secs", "seconds before the measured ones (2, with --quick 1)"),
        ("--name", "the study's name, below --studies (knee)"),
        ("--server-args", "flags for every batchkv-server, in one quoted string"),
        ("--client-args", "flags for every batchkv-client, in one quoted string"),
    ):
        parser.add_argument(flag, type=partial(arguments.convert, flag), help=text)
    # argparse would take a quoted string of a single flag for a flag.
    words = iter(own)
    return parser.parse_args([f"{word}={next(words, '')}" if word in QUOTING_FLAGS else word for word in words])


def _asked(flags: list[str]) -> description.Settings:
    """The settings that the flags of a run ask for, with those in quoted strings and in its --config file."""
    outer = [word for before, word in zip(["", *flags], flags) if before not in QUOTING_FLAGS]
    config = flag_value(outer, "--config")
    filed = config_file.read(located(Path(config).expanduser()), (), ()) if config else []
    # The fourth positional argument is such a string, too.
    quoted = [part for word in outer if re.match(r"--?[\w-]+ ", word) for part in description.split(word)]
    return description.label_of(filed) | description.label_of(quoted) | description.label_of(flags)


def _run_flags(typed: argparse.Namespace, given: list[str]) -> list[str]:
    """The flags after --, with those of the study, and with its defaults where both leave them open."""
    chosen = {"--secs": typed.secs, "--warmup-secs": typed.warmup_secs, "--server-args": typed.server_args}
    flags = [*given, *description.split(typed.client_args or "")]
    flags += [word for flag, value in chosen.items() if value is not None for word in (flag, str(value))]
    asked = _asked(flags)
    defaults = description.label_of(measurement.SHORT)
    if typed.quick:
        defaults |= {"secs": "2", "warmup-secs": "1", "records": str(QUICK_RECORDS)}
    if "testbed" in asked:
        defaults["warmup-secs"] = str(TESTBED_WARMUP_SECS_MIN)
    return [*flags, *(word for name, value in defaults.items() if name not in asked for word in (f"--{name}", value))]


def main(argv: list[str]) -> int:
    own, flags = measurement.split(argv)
    typed = _parse(own)
    flags = _run_flags(typed, flags[len(measurement.SHORT) :])
    fails_on_doubt = _asked(flags).get("fail-on-doubt") == "true"
    if fails_on_doubt:  # other runs than the best overload the store on purpose
        flags = [word for word in flags if word != "--fail-on-doubt"]
        flags.append("--no-fail-on-doubt")  # overrides a config file
    percentile = next(name for name in PERCENTILES if getattr(typed, name))
    property_files, pairs, others = properties.split(flags)
    given = properties.read(property_files, pairs, Path)
    if "rate" in _asked(flags) or given.get("target", "0").strip() != "0":
        raise UsageError("knee chooses the rate of each run: leave --rate out, and YCSB's target")
    asked = _asked(others).keys()
    has_store = bool({"hosts", "target"} & asked) and not {"clients", "hosts-file"} & asked
    if "hosts" in asked and not has_store and "servers" not in asked:
        flags += ["--servers", "0"]
    if not {"hosts", "target"} & asked:
        properties.refuse_stores([f"{key}={value}" for key, value in given.items()])
    search = Search(getattr(typed, percentile), repetitions=typed.repetitions or knee_search.REPETITIONS)
    runs: dict[str, Summary] = {}
    with logout.connected([] if has_store else [parse_launcher_args(flags)]):
        logout.announce(progress.duration(_runs_expected(search) * time_estimate.of_run([*measurement.SHORT, *flags])))
        start = _starter(typed, flags, has_store)
        files = turns_page.new_directory(typed.studies.absolute(), typed.name or "knee")
        with copied_to(files / LOG):
            try:
                _measure(search, percentile, flags, start, files, runs)
            finally:
                set_status("")
                if search.curve:
                    write_page(files, argv, search, percentile, runs)
                sudo_user.hand_over(files)
            return _conclude(search, percentile, list(runs.values()), fails_on_doubt)


def _measure(search: Search, percentile: str, flags: list[str], start: Start, files: Path, runs: dict[str, Summary]) -> None:
    """Adds each run to `search` and `runs`, so that they outlast an error."""
    clients = 1
    began = time.monotonic()
    while (rate := search.next_rate()) is not None:
        # --rate is that of each client.
        offered = ["--rate", f"{rate / clients:.2f}"] if rate else []
        words = [*flags, *offered] if rate else closed_loop.flags_of(flags, files)
        if runs:  # the first client may ask a question
            left = max(1, _runs_expected(search) - len(runs))
            run_secs = (time.monotonic() - began) / len(runs)
            set_status(f"run {len(runs) + 1} of about {len(runs) + left}; about {progress.duration(left * run_secs)} left")
        summary = _run(start, words, files / str(len(runs)))
        name = f"{len(runs)}: {' '.join(offered) or 'closed loop'}"
        check(runs | {name: summary}, offered)
        runs[name] = summary
        if not rate:
            clients = summary["clients"]
            search.rate_min = _rate_min(percentile, summary)
        search.points.append(_point(rate, summary, percentile))
        say(_run_line(search, percentile, summary))


def _runs_expected(search: Search) -> int:
    return RUNS_USUAL + 2 * (search.repetitions - 1)


def _rate_min(percentile: str, summary: Summary) -> float:
    tail_share = 1 - float(f"0.{percentile.removeprefix('p')}")
    return TAIL_OPERATIONS_MIN / tail_share / float(summary["flags"]["secs"])


def _conclude(search: Search, percentile: str, runs: list[Summary], fails_on_doubt: bool) -> int:
    """Prints the result, and returns the exit code."""
    drawn(search, percentile)
    best = search.best
    doubted = caveats.doubted([runs[search.points.index(best)]]) if best else ""
    if doubted:
        say(f"in doubt at the knee: {doubted}")
    if not best:
        say(f"the lowest rate was {ops_text(search.curve[0].rate)} ops/s; a lower one may need more --secs for its {percentile}")
    say(conclusion(search, percentile))
    if not best:
        return 1
    return measurement.NOT_VALID if doubted and fails_on_doubt else 0


def _starter(typed: argparse.Namespace, flags: list[str], has_store: bool) -> Start:
    if has_store:
        directory = _asked(flags).get("bin-dir")
        return partial(measurement.run_client, Path(directory) if directory else measurement.programs(typed))
    has_programs = {"bin-dir", "kubernetes"} & _asked(flags).keys()
    programs = [] if has_programs else ["--bin-dir", str(measurement.programs(typed))]
    return lambda words, files: measurement.run_cluster(installation.LAUNCHER, [*words, *programs], files)


def _run(start: Start, words: list[str], files: Path) -> Summary:
    """Raises a LaunchError for an INVALID run, unless its rate was too high."""
    try:
        return start(words, files)
    except InvalidRun as invalid:
        if "rate-missed" in _rules(invalid.summary) and invalid.faults <= OVERLOAD_RULES and invalid.summary["latency_us"]:
            return invalid.summary
        raise


def _rules(summary: Summary) -> set[str]:
    return {found["rule"] for found in summary.get("findings", ())}


def _point(rate: float, summary: Summary, percentile: str) -> Point:
    has_kept_up = not {"rate-missed", "dropped-arrivals"} & _rules(summary)
    return Point(rate, summary["ops_per_sec"], summary["latency_us"][percentile], has_kept_up)


def _run_line(search: Search, percentile: str, summary: Summary) -> str:
    point = search.points[-1]
    if not point.rate:
        remark = "closed loop, no proof of a latency"
    elif not point.has_kept_up:
        remark = f"missed {point.rate:,.0f} ops/s" + (", INVALID" if summary["verdict"] == "INVALID" else "")
    else:
        remark = "good" if search.is_good(point) else "over the limit"
    latency = f"{percentile} {point.latency_us / 1e3:>9.3f} ms"
    return f"{point.throughput:>14,.0f} ops/s  {latency}  {summary['in_progress_mean']:>9,.0f} in flight  {remark}"


def check(runs: dict[str, Summary], offered: list[str]) -> None:
    """Raises Mislabelled unless the last run differs from the first one only by the offered rate."""
    summaries = list(runs.values())
    if summaries[-1]["verdict"] == "INVALID":  # its summary may be incomplete
        return
    last = Labelled("the last run", description.label_of(offered) or {"rate": "none"}, description.describe(summaries[-1]))
    description.check_label(last)
    # -numClients and -batchSize bound the operations in flight only in a closed loop.
    description.check_no_more(Labelled("the first run", {}, description.describe(summaries[0])), last, ["in-flight"])


def conclusion(search: Search, percentile: str) -> str:
    if search.best is None:
        return f"no rate keeps {percentile} below {search.limit_us / 1e3:g} ms"
    return f"knee {search.best.throughput:.2f} ops/s with {percentile} of {search.best.latency_us / 1e3:.3f} ms"


def write_page(files: Path, argv: list[str], search: Search, percentile: str, runs: dict[str, Summary]) -> None:
    name = percentile.replace("p999", "p99.9")
    limit = f"{name} latency below {ms_text(search.limit_us / 1e3)} ms"
    best = search.best
    result = f"No rate keeps the {limit}."
    if best:
        repeated = search.runs_at(best.rate)
        result = (
            f"The highest throughput within the limit is {ops_text(best.throughput)} ops/s, with a {name} of "
            f"{ms_text(best.latency_us / 1e3)} ms. At that rate {sum(map(search.is_good, repeated))} of "
            f"{many(len(repeated), 'run')} kept the limit."
        )
    peak = f"The closed loop reached {ops_text(search.points[0].throughput)} ops/s. Its latency omits stalls, so it is not drawn."
    notices = [] if search.next_rate() is None else ["The search ended early, so this result is not final."]
    chart = {
        "percentile": percentile,
        "limit_us": search.limit_us,
        "best_run": search.points.index(best) if best else None,
        "median_runs": list(map(search.points.index, search.curve)),
    }
    settings = turns_page.settings_table(dict(zip(("first run", "first open loop"), runs.values())))
    title = f"Highest throughput with a {limit}"
    turns_page.write(files, ["knee", *argv], [result, peak], notices, runs, settings, title=title, chart={"search": chart})


def drawn(search: Search, percentile: str) -> None:
    """Draws latency over throughput, as bars. They end at twice the limit, unless the whole curve lies beyond that."""
    latencies = [point.latency_us for point in search.curve]
    longest = min(max(latencies, default=0), 2 * max(search.limit_us, min(latencies, default=0)))
    say(f"\n{'ops/s':>14}  {percentile}")
    for point in search.curve:
        bar = "#" * 49 + ">" if point.latency_us > longest else "#" * max(1, round(50 * point.latency_us / longest))
        missed = "" if point.has_kept_up else f", missed {point.rate:,.0f} ops/s"
        say(f"{point.throughput:>14,.0f}  {bar} {point.latency_us / 1e3:.3f} ms{missed}")
