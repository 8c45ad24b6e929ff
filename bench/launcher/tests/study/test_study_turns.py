"""The commands that measure in turns: their statistics and searches."""

from __future__ import annotations

import csv
import json
import math
import random
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path

import pytest

from bench.launcher.common.errors import UsageError
from bench.launcher.study.analysis import turns_page
from bench.launcher.study.analysis.description import label_of
from bench.launcher.study.compare_study import compare, saved_results
from bench.launcher.study.compare_study.comparison import NOT_SIGNIFICANT, ORDER, Comparison, compared
from bench.launcher.study.engine import measurement
from bench.launcher.study.knee_study import closed_loop, knee
from bench.launcher.study.knee_study.knee import RUNS_MAX, Point, Search
from bench.launcher.study.stores_study.faults import parse_event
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
    ("parse", "text", "value"), [(compare.share, "3%", 0.03), (compare.share, "0.1", 0.1), (knee.duration, "5ms", 5000)]
)
def test_values(parse: Callable[[str], float], text: str, value: float) -> None:
    assert parse(text) == pytest.approx(value)


def test_a_side_that_is_nothing_is_named() -> None:
    with pytest.raises(UsageError, match="no commit, no store"):
        compare.side("frob", lambda: compare.tools.CHECKOUT, compare.tools.CHECKOUT)


def test_events_of_a_store_have_a_member() -> None:
    events = parse_event("3s kill leader and 5s pause 2 1s")
    assert [(event.at_secs, event.action, event.target, event.secs) for event in events] == [
        (3, "kill", "leader", None), (5, "pause", "2", 1),
    ]  # fmt: skip
    for text in ("3s drain 1", "3s kill directory", "3s kill 7"):
        with pytest.raises(UsageError, match="kill, stop, pause"):
            parse_event(text)


def test_two_noisy_rounds_ask_for_more_instead_of_an_absurd_figure() -> None:
    said = str(compared([[100, 150, 140, 100], [100, 70, 80, 100]]))
    assert "too few rounds" in said and said.endswith("the smallest detectable difference is over 100%, so use more --rounds")


@pytest.fixture
def loads(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The tasks of each run of a mock client, whose default load depends on its other flags."""
    seen = []

    def run(_programs: Path, words: list[str], _files: Path) -> dict:
        given = label_of(words)
        tasks = "128" if given.keys() & {"rate", "in-flight"} else {"4": "16"}.get(given.get("threads"), "8")
        flags = {"tasks": tasks, "batch-size": "2048", "window": "1"} | given
        flags.pop("config", None)  # no summary reports it
        seen.append(flags["tasks"])
        clients = int(flags.get("clients", 1))
        rate = 1e6
        if "rate" in flags:
            rate = clients * float(flags["rate"])
            flags["rate-load"] = "true"
        else:
            assert not flags.keys() & {"linger", "arrivals"}
        latency = {"p50": 100, "p99": rate / 100}
        nodes = {"clients": clients, "per_server": [{}]}
        return nodes | {"flags": flags, "ops_per_sec": rate, "latency_us": latency, "in_progress_mean": 1, "verdict": "VALID"}

    monkeypatch.setattr(measurement, "programs", lambda _: Path())
    monkeypatch.setattr(measurement, "run_client", run)
    monkeypatch.setattr(measurement, "run_cluster", run)
    monkeypatch.setattr(turns_page, "report", lambda _: True)
    return seen


@pytest.mark.parametrize(("b", "tasks"), [("--threads 4", {"16"}), ("--tasks 2", {"8", "2"}), ("--partitions 4", {"8"})])
def test_compare_equalises_default_loads_and_has_a_chart(b: str, tasks: set, loads: list[str], tmp_path: Path) -> None:
    assert compare.main(["--threads 2", b, "--rounds", "2", "--studies", str(tmp_path)]) == 0
    assert set(loads[-8:]) == tasks
    assert turns.make(tmp_path / "compare").images and f"B: {b}".replace("--", "- -") in (tmp_path / "compare/compare.svg").read_text()


def test_knee_offers_each_client_its_share_and_has_a_chart_and_a_table(loads: list[str], tmp_path: Path) -> None:
    flags = ["--local", "--clients", "2", "--linger", "0", "--client-args", "--arrivals poisson --seed 3"]
    assert knee.main(["--p99", "5.5ms", "--studies", str(tmp_path), "--", *flags]) == 0
    assert turns.make(tmp_path / "knee").images and "within the limit, 550 k ops/s" in (tmp_path / "knee/knee.svg").read_text()
    rows = list(csv.DictReader((tmp_path / "knee/results.csv").read_text().splitlines()))
    assert len(rows) == len(loads) and [row["rate"] for row in rows].count("275000.00") == 3


@pytest.mark.usefixtures("loads")
def test_saved_searches_are_compared_at_their_limits(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    for limit in ("2.75ms", "5.5ms"):
        knee.main(["--p99", limit, "--name", limit, "--studies", str(tmp_path), "--", "--local"])
    monkeypatch.setattr(saved_results, "PERCENTILES", ("p50", "p99"))
    monkeypatch.setattr(saved_results, "report", comparison_page.make)
    saved_results.main(tmp_path / "2.75ms", tmp_path / "5.5ms", tmp_path, [])
    found = json.loads((tmp_path / "compare/comparison.json").read_text())
    assert found["ratios"]["throughput"] == pytest.approx(2, rel=0.1)
    assert found["notices"][-1].startswith("The limits differ") and (tmp_path / "compare/knee.svg").is_file()


@pytest.mark.parametrize(("rule", "goes_on"), [("unknown", True), ("wrong-values", False)])
@pytest.mark.usefixtures("loads")
def test_knee_outlasts_an_overload_but_no_other_fault(rule: str, goes_on: bool, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    sound_run = measurement.run_client

    def run(programs: Path, words: list[str], files: Path) -> dict:
        summary = sound_run(programs, words, files)
        if "--rate" in words and summary["ops_per_sec"] > 8e5:
            summary |= {"verdict": "INVALID", "reasons": [rule], "findings": [{"rule": rule}, {"rule": "rate-missed"}]}
        return measurement.require_valid(summary, files)

    monkeypatch.setattr(measurement, "run_client", run)
    with nullcontext() if goes_on else pytest.raises(measurement.InvalidRun):
        assert knee.main(["--p99", "1s", "--studies", str(tmp_path), "--", "--hosts", "mock:1"]) == 0
    assert ("ended early" in (tmp_path / "knee/page.json").read_text()) != goes_on


def test_the_closed_loop_gets_no_flag_of_an_open_one_from_anywhere(tmp_path: Path) -> None:
    config = tmp_path / "run.toml"
    config.write_text('replicas = 3\narrivals = "poisson"\n')
    flags = ["2", "2", "", "-linger 1 -secs 3", "--linger=0", "--local", f"--config={config}"]
    *words, copy = closed_loop.flags_of(flags, tmp_path)
    assert words == ["2", "2", "", "-secs 3", "--local", "--config"] and Path(copy).read_text().strip() == "replicas = 3"


@pytest.mark.usefixtures("loads")
def test_knee_obeys_its_config_file(tmp_path: Path) -> None:
    config = tmp_path / "run.toml"
    config.write_text('client-args = "--arrivals poisson --warmup-secs 7"\nfail-on-doubt = true\nlocal = true\n')
    words = ["--p99", "5ms", "--studies", str(tmp_path), "--", "--config", str(config)]
    assert knee.main(words) == 0
    first = json.loads((tmp_path / "knee/page.json").read_text())["runs"][0]["flags"]
    assert "warmup-secs" not in first and first["fail-on-doubt"] == "false"
    assert "poisson" not in (tmp_path / "knee/closed-loop-run.toml").read_text()
    config.write_text("rate = 100\n")
    with pytest.raises(UsageError, match="leave --rate out"):
        knee.main(words)
