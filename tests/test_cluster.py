"""Three programs as a cluster, controlled by hand as docs/cluster.md describes."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import islice
from pathlib import Path

import pytest
from load_balancer import load_balancer
from support import PROGRAMS, PROGRAMS_ABSENT, RUN_SECS_MAX, children, programs_absent, run

from bench.launcher.machines.preflight import local_ports

ADMIN = PROGRAMS / "batchkv-admin"
SERVERS = 3

pytestmark = pytest.mark.skipif(programs_absent() or not ADMIN.exists(), reason=PROGRAMS_ABSENT)
# One test process runs all tests of the fixture `hosts`, so its cluster starts only once.
shares_cluster = pytest.mark.xdist_group("hosts")


@contextmanager
def process(*words: str) -> Iterator[tuple[str, subprocess.Popen[str]]]:
    """A member of a cluster on a free port: its address once it is ready, and its process."""
    command = [str(PROGRAMS / "batchkv-server"), "--listen", "127.0.0.1:0", "--cluster", *words]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            lines = (line.split() for line in process.stdout)
            yield next(line[1] for line in lines if line[:1] == ["ready"]), process
        finally:
            process.kill()


@contextmanager
def server(*words: str) -> Iterator[str]:
    """The address of such a member."""
    with process(*words) as (address, _):
        yield address


@pytest.fixture(scope="module")
def hosts() -> Iterator[list[str]]:
    with ExitStack() as servers:
        first = servers.enter_context(server("--bootstrap", "--replicas", str(SERVERS), "--partitions=4"))
        others = [servers.enter_context(server("--join", first)) for _ in range(SERVERS - 1)]
        yield [first, *others]


@contextmanager
def members() -> Iterator[dict[str, subprocess.Popen[str]]]:
    """A complete cluster of processes, by their addresses."""
    with ExitStack() as servers:
        first = servers.enter_context(process("--bootstrap", "--replicas", str(SERVERS)))
        join = ("--join", first[0])
        others = [servers.enter_context(process(*join)) for _ in range(SERVERS - 1)]
        until(first[0], "a whole cluster", is_whole)
        yield dict([first, *others])


def busiest_leader(host: str) -> str:
    """The address of the server that leads the most partitions."""
    seen = status(host)
    leaders = [each["leader"] for each in seen["partitions"]]
    most = max(set(leaders), key=leaders.count)
    return next(each["address"] for each in seen["servers"] if each["id"] == most)


def status(host: str) -> dict:
    return json.loads(run("batchkv-admin", "--hosts", host, "status", "--json"))


def until(host: str, what: str, is_so: Callable[[dict], bool]) -> dict:
    """The first status that satisfies the condition."""
    end = time.monotonic() + RUN_SECS_MAX
    while time.monotonic() < end:
        seen = status(host)
        if is_so(seen):
            return seen
        time.sleep(0.05)
    raise AssertionError(f"{what} never came: {seen}")


def hand_over(host: str, partition: int, to: int) -> None:
    """Repeats a command until the cluster accepts it."""
    command = [str(ADMIN), "--hosts", host, "transfer", str(partition), str(to)]
    end = time.monotonic() + RUN_SECS_MAX
    while True:
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode == 0:
            assert done.stdout == f"server {to} leads partition {partition}\n"
            return
        assert "refuses" in done.stderr or "again" in done.stderr, done.stderr
        assert time.monotonic() < end, done.stderr


def is_whole(seen: dict) -> bool:
    partitions = seen["partitions"]
    voters = [[member for member in each["members"] if member["voter"]] for each in partitions]
    return (
        seen["missing_replicas"] == 0
        and all(each["leader"] is not None for each in partitions)
        and all(len(each) == SERVERS for each in voters)
    )


@shares_cluster
def test_a_record_is_put_on_condition_and_read_from_any_server(hosts: list[str]) -> None:
    until(hosts[0], "a whole cluster", is_whole)
    # Any member can be named in --hosts.
    put = ("batchkv-client", "put", "17", "--hosts")
    assert run(*put, hosts[1], "first", "--if-version", 0).startswith("stored as version ")
    got = run("batchkv-client", "get", "17", "--with-version", "--hosts", hosts[2])
    value, version = got.splitlines()
    assert value == "first"
    version = int(version.removeprefix("version "))
    assert version > 0
    complaint = run(*put, hosts[0], "again", "--if-version", 0, code=1)
    assert f"refused: the record has version {version}" in complaint
    run(*put, hosts[0], "second", "--if-version", version)
    assert run("batchkv-client", "get", "17", "--hosts", hosts[1]) == "second"


@shares_cluster
def test_an_operator_sees_the_cluster_and_transfers_leadership(hosts: list[str]) -> None:
    seen = until(hosts[2], "a whole cluster", is_whole)
    shown = run("batchkv-admin", "--hosts", hosts[1], "status")
    assert f"cluster {seen['cluster']}: 3 replicas of each of" in shown
    assert all(host in shown for host in hosts)

    leader = seen["partitions"][0]["leader"]
    other = next(each["id"] for each in seen["servers"] if each["id"] != leader)
    for host in hosts:
        # Any server can be asked: the request reaches the one that can execute it. Repeated, because leaders may be
        # changing.
        hand_over(host, 0, other)
    until(hosts[0], "the new lead", lambda seen: seen["partitions"][0]["leader"] == other)
    said = run("batchkv-admin", "--hosts", hosts[2], "verify")
    replicas = SERVERS * len(seen["partitions"])
    assert said.startswith(f"all replicas are the same: {replicas} replicas of"), said


@shares_cluster
def test_a_run_through_a_load_balancer_counts_each_member(hosts: list[str], tmp_path: Path) -> None:
    until(hosts[0], "a whole cluster", is_whole)
    with load_balancer(hosts) as address:
        words = f"--hosts {address} --threads 3 --tasks 3 --batch-size 8 --records 500 --operations 2000 --key-prefix run:".split()
        command = [PROGRAMS / "batchkv-client", *words, "--output", tmp_path]
        done = subprocess.run(command, capture_output=True, text=True, timeout=RUN_SECS_MAX, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    assert len(json.loads((tmp_path / "summary.json").read_text())["per_server"]) == SERVERS


def up(seen: dict) -> list[dict]:
    return [each for each in seen["servers"] if each["state"] == "up"]


@pytest.mark.full
@pytest.mark.loaded_cluster
def test_servers_come_and_go_with_the_load() -> None:
    with server("--bootstrap", "--replicas", "1") as first:
        words = ["--hosts", first, "autoscale", "--executor", "local", "--min", "1", "--max", "2"]
        words += ["--ops-per-server", "2000", "--grow-secs", "2", "--shrink-secs", "3"]
        scaling = [str(ADMIN), *words, "--cooldown-secs", "0"]
        load = ["--records", "1000", "--tasks", "4", "--batch-size", "64", "--rate", "3000"]
        with subprocess.Popen(scaling, stdout=subprocess.PIPE, text=True) as scaler:
            try:
                run("batchkv-client", "--hosts", first, *load, "--secs", "10")
                # The server was added under load, and is removed without load.
                assert any("2 wanted: for 2 s operations" in line for line in scaler.stdout)
                assert any("is empty, and ends" in line for line in scaler.stdout)
                until(first, "one server", lambda seen: len(up(seen)) == 1)
                assert run("batchkv-admin", "--hosts", first, "verify")
            finally:
                for pid in children(scaler.pid):
                    os.kill(pid, signal.SIGKILL)
                scaler.kill()


@pytest.mark.full
@pytest.mark.loaded_cluster
def test_the_autoscaler_gives_each_new_server_of_a_cluster_on_disks_a_directory(tmp_path: Path) -> None:
    with server("--bootstrap", "--replicas", "1", "--data-dir", str(tmp_path / "first"), "--sync", "interval:1500ms") as first:
        words = ["--hosts", first, "autoscale", "--executor", "local", "--min", "3", "--max", "3", "--ops-per-server", "1M"]
        with subprocess.Popen([ADMIN, *words, "--cooldown-secs", "0"], stdout=subprocess.PIPE, text=True, cwd=tmp_path) as scaler:
            try:
                started = list(islice((line.split() for line in scaler.stdout if line.startswith("started")), 2))
                until(first, "three servers", lambda seen: len(up(seen)) == 3)
                assert json.loads(run("batchkv-admin", "--hosts", first, "status", "--json"))["partitions_without_majority_on_disks"] == []
            finally:
                for pid in children(scaler.pid):
                    os.kill(pid, signal.SIGKILL)
                scaler.kill()
    directories = {tmp_path / line[line.index("--data-dir") + 1] for line in started}
    assert len(directories) == 2 and all(any(directory.glob("*.log")) for directory in directories)
    assert all(line[-2:] == ["--sync", "interval:1.5s"] for line in started)


@pytest.mark.parametrize("ending", [signal.SIGKILL, signal.SIGTERM])
@pytest.mark.full
@pytest.mark.loaded_cluster
def test_a_run_goes_on_when_the_busiest_leader_ends(
    ending: signal.Signals, tmp_path: Path
) -> None:
    """No operation fails, stays unknown or is lost, and the reads and writes are linearizable."""
    with members() as servers:
        # One address is enough: that server names the others.
        words = ["--hosts", next(iter(servers)), "--workload", "A", "--records", "5000"]
        words += ["--tasks", "8", "--batch-size", "256", "--secs", "8", "--warmup-secs", "1"]
        words += ["--check-linearizability", "1", "--output", str(tmp_path)]
        command = [str(PROGRAMS / "batchkv-client"), *words]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as client:
            said = []
            for line in client.stdout:
                said.append(line)
                if line.startswith("measured") and line.split()[1] == "2":
                    servers[busiest_leader(next(iter(servers)))].send_signal(ending)
            code = client.wait(timeout=RUN_SECS_MAX)
    assert code == 0, "".join(said)
    summary = json.loads((tmp_path / "summary.json").read_text())
    assert (summary["unknown_ops"], summary["errors"], summary["verify_failures"]) == (0, 0, 0)
    checked = {each["rule"]: each["outcome"] for each in summary["checked"]}
    assert checked["not-linearizable"] == "fine", summary["reasons"]
    cluster = summary["cluster"]
    # A server that is asked to end transfers its leaderships, and the client may hear of each one in time.
    assert cluster["retries"]["resent"] > 0 or ending == signal.SIGTERM, cluster
    assert 0 in cluster["leaders"]["at_end"], cluster
    assert cluster["at_begin"] == {"members": SERVERS, "replicas": SERVERS, "missing_replicas": 0}
    rows = (tmp_path / "throughput.csv").read_text().splitlines()
    assert int(rows[-1].split(",")[2]) > 0, rows


def test_two_clusters_that_meet_are_told_of() -> None:
    """A server that was started again by the wrong line founds another cluster where the first one looks for it."""
    with ExitStack() as servers:
        # Nobody is taken for dead meanwhile, and looked for no more.
        first = servers.enter_context(server("--bootstrap", "--replicas", "1", "--dead-secs", "600"))
        (port,) = local_ports(1)
        with server("--join", first, "--listen", f"127.0.0.1:{port}") as second:
            until(first, "two servers", lambda seen: len(up(seen)) == 2)
            assert status(first)["other_clusters"] == []
        command = [str(PROGRAMS / "batchkv-server"), "--cluster", "--bootstrap", "--replicas", "1", "--listen", second]
        other = servers.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL))
        servers.callback(other.kill)
        seen = until(first, "another cluster", lambda seen: bool(seen["other_clusters"]))
        assert [each["address"] for each in seen["other_clusters"]] == [second]
        assert f"two clusters: {second} belongs to cluster" in run("batchkv-admin", "--hosts", first, "status")


def test_a_client_waits_for_servers_that_are_starting() -> None:
    hosts = [f"127.0.0.1:{port}" for port in local_ports(2)]
    start = [PROGRAMS / "batchkv-server", "--cluster", "--join", ",".join(hosts), "--listen"]
    with subprocess.Popen([*start, hosts[0]], stderr=subprocess.PIPE, text=True) as alone:
        try:
            assert any("waiting to be taken in" in line for line in alone.stderr)
            put = [PROGRAMS / "batchkv-client", "--hosts", hosts[0], "put", "fruit", "apple"]
            with (
                subprocess.Popen(put, stdout=subprocess.PIPE, text=True) as client,
                subprocess.Popen([*start, hosts[1]]) as other,
            ):
                try:
                    assert client.communicate(timeout=RUN_SECS_MAX)[0] == "stored\n"
                finally:
                    other.kill()
        finally:
            alone.kill()


@shares_cluster
def test_hosts_of_two_clusters_are_refused(hosts: list[str]) -> None:
    with server("--bootstrap", "--replicas", "1") as other:
        for words in (("put", "k", "v"), ("--records", "100", "--operations", "100")):
            said = run("batchkv-client", *words, "--hosts", f"{hosts[0]},{other}", code=2)
            assert f"{hosts[0]} and {other} are members of different clusters" in said
