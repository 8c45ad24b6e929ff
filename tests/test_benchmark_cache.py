"""The benchmark measures the hit rate of real stores."""

from __future__ import annotations

import json
import shlex
import socket
import subprocess
from pathlib import Path

import pytest
from logged_servers import Servers
from support import CHECKOUT, PROGRAMS, PROGRAMS_ABSENT, RUN_SECS_MAX, programs_absent, run

from bench.launcher.command_line.asked_settings import is_running_cache
from bench.launcher.study.stores_study import servers as stores

pytestmark = [pytest.mark.full, pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)]
RECORDS = 2000
CACHE = ("--cache", "--records", RECORDS, "--theta", "0", "--tasks", "2", "--in-flight", "400", "--operations", "10000")


@pytest.mark.parametrize("name", ["batchkv-replicated", "redis", "memcached"])
def test_misses_are_filled_also_after_sizes_have_shifted(name: str, tmp_path: Path) -> None:
    if not stores.installed(name):
        pytest.skip(f"{stores.STORES[name].program} is not installed")
    evicts = name == "redis"
    with stores.running(name, PROGRAMS) as store:
        if evicts:
            with socket.create_connection(("127.0.0.1", next(iter(store.processes)))) as connection:
                connection.sendall(b"CONFIG SET maxmemory 4mb maxmemory-policy allkeys-lru\r\n")
                assert connection.recv(5) == b"+OK\r\n"
        for words in (("--value-bytes", "3000"), ("--value-bytes", "5000", "--key-prefix", "b", "--ttl", "1h", "--overwrite")):
            said = run("batchkv-client", *store.words[:2], *CACHE, *words, "--output", tmp_path)
            summary = json.loads((tmp_path / "summary.json").read_text())
            assert f"hit rate {100 * summary['hit_rate']:.2f} %" in said
            assert summary["counts"]["fills"] == summary["counts"]["misses"]
            assert (summary["counts"]["misses"] > 2 * RECORDS) == evicts
            assert summary["verified"] > 0


UNIFORM = ("--workload", "C", "--chooser", "uniform", "--records", "100M", "--operations", "2000", "--warmup-secs", "0")


def test_a_second_run_does_not_hit_the_keys_of_the_first_unless_it_has_that_seed(servers: Servers, tmp_path: Path) -> None:
    host = servers.start().host

    def measured(*words: str) -> dict:
        run("batchkv-client", "--hosts", host, "--cache", *UNIFORM, "--overwrite", "--output", tmp_path / "run", *words)
        return json.loads((tmp_path / "run/summary.json").read_text())

    first, second = measured(), measured()
    assert second["hit_rate"] < 0.05
    assert measured("--seed", first["flags"]["seed"])["hit_rate"] > 0.95


@pytest.mark.parametrize(
    ("study", "is_filed"),
    [("sweep batch-size=64,128 --repetitions 1", True), ("compare '--batch-size 64' '--batch-size 128' --repetitions 2", False)],
)
def test_the_runs_of_a_study_on_one_running_cache_have_their_own_keys(servers: Servers, tmp_path: Path, study: str, is_filed: bool) -> None:
    (tmp_path / "run.toml").write_text("cache = true\n")
    cache = ("--config", tmp_path / "run.toml") if is_filed else ("--cache",)
    store = ("--servers", "0", "--hosts", servers.start().host, "--overwrite", "--tasks", "2", *cache)
    command = [CHECKOUT / "run-study.sh", *shlex.split(study), "--bin-dir", PROGRAMS, "--studies", tmp_path, "--no-report", "--", *store, *UNIFORM]
    done = subprocess.run(command, capture_output=True, text=True, timeout=RUN_SECS_MAX, check=False)
    hit_rates = [json.loads(path.read_text())["hit_rate"] for path in tmp_path.rglob("client-*/summary.json")]
    assert len(hit_rates) >= 2 and max(hit_rates) < 0.05, done.stdout + done.stderr


def test_a_cache_on_kubernetes_outlives_a_run_too() -> None:
    assert is_running_cache(["--kubernetes", "kubectl --namespace kv", "--cache"])
    assert not is_running_cache(["--local", "--cache"])
