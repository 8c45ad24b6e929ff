"""A slow store reduces the load of all stores that a study compares with it."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from mock_runs import MockRuns

from bench.launcher.study.engine.study import execute
from bench.launcher.study.grid_studies import arguments
from bench.launcher.study.grid_studies.grid import Grid


@pytest.fixture
def mine(tmp_path: Path) -> str:
    path = tmp_path / "mine.toml"
    path.write_text('protocol = "redis"\ncommand = "sleep {port}"\n')
    return str(path)


def sweep(runs: MockRuns, *axes: str, flags: tuple[str, ...] = ()) -> list[dict]:
    own = ["--studies", str(runs.studies), "--no-report", "--pause", "0", "--repetitions", "2"]
    words = ["sweep", *axes, *own, "--", "--local", "--bin-dir", str(runs.programs), *flags]
    # The study's `main` would block SIGHUP in this process, and in the launchers of all later tests.
    assert execute(Grid(arguments.parse(words))) == 0
    return [json.loads(line) for line in (runs.studies / "sweep/results.jsonl").read_text().splitlines()]


def test_a_sweep_reduces_only_the_points_at_which_a_store_is_slow(runs: MockRuns, mine: str) -> None:
    runs.is_slow = lambda given: given.get("store") == mine and given["records"] == "2000"
    rows = sweep(runs, f"store=redis,{mine}", "records=1000,2000")
    sizes = {(row["summary"]["flags"]["records"], row["summary"]["flags"]["batch-size"]) for row in rows}
    assert len(rows) == 8 and sizes == {("1000", "2048"), ("2000", "4")}
    assert all(("--default-batch-size 4" in row["command"]) == ("2000" in row["command"]) for row in rows)


def test_a_store_that_is_slow_only_in_a_later_run_keeps_the_load_of_the_first(runs: MockRuns, mine: str) -> None:
    runs.is_slow = lambda given: given.get("store") == mine and len(runs.summaries) > 1
    rows = sweep(runs, f"store=redis,{mine}")
    assert len(rows) == 4 and {row["summary"]["flags"]["batch-size"] for row in rows} == {"2048"}


@pytest.mark.parametrize(("is_slow", "in_flight"), [(True, 64), (False, 16384)])
def test_stores_gives_all_the_load_of_a_slow_store(is_slow: bool, in_flight: int, runs: MockRuns, mine: str) -> None:
    runs.is_slow = lambda given: is_slow and given.get("store") == mine
    runs.on_run = lambda summary: summary.update(store={"first_server": "sleep 1", "sha256": "0"})
    assert runs.study("stores", "batchkv", mine, "--rounds", "1", "--no-trials") == 0
    measured = [summary["flags"] for summary in runs.summaries[1:]]
    assert [int(flags["tasks"]) * int(flags["batch-size"]) for flags in measured] == [in_flight] * 2


def test_the_short_run_that_finds_the_load_has_no_event(runs: MockRuns, mine: str) -> None:
    sweep(runs, f"store=redis,{mine}", flags=("--event", "2s pause 0 1s"))
    assert ["event" in summary["flags"] for summary in runs.summaries] == [False, True, True, True, True]


@pytest.mark.parametrize(
    ("a", "b", "load"),
    [
        ("--connections 2", "--connections 64", ("64", "2")),
        ("--value-bytes 1000", "--value-bytes 1000000", ("8", "8")),
    ],
)
def test_compare_keeps_the_connections_and_the_bound_in_bytes(a: str, b: str, load: tuple, runs: MockRuns) -> None:
    runs.is_slow = lambda given: "connections" in given
    assert runs.study("compare", a, b, "--rounds", "2") == 0
    assert {(summary["flags"]["tasks"], summary["flags"]["batch-size"]) for summary in runs.summaries[-8:]} == {load}


def test_knee_names_failures_as_the_cause_if_no_rate_is_free_of_them(runs: MockRuns, capfd: pytest.CaptureFixture) -> None:
    findings = [{"rule": "unknown", "reason": "flaky"}]
    runs.on_run = lambda summary: summary.update(verdict="INVALID", reasons=["flaky"], findings=findings, failed_share=0.01)
    assert runs.study("knee", "--p99", "1s", "--", "--hosts", "mock:1") == 1
    said = capfd.readouterr().out
    assert "failed 1.000 % of the operations even at the lowest rate" in said and "--secs" not in said
