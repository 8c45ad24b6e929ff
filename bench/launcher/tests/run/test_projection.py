"""A rehearsal has a projection only where real nodes could follow, and a ratio only for the record's workload."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from bench.launcher.command_line import flags
from bench.launcher.command_line.arguments import Config, parse
from bench.launcher.machines.testbeds import M510
from bench.launcher.result_files import calibration, projection
from bench.launcher.study.analysis.metrics import METRICS, RECORD_WORKLOAD

SERVER = {"settings": {"engine": "partitioned"}, "share": 0.25, "expected_share": 0.25, "address": "10.1.1.1:1"}
RUN = {
    "verdict": "VALID", "bottleneck": {"kind": "link"}, "cluster": None, "offered": None, "counts": {"misses": 0}, "hit_rate": 1,
    "ops_per_sec": 190e3, "per_server": [SERVER] * 4, "clients": 4, "workload": RECORD_WORKLOAD, "flags": {"tasks": "2"},
    "latency_parts_us": {"service": {"mean": 1e6}}, "deployment": {"testbed": {"scale": 200}},
}  # fmt: skip
ALL_THREADS = {"client": 16, "server": 16}


def rehearsal(*words: str) -> Config:
    return flags.assign(parse(["--testbed", "m510", *words]), lambda _: True, lambda _: True)


def calibrated(ns_per_op: float, is_colocated: bool = False) -> dict:
    """Four servers and four clients that share two cores evenly."""
    usage = {"process_cpu_secs": 0.75, "secs": 3}
    roles = ["server"] * 4 + ["client"] * 4
    nodes = [{"name": f"node{index % 4 if is_colocated else index}", "role": role, "usage": usage} for index, role in enumerate(roles)]
    return {"ops_per_sec": 2e9 / ns_per_op, "nodes": nodes}


def test_full_links_and_spare_cpus_give_a_projection(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "summary.json").write_text(json.dumps(RUN))
    monkeypatch.setattr(calibration, "calibrate", lambda *_: calibrated(250))
    calibration.add_projection(rehearsal(), M510, tmp_path, tmp_path, "")
    assert capsys.readouterr().out == "projection  38 M ops/s on m510, if its CPUs keep up: the measured rate x 200\n"
    assert METRICS["scaled_throughput"].of(json.loads((tmp_path / "summary.json").read_text())) == 38e6


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"verdict": "INVALID"}, "INVALID"),
        ({"bottleneck": {"kind": "machine-cpu"}}, "no link"),
        ({"cluster": {"partitions": 16}}, "timers"),
        ({"per_server": [SERVER | {"settings": {"sync": "always"}}]}, "disks"),
        ({"counts": {"misses": 1}, "flags": {"load": "false"}}, "hit rate"),
        ({"per_server": [SERVER | {"expected_share": 0.33}]}, "may be growing"),
        ({"latency_parts_us": {"service": {"mean": 5e3}}}, "round trip"),
    ],
)
def test_only_links_scale(change: dict, reason: str) -> None:
    assert reason in projection.obstacle(RUN | change, M510)


@pytest.mark.parametrize(
    ("measured", "threads", "reason"),
    [
        (calibrated(10_000), ALL_THREADS, "a server would need more than its 16"),
        (calibrated(1_000, is_colocated=True), ALL_THREADS, "a node would need more than its 16"),
        (calibrated(250), ALL_THREADS | {"client": 2}, "a client would need more than its 2"),
        (calibrated(1), ALL_THREADS | {"server": 2}, "a server would need more than its 2"),
        (calibrated(250) | {"nodes": []}, ALL_THREADS, "did not measure"),
    ],
)
def test_the_real_cpus_must_follow(measured: dict, threads: dict, reason: str) -> None:
    projected = projection.project(RUN, measured, M510, threads)
    assert projected.ops_per_sec is None and reason in projected.reason


@pytest.mark.parametrize(
    ("words", "client", "server"),
    [([], 16, 16), (["--colocate"], 8, 8), (["--tasks", "2"], 2, 8), (["--threads", "1"], 1, 16), (["--server-args", "--threads 3"], 16, 3)],
)
def test_only_the_users_flags_limit_the_real_threads(words: list[str], client: int, server: int) -> None:
    assert calibration.threads_max(rehearsal(*words), RUN, M510) == {"client": client, "server": server}


@pytest.mark.parametrize(
    "change",
    [
        {"projection": {"ops_per_sec": None, "reason": "no link limited the run"}},
        {"hit_rate": 0.99},
        {"flags": {"cache": "true"}},
        {"flags": {"verify": "false"}},
        {"flags": {"a-later-flag": "1"}},
        {"workload": RECORD_WORKLOAD | {"ttl": "3600s"}},
        {"workload": RECORD_WORKLOAD | {"records": "1000"}},
        {"deployment": {}, "per_server": [SERVER | {"told": {"on_client_machine": True}}] * 4},
    ],
)
def test_only_the_records_workload_has_a_ratio(change: dict) -> None:
    run = RUN | {"projection": {"ops_per_sec": 62.6e6}}
    assert METRICS["record_ratio"].of(run) == 2
    assert METRICS["record_ratio"].of(run | change) is None
