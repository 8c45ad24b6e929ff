"""A slow store reduces the load of all stores that a study compares with it."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from mock_runs import MockRuns

from bench.launcher.common import terminal
from bench.launcher.run import command
from bench.launcher.study.engine.execution import Execution
from bench.launcher.study.engine.outcome import OUTPUT
from bench.launcher.study.engine.study import execute
from bench.launcher.study.grid_studies import arguments, other_stores
from bench.launcher.study.grid_studies.grid import Grid


@pytest.fixture
def mine(tmp_path: Path) -> str:
    path = tmp_path / "mine.toml"
    path.write_text('protocol = "redis"\ncommand = "sleep {port}"\n')
    return str(path)


def grid(runs: MockRuns, name: str, *words: str, flags: tuple[str, ...] = (), exit_code: int = 0) -> list[dict]:
    own = ["--studies", str(runs.studies), "--no-report", "--pause", "0", "--repetitions", "2"]
    line = [name, *own, *words, "--", "--local", "--bin-dir", str(runs.programs), *flags]
    # The study's `main` would block SIGHUP in this process, and in the launchers of all later tests.
    study = Grid(arguments.parse(line))
    with study._folder.lock:  # the next session would else wait for this process to end
        assert execute(study) == exit_code
    return [json.loads(line) for line in (runs.studies / name / "results.jsonl").read_text().splitlines()]


def test_a_sweep_reduces_only_the_points_at_which_a_store_is_slow(runs: MockRuns, mine: str) -> None:
    runs.is_slow = lambda given: given.get("store") == mine and given["records"] == "2000"
    rows = grid(runs, "sweep", f"store=redis,{mine}", "records=1000,2000")
    sizes = {(row["summary"]["flags"]["records"], row["summary"]["flags"]["batch-size"]) for row in rows}
    assert len(rows) == 8 and sizes == {("1000", "2048"), ("2000", "4")}
    assert all(("--default-batch-size 4" in row["command"]) == ("2000" in row["command"]) for row in rows)


def test_a_store_that_is_slow_only_in_a_later_run_keeps_the_load_of_the_first(runs: MockRuns, mine: str) -> None:
    runs.is_slow = lambda given: given.get("store") == mine and len(runs.summaries) > 1
    rows = grid(runs, "sweep", f"store=redis,{mine}")
    assert len(rows) == 4 and {row["summary"]["flags"]["batch-size"] for row in rows} == {"2048"}


@pytest.mark.parametrize(
    ("ops_per_sec", "axes", "batch_size"),
    [
        (100, (), "2"),
        (10_000, (), "256"),
        (10_000, ("window=4",), "64"),
        (40_000, (), "1024"),
        (100, ("batch-size=64",), "64"),
        (100, ("in-flight=64",), "1024"),
    ],
)
def test_load_fits_its_batches_to_the_slowest_mix_and_keeps_them_in_a_later_session(
    ops_per_sec: int, axes: tuple[str, ...], batch_size: str, runs: MockRuns, mine: str
) -> None:
    words = ["load", f"store=redis,{mine}", "tasks=1,64", *axes]
    runs.on_run = lambda summary: "read=0.5" in summary["flags"]["mix"] and summary.update(ops_per_sec=ops_per_sec)
    assert len(grid(runs, *words, "--repetitions", "1")) == 12
    runs.on_run = lambda _: None
    rows = grid(runs, *words)
    assert len(rows) == 24 and {row["summary"]["flags"]["batch-size"] for row in rows} == {batch_size}


def test_load_begins_only_when_it_knows_the_speed_of_its_store(
    runs: MockRuns, mine: str, capfd: pytest.CaptureFixture
) -> None:
    words = ["load", "tasks=64", "mix=95/5"]
    runs.on_run = lambda summary: summary.update(ops_per_sec=0, verdict="INVALID", reasons=["it was not built"])
    assert grid(runs, *words, flags=("--store", mine), exit_code=1) == []
    assert "it was not built" in capfd.readouterr().err
    runs.on_run = lambda summary: summary.update(ops_per_sec=100)
    assert {row["flags"]["batch-size"] for row in grid(runs, *words, flags=("--store", mine))} == {2}


def test_load_goes_on_if_only_one_of_its_short_runs_has_no_result(runs: MockRuns, mine: str) -> None:
    runs.on_run = lambda summary: summary.update(ops_per_sec=100 if runs.summaries else 0)
    rows = grid(runs, "load", "tasks=64", flags=("--store", mine))
    assert {row["flags"]["batch-size"] for row in rows} == {2}


def test_a_load_study_that_began_with_shared_connections_keeps_them(
    runs: MockRuns, mine: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    words = ["load", "tasks=64", "mix=95/5"]
    with monkeypatch.context() as patched:
        patched.setattr(other_stores, "with_connection_per_task", lambda study: study)
        grid(runs, *words, "--repetitions", "1", flags=("--store", mine))
    path = runs.studies / "load/study.json"
    overview = json.loads(path.read_text())
    del overview["definition"]["shares_connections"], overview["definition"]["fitted_batch_size"]
    path.write_text(json.dumps(overview))
    assert ["connections" in row["flags"] for row in grid(runs, *words, flags=("--store", mine))] == [False, False]


def test_a_sweep_makes_one_pilot_run_of_a_store_if_a_file_names_the_load(runs: MockRuns, mine: str) -> None:
    runs.on_run = lambda summary: summary["flags"].pop("default-load")
    assert len(grid(runs, "sweep", f"store=redis,{mine}")) == 4 == len(runs.summaries) - 1


def test_a_run_that_exceeds_its_limit_shows_the_clients_last_hint(tmp_path: Path) -> None:
    execution = Execution(None, [], tmp_path, None)
    (tmp_path / OUTPUT).write_text("hint: use --records 10\nhint: use --in-flight 50\ndraining 2 s\n")
    assert execution.outcome(120).reason == "it was ended after its limit of 120 s; hint: use --in-flight 50"


def test_only_the_hints_of_a_run_reach_the_terminal_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture
) -> None:
    def run(*_: object) -> int:
        terminal.say("hint: use --in-flight 50")
        terminal.say("draining 2 s")
        return 0

    monkeypatch.setattr(command, "execute", run)
    Execution(None, [], tmp_path, None).execute(lambda _: None)
    assert capfd.readouterr().err == "hint: use --in-flight 50\n"


@pytest.mark.parametrize(("is_slow", "in_flight"), [(True, 32), (False, 16384)])
def test_stores_gives_all_the_load_of_a_slow_store(is_slow: bool, in_flight: int, runs: MockRuns, mine: str) -> None:
    runs.is_slow = lambda given: is_slow and given.get("store") == mine
    runs.on_run = lambda summary: summary.update(store={"first_server": "sleep 1", "sha256": "0"})
    assert runs.study("stores", "batchkv", mine, "--repetitions", "1", "--no-trials") == 0
    measured = [summary["flags"] for summary in runs.summaries[1:]]
    assert [int(flags["tasks"]) * int(flags["batch-size"]) for flags in measured] == [in_flight] * 2


def test_the_short_run_that_finds_the_load_has_no_event(runs: MockRuns, mine: str) -> None:
    grid(runs, "sweep", f"store=redis,{mine}", flags=("--event", "2s pause 0 1s"))
    assert ["event" in summary["flags"] for summary in runs.summaries] == [False, True, True, True, True]


@pytest.mark.parametrize(
    ("a", "b", "load"),
    [
        ("--connections 2", "--connections 64", ("64", "1")),
        ("--connections 2 --workload F", "--connections 64", ("64", "2")),
        ("--value-bytes 1000", "--value-bytes 1000000", ("8", "8")),
    ],
)
def test_compare_keeps_the_connections_and_the_bound_in_bytes(a: str, b: str, load: tuple, runs: MockRuns) -> None:
    runs.is_slow = lambda given: "connections" in given
    runs.on_run = lambda summary: summary["flags"].get("workload") and summary.update(workload={"mix": "rmw=1"})
    assert runs.study("compare", a, b, "--repetitions", "2") == 0
    assert {(summary["flags"]["tasks"], summary["flags"]["batch-size"]) for summary in runs.summaries[-8:]} == {load}


def test_a_slow_side_keeps_the_batches_of_its_pilot_run_beside_a_given_load(runs: MockRuns) -> None:
    runs.is_slow = lambda _: not runs.summaries
    assert runs.study("compare", "--connections 2", "--tasks 64 --batch-size 1", "--repetitions", "2") == 0
    assert {summary["flags"]["batch-size"] for summary in runs.summaries} == {"4", "1"}


def test_compare_gives_no_flag_for_slow_stores_to_sides_with_long_values(runs: MockRuns) -> None:
    assert runs.study("compare", "--clients 1", "--clients 2", "--repetitions", "2", "--", "--value-bytes", "1000000") == 0
    assert "--default-batch-size" not in (runs.studies / "compare/study.log").read_text()


def test_knee_names_failures_as_the_cause_if_no_rate_is_free_of_them(runs: MockRuns, capfd: pytest.CaptureFixture) -> None:
    findings = [{"rule": "unknown", "reason": "flaky"}]
    runs.on_run = lambda summary: summary.update(verdict="INVALID", reasons=["flaky"], findings=findings, failed_share=0.01)
    assert runs.study("knee", "--p99", "1s", "--", "--hosts", "mock:1") == 1
    said = capfd.readouterr().out
    assert "failed 1.000 % of the operations even at the lowest rate" in said and "--secs" not in said
