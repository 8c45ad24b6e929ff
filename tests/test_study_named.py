"""Every study of run-study.sh repeats its points with the real programs. A new study fails here until it has a test."""

from __future__ import annotations

import os
import shlex
import shutil
import sys
from collections.abc import Callable

import pytest
from documents import readme_runs
from planted_bugs import description
from support import BY_COUNT, PROGRAMS
from user_shell import (
    FEW_RECORDS,
    SHORT_GRIDS,
    UserShell,
    check_grid,
    check_report,
    check_summary,
    read_csv,
    read_json,
    write_script,
)

from bench.launcher.study.grid_studies import arguments
from bench.launcher.study.main import OWN_FLAGS
from bench.launcher.study.stores_study import servers

STUDIES = (*arguments.COMMANDS, *OWN_FLAGS)
MARKS = {
    "faults": [pytest.mark.loaded_cluster],
    **{name: [pytest.mark.loaded_cluster, pytest.mark.deployments] for name in ("elastic", "kills", "large-cluster")},
}
# replication-cost has no flags for its rows and its idle seconds.
# The rows of the standard job are left out: unoptimised clusters may need seconds for their first answer to it.
SHORT_REPLICATION_COST = """
import sys
from bench.launcher.study import main
from bench.launcher.study.cluster_studies import idle, replication_cost as study
study.ROWS = {name: study.ROWS[name] for name in ("3 replicas, equal load, B", "redis, WAIT 1, B", "etcd, B")}
idle.IDLE_SECS = 1
sys.exit(main.main(["replication-cost", *sys.argv[1:]]))
"""


def require(*stores: str) -> None:
    for store in stores:
        if not servers.installed(store):
            pytest.skip(f"{servers.STORES[store].program} is not installed")


def compare(shell: UserShell) -> None:
    """The sides have different servers, so the study must also make their load equal."""
    shell.study("compare", "--servers 1", "--servers 2", "--repetitions", 2, "--", "--local", *BY_COUNT, *FEW_RECORDS)
    page = read_json(shell.studies / "compare/page.json")
    assert any("servers" in notice for notice in page["notices"])
    runs = page["runs"]
    assert [len(run["per_server"]) for run in runs] == [1, 2, 2, 1] * 2
    assert [int(run["flags"]["seed"]) for run in runs] == [1] * 4 + [2] * 4
    assert len({int(run["flags"]["in-flight"]) for run in runs}) == 1
    check_report(shell.studies / "compare")


def stores(shell: UserShell) -> None:
    require("redis")
    shell.study("stores", "batchkv", "redis", "--repetitions", 2, "--", *BY_COUNT, *FEW_RECORDS)
    for run in ("1-batchkv", "1-redis", "2-batchkv", "2-redis"):
        check_summary(read_json(shell.studies / "stores" / run / "summary.json"))
    check_report(shell.studies / "stores")


def knee(shell: UserShell) -> None:
    """No machine meets this limit, so the search ends with exit code 1. It rises only until a rate is missed."""
    shell.study("knee", "--p99", "1us", "--repetitions", 1, "--", "--servers", 2, "--arrivals", "poisson", "--secs", 1, "--warmup-secs", 0, *FEW_RECORDS, codes=(1,))
    closed_loop, *offered = read_json(shell.studies / "knee/page.json")["runs"]
    rates = [float(run["flags"]["rate"]) for run in offered]
    assert "rate" not in closed_loop["flags"]
    assert min(rates) < rates[0] and all(len(run["per_server"]) == 2 for run in offered)
    check_report(shell.studies / "knee")
    # Every machine meets this one.
    shell.study("knee", "--p99", "1000s", "--repetitions", 1, "--", *BY_COUNT, *FEW_RECORDS)


def replication_cost(shell: UserShell) -> None:
    require("redis-replicated", "etcd-replicated")
    shell.run(
        sys.executable, "-c", SHORT_REPLICATION_COST, "--repetitions", 2, "--studies", shell.studies, *FEW_RECORDS, *BY_COUNT
    )
    files = shell.studies / "replication-cost"
    first, second = (list(files.glob(f"{number}-*")) for number in (1, 2))
    assert len(first) == len(second) > 0
    # The exit code covers batchkv's verdicts. Other stores may lose operations on a busy machine.
    assert [run.name for run in first + second if not any(run.rglob("summary.json"))] == []
    assert (files / "report.html").is_file()


def idle(shell: UserShell) -> None:
    """The study has one point, no repetitions and no files."""
    for _ in range(2):
        assert "MiB" in shell.study("idle")


def durability(shell: UserShell) -> None:
    """Only --quick shortens the grid. It also leaves a single round, and only the program has a flag for more."""
    write_script(shell.programs / "batchkv-bench", f'exec {shlex.quote(str(PROGRAMS / "batchkv-bench"))} "$@" --rounds 2')
    shell.study("durability", "--quick")
    rows = read_csv(shell.studies / "durability-quick/results.csv")
    assert {row["engine"] for row in rows} == {"partitioned", "lsm"}
    assert all(float(row[column]) > 0 for row in rows for column in ("put_secs", "get_secs", "delete_secs"))


def check(shell: UserShell) -> None:
    """test_check.py has the loads. A broken contract ends the first round."""
    shell.studies.mkdir()
    store = description(shell.studies, is_replicated=False, variant="strips-values")
    assert "The store must keep a value" in shell.study("check", store, "--repetitions", 2, codes=(1,))


def report(shell: UserShell) -> None:
    shell.short_study("sweep", "--repetitions", "2", "--no-report")
    assert not (shell.studies / "sweep/report.html").exists()
    shell.study("report", "sweep")
    check_grid(shell.studies / "sweep", repetitions=2)


WITHOUT_GRID: dict[str, Callable[[UserShell], None]] = {
    "check": check,
    "compare": compare,
    "stores": stores,
    "knee": knee,
    "replication-cost": replication_cost,
    "idle": idle,
    "durability": durability,
    "report": report,
}


def has_other_test(name: str) -> bool:
    """Whether test_readme.py, test_study_kubernetes.py or the sweep below repeats this study's points."""
    in_readme = any(f"./run-study.sh {name} " in f"{command} " and "--quick" not in command for command in readme_runs())
    return in_readme or name in ("kubernetes", "sweep")


@pytest.mark.full
def test_an_interleaved_comparison_has_one_run_of_each_side_in_a_round(shell: UserShell) -> None:
    sides = ("--keys decimal", "--keys user")
    shell.study("compare", *sides, "--interleaved", "--repetitions", 2, "--", "--local", *FEW_RECORDS, "--secs", 2, "--warmup-secs", 0)
    page = read_json(shell.studies / "compare/page.json")
    assert page["sides"] == ["A: --keys decimal", "B: --keys user"] * 2
    assert ["user" in run["workload"]["line"] for run in page["runs"]] == [False, True] * 2
    a1, b1, a2, b2 = (run["ops_per_sec"] for run in page["runs"])
    assert f"B is {(b1 / a1 * b2 / a2) ** 0.5:.3f} times as fast" in page["sentences"][-1]
    check_report(shell.studies / "compare")


def test_each_study_has_a_test() -> None:
    assert sorted(STUDIES) == sorted([*SHORT_GRIDS, *WITHOUT_GRID])


def test_a_sweep_works_with_its_default_repetitions(shell: UserShell) -> None:
    """It takes more than 2 s, but the quick tier needs one real study."""
    shell.short_study("sweep")
    check_grid(shell.studies / "sweep", repetitions=3)


@pytest.mark.full
@pytest.mark.deployments
@pytest.mark.loaded_cluster
@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("tc"), reason="needs root and iproute2")
def test_the_study_record_with_the_time_to_fill_its_links(shell: UserShell) -> None:
    """Only runs that fill their links get a calibration and a projection."""
    shell.short_study("record", "--secs", "3", "--", "--testbed", "m510")
    (overview,) = shell.studies.glob("*/study.json")
    check_grid(overview.parent, repetitions=3)


@pytest.mark.full
@pytest.mark.parametrize("name", [pytest.param(name, marks=MARKS.get(name, ())) for name in STUDIES if not has_other_test(name)])
def test_a_study_repeats_its_points(name: str, shell: UserShell) -> None:
    if name in WITHOUT_GRID:
        WITHOUT_GRID[name](shell)
    else:
        shell.short_study(name, "--repetitions", "2")
        check_grid(shell.studies / name, repetitions=2)
