"""The load driver measures other stores: each that is installed, started as `run-study.sh stores` starts it."""

from __future__ import annotations

import csv
import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from own_machine import until
from source_trees import output_of
from support import BY_COUNT, CHECKOUT, PROGRAMS, PROGRAMS_ABSENT, RUN_SECS_MAX, programs_absent, run

from bench.launcher.machines.preflight import local_ports
from bench.launcher.study.stores_study import servers

pytestmark = [pytest.mark.full, pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)]
SHORT = ("--records", "2000", "--tasks", "4", "--batch-size", "64", "--secs", "1", "--warmup-secs", "0")
# Few records are written twice.
RARE_WRITES = ("--warmup-secs", "1", "--records", "50000", "--rate", "5000", "--mix", "update=1", "--chooser", "uniform")
CHECKS = ("--workload", "A", "--audit", "--check-linearizability", "1")
# Sentinels that split their votes wait two minutes. So only the third one gets a quorum that it can reach; the others still vote.
WITH_ONE_CANDIDATE = f"""#!/bin/sh
case $2$PWD in --sentinel*-node[01]) sed -i '/ monitor /s/2$/9/' "$1" ;; esac
exec {shutil.which("redis-server")} "$@"
"""


def needs(name: str) -> pytest.MarkDecorator:
    program = servers.STORES[name].program
    return pytest.mark.skipif(not servers.installed(name), reason=f"{program} is not installed")


def measured(tmp_path: Path, *words: object, code: int = 0) -> dict:
    run("batchkv-client", *SHORT, *BY_COUNT, *words, "--output", tmp_path, code=code)
    return json.loads((tmp_path / "summary.json").read_text())


# Debian has no packages of the others.
PACKAGED = [name for name, store in servers.STORES.items() if store.program not in ("valkey-server", "kvrocks", "GarnetServer")]


@pytest.mark.parametrize("name", [pytest.param(name, marks=needs(name)) for name in PACKAGED])
def test_a_store_is_measured_with_all_checks(name: str, tmp_path: Path) -> None:
    with servers.running(name, PROGRAMS) as server:
        summary = measured(tmp_path, *server.words, *CHECKS)
    assert summary["verdict"] == "QUALIFIED", summary["reasons"]
    assert summary["audit"]["lost"] == 0
    assert summary["audit"]["acknowledged"] > 0
    assert summary["linearizability"]["window"]["operations"] > 0
    assert summary["per_server"][0]["settings"]


@needs("redis")
def test_a_redis_with_joined_commands_and_deletes(tmp_path: Path) -> None:
    with servers.running("redis", PROGRAMS) as server:
        mix = ("--mix", "read=0.5,update=0.3,insert=0.1,delete=0.1", "--chooser", "latest")
        summary = measured(tmp_path, *server.words, *mix, "--target-options", "multi")
    assert summary["verdict"] == "QUALIFIED", summary["reasons"]
    assert summary["per_server"][0]["settings"]["operations"] == "MGET and MSET"


@needs("redis")
def test_a_store_that_evicts_is_named(tmp_path: Path) -> None:
    with servers.running("redis", PROGRAMS) as server:
        port = server.words[1].rpartition(":")[2]
        for setting in ("maxmemory-policy allkeys-lru", "maxmemory 2mb"):
            subprocess.run(["redis-cli", "-p", port, "config", "set", *setting.split()], check=True)
        summary = measured(tmp_path, *server.words, "--records", "50000", code=1)
    assert "evicted" in summary["reasons"][0]


@pytest.fixture
def redis_cluster(tmp_path: Path) -> Iterator[list[str]]:
    """The addresses of three primaries."""
    ports = local_ports(6)
    addresses = [f"127.0.0.1:{port}" for port in ports[:3]]
    running = []
    try:
        for port, peer in zip(ports[:3], ports[3:]):
            own = tmp_path / str(port)
            own.mkdir()
            words = ["--port", port, "--cluster-port", peer, "--dir", own, "--save", "", "--cluster-enabled", "yes"]
            running.append(subprocess.Popen(["redis-server", *map(str, words)], stdout=subprocess.PIPE, text=True))
            assert any("Ready to accept" in line for line in running[-1].stdout)
        subprocess.run(["redis-cli", "--cluster", "create", *addresses, "--cluster-yes"], check=True, timeout=RUN_SECS_MAX)
        for port in map(str, ports[:3]):
            info = ["redis-cli", "-p", port, "cluster", "info"]
            until(lambda info=info: "cluster_state:ok" in subprocess.check_output(info, text=True), "the cluster")
        yield addresses
    finally:
        for server in running:
            server.kill()


@needs("redis")
def test_a_redis_cluster(redis_cluster: list[str], tmp_path: Path) -> None:
    summary = measured(tmp_path, "--target", f"redis://{redis_cluster[1]}", *CHECKS)
    assert summary["verdict"] == "QUALIFIED", summary["reasons"]
    assert summary["per_server"][0]["settings"]["primaries"] == "3"


@needs("redis")
def test_the_primary_that_died_is_named(redis_cluster: list[str]) -> None:
    healthy, dying, _ = redis_cluster
    command = [PROGRAMS / "batchkv-client", "--target", f"redis://{healthy}", "--records", "1000", "--warmup-secs", "0", "--secs", "600"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as client:
        assert any("measuring" in line for line in client.stdout)
        subprocess.run(["redis-cli", "-u", f"redis://{dying}", "shutdown", "nosave"], check=True, timeout=RUN_SECS_MAX)
        assert f"its server {dying} failed" in client.stdout.read()


@needs("redis")
@pytest.mark.parametrize(("seeds", "mix"), [(1, "read=0.5,update=0.5"), (3, "read=0.4,update=0.2,incr=0.2,cas=0.2")])
def test_a_redis_cluster_that_moves_slots(redis_cluster: list[str], seeds: int, mix: str, tmp_path: Path) -> None:
    ids = [subprocess.check_output(["redis-cli", "-u", f"redis://{it}", "cluster", "myid"], text=True).strip() for it in redis_cluster]
    move = f"--cluster reshard {redis_cluster[0]} --cluster-from {ids[0]} --cluster-to {ids[2]} --cluster-slots 100 --cluster-yes"
    target = f"redis://{','.join(redis_cluster[:seeds])}"
    words = [*SHORT, "--secs", "600", "--chooser", "uniform", "--mix", mix, "--target", target, "--output", tmp_path]
    with subprocess.Popen([PROGRAMS / "batchkv-client", *words], stdout=subprocess.PIPE, text=True) as client:
        try:
            assert any(line.startswith("measuring") for line in client.stdout)
            subprocess.run(["redis-cli", *move.split()], check=True, timeout=RUN_SECS_MAX, capture_output=True)
            # Each line is a second, and a run needs a full one.
            assert any("ops/s" in line for line in client.stdout)
        finally:
            client.send_signal(signal.SIGINT)
        said = client.stdout.read()
    assert client.returncode == 130, said
    errors = subprocess.check_output(["redis-cli", "-u", f"redis://{redis_cluster[0]}", "info", "errorstats"], text=True)
    assert "MOVED" in errors


@needs("redis")
def test_a_redis_with_tls(tmp_path: Path) -> None:
    keys, (port,) = tmp_path / "keys", local_ports(1)
    run("batchkv-admin", "certificates", keys, "--hosts", "127.0.0.1")
    files = {"--tls-cert-file": "127.0.0.1.pem", "--tls-key-file": "127.0.0.1.key", "--tls-ca-cert-file": "ca.pem"}
    words = ["--port", "0", "--tls-port", str(port), "--tls-auth-clients", "no", "--save", ""]
    words += [word for flag, name in files.items() for word in (flag, str(keys / name))]
    with subprocess.Popen(["redis-server", *words], stdout=subprocess.PIPE, text=True) as server:
        try:
            assert any("Ready to accept" in line for line in server.stdout)
            target = ("--target", f"rediss://127.0.0.1:{port}")
            summary = measured(tmp_path, *target, "--tls-ca", keys / "ca.pem", *CHECKS)
            assert summary["verdict"] == "QUALIFIED", summary["reasons"]
            assert "--tls-ca" in run("batchkv-client", *SHORT, *target, code=1)
        finally:
            server.kill()


def study(directory: Path, *words: str) -> str:
    own = ("--bin-dir", str(PROGRAMS), "--studies", str(directory))
    command = [str(CHECKOUT / "run-study.sh"), words[0], *own, *words[1:], "--", *SHORT, *BY_COUNT]
    done = subprocess.run(command, capture_output=True, text=True, timeout=RUN_SECS_MAX, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@needs("redis")
def test_equal_programs_are_compared_and_stores_have_a_table(tmp_path: Path) -> None:
    with servers.running("redis", PROGRAMS) as server:
        said = study(tmp_path, "compare", server.words[1], server.words[1], "--repetitions", "2")
        assert "smallest detectable difference" in said.splitlines()[-1]
        assert said.count(" ops/s  QUALIFIED") == 8
        said = study(tmp_path, "stores", "batchkv", "redis", server.words[1], "--repetitions", "1")
    assert f"| {server.words[1]} | Redis " in said
    assert "MGET and pipelined SET" in said
    assert "| redis | Redis " in said
    assert (tmp_path / "stores/report.html").is_file()


@needs("redis")
def test_the_client_goes_on_when_sentinels_name_another_primary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "redis-server").write_text(WITH_ONE_CANDIDATE)
    (tmp_path / "redis-server").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    words = ("redis-replicated", "--repetitions", "1", "--event", "1s kill leader", "--down-after-ms", "500")
    load = (*SHORT, *BY_COUNT, "--operations", "12000", "--rate", "2000", "--mix", "update=1")
    output_of(CHECKOUT / "run-study.sh", "stores", "--bin-dir", PROGRAMS, "--studies", tmp_path, *words, "--", *load)
    summary = json.loads((tmp_path / "stores/1-redis-replicated/summary.json").read_text())
    assert summary["audit"]["lost"] == 0
    assert {found["rule"] for found in summary["findings"]} & {"refused", "lost-writes", "failed"} == set()
    with (tmp_path / "stores/1-redis-replicated/throughput.csv").open(newline="") as seconds:
        assert int(list(csv.DictReader(seconds))[-1]["ops"]) > 0


@needs("redis")
def test_the_audit_finds_what_a_failover_has_lost(tmp_path: Path) -> None:
    with servers.running("redis", PROGRAMS) as first, servers.running("redis", PROGRAMS) as second:
        ports = [next(iter(server.processes)) for server in (first, second)]
        target = f"redis://127.0.0.1:{ports[0]},127.0.0.1:{ports[1]}"
        words = [*SHORT, *RARE_WRITES, "--audit", "--target", target, "--output", tmp_path]
        command = [str(PROGRAMS / "batchkv-client"), *map(str, words)]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as client:
            assert any(line.startswith("measuring") for line in client.stdout)
            first.processes[ports[0]].kill()
            said = client.stdout.read()
    assert client.returncode == 1, said
    summary = json.loads((tmp_path / "summary.json").read_text())
    assert summary["audit"]["lost"] > 0
    assert "lost-writes" in {found["rule"] for found in summary["findings"]}
