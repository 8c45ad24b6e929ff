"""The studies that the scripts in bench/ run: their commands, their tables from recorded figures, and when they fail."""

from __future__ import annotations

from pathlib import Path

from bench.launcher.common.errors import LaunchError
from bench.launcher.study.cluster_studies import replication_cost
from bench.launcher.study.engine import measurement
from bench.launcher.study.grid_studies import arguments, presets, tables
from bench.launcher.study.grid_studies.grid import busy_loop
from bench.launcher.study.grid_studies.plan import Definition, Run
from bench.launcher.study.grid_studies.study_dir import Row


def define(*words: str) -> Definition:
    return presets.definition(arguments.parse(list(words)), presets.Capacity(cores=2, nodes=0, cuts=False))


def commands(*words: str) -> list[str]:
    study = define(*words)
    return [study.command(Run(0, part, point, 0)) for part, point in study.points]


def row(part: str = "", point: dict | None = None, verdict: str = "VALID", order: int = 0, **summary: object) -> Row:
    return {"part": part, "point": point or {}, "verdict": verdict, "order": order, "summary": summary or None}


def kill(pause_secs: float, lost: int = 0, unknown: int = 0, refused: int = 0) -> Row:
    audit, cluster = {"lost": lost, "acknowledged": 1000}, {"retries": {"longest_pause_secs": pause_secs}}
    return row(ops_per_sec=2e6, unknown_ops=unknown, errors=refused, audit=audit, cluster=cluster, events=[{}])


def test_an_axis_of_flags_adds_its_words_to_those_of_the_program() -> None:
    assert (
        "./run-cluster.sh --secs 5 --warmup-secs 2 --server-args '--engine dashmap --threads 8' "
        "--client-args '--batch-size 8192 --connections 16 --seed 1'"
    ) in commands("knobs", "--server-args", "--engine dashmap")
    assert commands("knobs")[-1].endswith("--client-args '--batch-size 8192 --chooser uniform --dedup-answers --seed 1'")


def test_events_follow_the_length_of_the_window() -> None:
    assert commands("kills", "--secs", "3") == [
        "./run-cluster.sh --event '1.5s kill leader' --records 20000 --replicas 3 --secs 3 --warmup-secs 1 --workload A "
        "--client-args '--threads 1 --seed 1'"
    ]
    events = [(point["servers"], point["replicas"], point["event"]) for _, point in define("large-cluster", "servers=6").points]
    assert events == [(6, 1, "10s drain 1"), (6, 3, "5s kill follower and 10s drain 1")]


def test_honest_runs_are_thirty_and_a_read_modify_write_fits_into_each_batch() -> None:
    found = commands("honest-runs")
    assert len(set(found)) == 30
    assert [command for command in found if "--workload F" in command and "--batch-size 1 " in command] == []


def test_a_busy_loop_ends_with_its_block() -> None:
    def children() -> int:
        return sum(len(path.read_text().split()) for path in Path("/proc/self/task").glob("*/children"))

    before = children()
    with busy_loop():
        assert children() == before + 1
    assert children() == before


def test_knobs_are_compared_with_the_standard_job_and_invalid_runs_are_left_out() -> None:
    rows = [row("batch size", {"batch-size": 64}, ops_per_sec=rate) for rate in (7e6, 8e6, 12e6)]
    rows += [row("batch size", {"batch-size": 8192}, verdict, ops_per_sec=rate) for verdict, rate in (("VALID", 1e7), ("INVALID", 1))]
    rows += [row("tasks", {"tasks": 16}, ops_per_sec=1e6, latency_us={"mean": 1552}, flags={"tasks": "16", "batch-size": "100"})]
    assert [" ".join(line.split()) for line in tables.knobs(define("knobs"), rows)] == [
        "batch-size 8192 10000000 ops/s 1.000 of batch-size 8192",
        "batch-size 64 8000000 ops/s 0.800 of batch-size 8192",
        "tasks 16 1000000 ops/s 1.000 of tasks 16",
        "tasks 16 1552 us mean latency, 0.970 of one batch per task / throughput (Little's law)",
    ]


def test_the_memory_is_that_of_the_server_per_byte_of_keys_and_values() -> None:
    nodes = [{"role": role, "usage": {"process_memory_bytes": size}} for role, size in (("server", 2e8), ("client", 9e8))]
    workload = {"records": "1000000", "value_bytes": "128"}
    rows = [row("records", {"records": 1_000_000, "value-bytes": 128}, ops_per_sec=1e7, nodes=nodes, workload=workload)]
    (line,) = tables.data_sizes(define("data-sizes"), rows)
    assert line.endswith("10000000 ops/s, 1.000 of the first; 200000000 bytes resident, 1.494 of keys and values")
    for records in (1, 10, 11, 1234):
        assert tables.data_bytes(records, 5) == sum(len(str(key)) + 5 for key in range(records))


def test_findings_name_each_run_and_count_those_that_fail() -> None:
    found = [{"rule": "shared-machine", "reason": "always"}, {"rule": "stalled", "reason": "for 2 s"}]
    rows = [row(point={"workload": "A"}, verdict="QUALIFIED", findings=found), row(point={"workload": "B"}, verdict="FAILED", order=1)]
    assert list(tables.findings(define("honest-runs"), rows)) == [
        "quiet, workload A: QUALIFIED",
        "    stalled: for 2 s",
        "busy, workload B: FAILED",
        "1 of 2 honest runs are INVALID",
    ]


def test_a_kill_that_loses_anything_is_no_good_one() -> None:
    good = [kill(pause) for pause in (0.5, 0.7, 1.5)]
    assert all(map(tables.is_lossless, good))
    *_, last = tables.kills(define("kills"), [*good, row(verdict="FAILED")])
    assert last == "3 kills: median 0.70 s, longest 1.50 s; 0 unknown, 0 refused, 0 lost of 3,000 acknowledged writes"
    assert not any(map(tables.is_lossless, (kill(0.1, lost=1), kill(0.1, unknown=2), kill(0.1, refused=1), row())))


def test_a_store_whose_runs_fail_is_in_no_ratio(tmp_path: Path) -> None:
    def overloaded(_files: Path) -> dict:
        raise LaunchError("a run is INVALID")

    turns = {
        "3 servers, 3 replicas, B": lambda _: {"ops_per_sec": 5e6},
        "static, B": lambda _: {"ops_per_sec": 1e7},
        "etcd, B": overloaded,
    }
    runs = measurement.in_turns(2, turns, tmp_path, lambda _: "")
    assert list(map(len, runs.values())) == [2, 2, 0]
    assert replication_cost.ratios(runs) == ["3 servers, 3 replicas, B       0.500 times static, B"]
    assert {name for pair in replication_cost.RATIOS for name in pair} == set(replication_cost.ROWS)
