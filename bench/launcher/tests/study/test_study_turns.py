"""The commands that measure in turns: their statistics and searches."""

from __future__ import annotations

import csv
import json
import math
import random
from collections.abc import Callable
from pathlib import Path

import pytest
from mock_runs import MockRuns

from bench.launcher.command_line.arguments import parse
from bench.launcher.common.errors import UsageError
from bench.launcher.study.compare_study import compare
from bench.launcher.study.compare_study.comparison import NOT_SIGNIFICANT, ORDER, Comparison, compared
from bench.launcher.study.knee_study import closed_loop, knee
from bench.launcher.study.knee_study.knee_search import RUNS_MAX, Point, Search
from bench.launcher.study.stores_study.faults import check_members, parse_event
from plots import comparison as comparison_page
from plots import turns

ROUNDS = 5
TRIES = 400


def speeds(draw: random.Random, memory: float, drift: float) -> list[float]:
    """The logarithms of a machine's speed in each run: each depends on the one before, and all drift."""
    level, found = draw.gauss(0, 1), []
    for run in range(ROUNDS * len(ORDER)):
        level = memory * level + math.sqrt(1 - memory**2) * draw.gauss(0, 1)
        found.append(0.03 * level + drift * run)
    return found


def measured(draw: random.Random, memory: float, drift: float, gain: float) -> Comparison:
    """Compares two programs, of which B is faster by `gain`."""
    figures = [
        1e6 * math.exp(speed) * (1 + gain * (ORDER[run % 4] == "B")) for run, speed in enumerate(speeds(draw, memory, drift))
    ]
    return compared([figures[at : at + 4] for at in range(0, len(figures), 4)])


def test_rounds_that_agree_more_closely_than_their_runs_show_no_difference() -> None:
    assert compared([[100, 104, 104, 100], [100, 104.1, 104, 100], [100, 104, 104, 100.1]]).verdict == "faster"
    assert compared([[100, 98, 110, 100], [100, 110, 98.1, 100], [94, 104, 104, 106]]).verdict == NOT_SIGNIFICANT


@pytest.mark.parametrize(("memory", "drift"), [(0, 0), (0.5, 0), (0.9, 0), (0.98, 0), (0, 0.02), (0.9, -0.02)])
def test_equal_programs_show_no_difference_in_19_of_20_comparisons(memory: float, drift: float) -> None:
    draw = random.Random(1)
    verdicts = [measured(draw, memory, drift, 0).verdict for _ in range(TRIES)]
    assert verdicts.count(NOT_SIGNIFICANT) >= 0.95 * TRIES


def test_a_faster_program_is_found() -> None:
    draw = random.Random(2)
    found = [measured(draw, 0.9, 0, 0.2) for _ in range(TRIES)]
    assert sum(one.verdict == "faster" for one in found) >= 0.95 * TRIES
    assert math.isclose(math.prod(one.ratio for one in found) ** (1 / TRIES), 1.2, rel_tol=0.01)


def test_a_regression_is_certain_and_larger_than_allowed() -> None:
    assert Comparison(0.95, 0.94, 0.96).is_regression(0.03)
    assert not Comparison(0.98, 0.97, 0.99).is_regression(0.03)
    assert not Comparison(0.95, 0.85, 1.06).is_regression(0.03)
    assert Comparison(0.5, 0.4, 0.6).smallest == pytest.approx(0.2)


@pytest.mark.parametrize("capacity", [1e3, 1e6])
@pytest.mark.parametrize("share", [0.1, 0.5, 0.9, 0.97])
def test_the_knee_of_a_queue_is_found(capacity: float, share: float) -> None:
    """The latency of a queue grows as 1 / (1 - load)."""
    search = Search(limit_us=100 / (1 - share))
    while (rate := search.next_rate()) is not None:
        load = min(rate or capacity, 0.999 * capacity)
        search.points.append(Point(rate, load, 100 / (1 - load / capacity)))
    assert len(search.points) <= RUNS_MAX
    assert search.best is not None
    assert share - 0.035 <= search.best.throughput / capacity <= share


def searched(measure: Callable[[float, Search], Point]) -> Search:
    """The closed loop reaches 1 M ops/s, far below the limit of 50 ms."""
    search = Search(50e3, [Point(0, 1e6, 6e3)])
    while (rate := search.next_rate()) is not None:
        search.points.append(measure(rate, search))
    return search


def test_a_closed_loop_proves_nothing_and_the_curve_is_whole() -> None:
    search = searched(lambda rate, _: Point(rate, rate, 781e3))
    assert search.best is None and search.curve[0].rate < 2e3 and search.curve[-1].rate == 1e6


def test_no_rate_is_too_low_for_its_percentile() -> None:
    search = Search(50e3, [Point(0, 140, 6e3)], rate_min=30)
    while (rate := search.next_rate()) is not None:
        search.points.append(Point(rate, rate, 781e3 if rate > 5 else 6e3))
    assert search.best is None and search.curve[0].rate == pytest.approx(30) and search.curve[-1].rate == 140


def test_open_loops_may_beat_the_closed_one() -> None:
    assert searched(lambda rate, _: Point(rate, min(rate, 4e6), 1)).best.rate == pytest.approx(4e6, rel=0.03)


@pytest.mark.parametrize("odd_rate", [400e3, 850e3])
def test_one_odd_run_decides_no_rate(odd_rate: float) -> None:
    def measure(rate: float, search: Search) -> Point:
        is_odd = rate == odd_rate and not search.runs_at(rate)
        return Point(rate, rate, 1 if (rate <= 5e5) != is_odd else 1e6)

    search = searched(measure)
    assert 470e3 <= search.best.rate <= 500e3 and len(search.runs_at(search.best.rate)) == 3


def test_a_limit_that_no_rate_keeps_ends_the_search() -> None:
    search = Search(limit_us=1)
    while (rate := search.next_rate()) is not None:
        search.points.append(Point(rate, rate or 1e6, 100))
    assert search.best is None
    assert len(search.points) <= RUNS_MAX


@pytest.mark.parametrize(
    ("read", "text", "value"), [(compare.share, "3%", 0.03), (compare.share, "0.1", 0.1), (knee.duration, "5ms", 5000)]
)
def test_shares_and_times_are_read_with_their_units(read: Callable[[str], float], text: str, value: float) -> None:
    assert read(text) == pytest.approx(value)


def test_a_side_that_is_nothing_is_named() -> None:
    with pytest.raises(UsageError, match="no commit, no store"):
        compare.side("frob", Path())


def test_events_of_a_store_have_a_member() -> None:
    events = parse_event("3s kill leader and 5s pause 2 1s")
    assert [(event.at_secs, event.action, event.target, event.secs) for event in events] == [
        (3, "kill", "leader", None), (5, "pause", "2", 1),
    ]  # fmt: skip
    for text in ("3s drain 1", "3s kill directory"):
        with pytest.raises(UsageError, match="use kill, stop, restart, pause"):
            parse_event(text)
    with pytest.raises(UsageError, match="the members 0 to 2"):
        check_members(parse_event("3s kill 7"), 3)


def test_two_noisy_rounds_ask_for_more_instead_of_an_absurd_figure() -> None:
    said = str(compared([[100, 150, 140, 100], [100, 70, 80, 100]]))
    assert "too few rounds" in said and said.endswith(
        "the smallest detectable difference is over 100%, so use more --repetitions"
    )


@pytest.mark.parametrize(("b", "tasks"), [("--threads 4", {"16"}), ("--tasks 2", {"8", "2"}), ("--partitions 4", {"8"})])
def test_compare_equalises_default_loads_and_has_a_chart(b: str, tasks: set, runs: MockRuns) -> None:
    assert runs.study("compare", "--threads 2", b, "--repetitions", "2") == 0
    assert {summary["flags"]["tasks"] for summary in runs.summaries[-8:]} == tasks
    assert turns.make(runs.studies / "compare").images
    assert f"B: {b}".replace("--", "- -") in (runs.studies / "compare/compare.svg").read_text()


@pytest.mark.parametrize("slow_from_run", [0, 4])
def test_compare_gives_both_sides_one_load_if_a_store_is_slow(slow_from_run: int, runs: MockRuns) -> None:
    runs.is_slow = lambda given: given["threads"] == "1" and len(runs.summaries) >= slow_from_run
    assert runs.study("compare", "--threads 2", "--threads 1", "--repetitions", "2") == 0
    counted = json.loads((runs.studies / "compare/page.json").read_text())["runs"]
    assert {run["flags"]["batch-size"] for run in counted} == {"2048" if slow_from_run else "4"}


def test_knee_offers_each_client_its_share_and_has_a_chart_and_a_table(runs: MockRuns) -> None:
    flags = ["--local", "--clients", "2", "--linger", "0", "--client-args", "--arrivals poisson --seed 3"]
    assert runs.study("knee", "--p99", "5.5ms", "--", *flags) == 0
    page = turns.make(runs.studies / "knee")
    assert page.images and "within the limit, 550 k ops/s" in (runs.studies / "knee/knee.svg").read_text()
    assert [column.name for column in page.tables[0].columns if column.name.startswith("p")] == ["p50 ms", "p99 ms"]
    rows = list(csv.DictReader((runs.studies / "knee/results.csv").read_text().splitlines()))
    assert len(rows) == len(runs.summaries) and [row["rate"] for row in rows].count("275000.00") == 3


def test_no_rate_is_offered_above_the_first_that_is_missed() -> None:
    search = searched(lambda rate, _: Point(rate, rate if rate < 2e5 else 4e10 / rate, 1))
    assert max(point.rate for point in search.points) == 250e3 and 180e3 < search.best.rate < 200e3


def test_a_rate_that_is_missed_once_does_not_end_the_curve() -> None:
    search = searched(lambda rate, so_far: Point(rate, 1 if len(so_far.points) == 2 else min(rate, 9e5), 1))
    assert search.best.rate == pytest.approx(9e5, rel=0.04)


def test_the_curve_of_knee_leaves_missed_rates_out(runs: MockRuns, monkeypatch: pytest.MonkeyPatch) -> None:
    def collapse(summary: dict) -> None:
        if "rate" in summary["flags"] and summary["ops_per_sec"] > 3e5:
            summary |= {"ops_per_sec": 1e4, "findings": [{"rule": "rate-missed", "reason": ""}]}

    runs.on_run = collapse
    runs.study("knee", "--p99", "1s", "--local")
    lines = []
    monkeypatch.setattr(turns, "legend_below", lambda figure: lines.extend(figure.axes[0].get_lines()))
    turns.make(runs.studies / "knee")
    rates = {line.get_label(): list(line.get_xdata()) for line in lines}
    assert rates["open loop"] == sorted(rates["open loop"]) and set(rates["offered rate missed"]) == {1e4}


def test_saved_searches_are_compared_at_their_limits(runs: MockRuns) -> None:
    for limit in ("2.75ms", "5.5ms"):
        runs.study("knee", "--p99", limit, "--name", limit, "--", "--local")
    assert runs.study("compare", "studies/2.75ms", "studies/5.5ms") == 0
    comparison_page.make(runs.studies / "compare")
    found = json.loads((runs.studies / "compare/comparison.json").read_text())
    assert found["ratios"]["throughput"] == pytest.approx(2, rel=0.1)
    assert found["notices"][-1].startswith("The limits differ") and (runs.studies / "compare/knee.svg").is_file()


@pytest.mark.parametrize(("rule", "goes_on"), [("unknown", True), ("wrong-values", False)])
def test_knee_outlasts_an_overload_but_no_other_fault(rule: str, goes_on: bool, runs: MockRuns) -> None:
    def overload(summary: dict) -> None:
        if "rate" in summary["flags"] and summary["ops_per_sec"] > 8e5:
            missed = {"rule": "rate-missed", "kind": "doubt", "figure": "offered rate and latency"}
            summary |= {"verdict": "INVALID", "reasons": [rule], "findings": [{"rule": rule, "kind": "fault"}, missed]}

    runs.on_run = overload
    assert runs.study("knee", "--p99", "1s", "--", "--hosts", "mock:1") == (0 if goes_on else 1)
    assert ("ended early" in (runs.studies / "knee/page.json").read_text()) != goes_on


def test_knee_finds_the_rate_above_which_a_store_sheds_load(runs: MockRuns) -> None:
    def shed(summary: dict) -> None:
        share = 0.01 if summary["ops_per_sec"] > 4e5 else 0.0
        findings = [{"rule": "unknown", "reason": "shed"}]
        summary |= {"verdict": "INVALID", "reasons": ["shed"], "findings": findings, "failed_share": share}

    runs.on_run = shed
    assert runs.study("knee", "--p99", "1s", "--", "--hosts", "mock:1") == 0
    page = json.loads((runs.studies / "knee/page.json").read_text())
    assert 3.7e5 < page["runs"][page["search"]["best_run"]]["ops_per_sec"] <= 4e5
    assert page["notices"][0].startswith("The run at the knee is INVALID")
    turns.make(runs.studies / "knee")
    assert "1.00 % failed" in (runs.studies / "knee/knee.svg").read_text()


def test_the_closed_loop_gets_no_flag_of_an_open_one_from_anywhere(tmp_path: Path) -> None:
    config = tmp_path / "run.toml"
    config.write_text('replicas = 3\narrivals = "poisson"\n')
    flags = ["2", "2", "", "-linger 1 -secs 3", "--linger=0", "--local", f"--config={config}"]
    *words, copy = closed_loop.flags_of(flags, tmp_path)
    assert words == ["2", "2", "", "-secs 3", "--local", "--config"] and Path(copy).read_text().strip() == "replicas = 3"


def test_knee_obeys_its_config_file(runs: MockRuns, tmp_path: Path) -> None:
    config = tmp_path / "run.toml"
    config.write_text('client-args = "--arrivals poisson --warmup-secs 7"\nfail-on-doubt = true\nlocal = true\n')
    words = ["--p99", "5ms", "--", "--config", str(config)]
    assert runs.study("knee", *words) == 0
    first = runs.summaries[0]["flags"]
    assert "warmup-secs" not in first and first["fail-on-doubt"] == "false"
    assert "poisson" not in (runs.studies / "knee/closed-loop-run.toml").read_text()
    config.write_text("rate = 100\n")
    with pytest.raises(UsageError, match="leave --rate out"):
        runs.study("knee", *words)


def test_the_closed_loop_finds_the_files_beside_its_config_file(tmp_path: Path) -> None:
    (tmp_path / "copies").mkdir()
    (tmp_path / "nodes").touch()
    (tmp_path / "run.toml").write_text('hosts-file = "nodes"\nlinger = 1\n')
    words = closed_loop.flags_of(["--config", str(tmp_path / "run.toml")], tmp_path / "copies")
    assert parse(words).hosts_file == tmp_path / "nodes"
