"""Copies of a server's data, made while it serves."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from support import PROGRAMS, PROGRAMS_ABSENT, SHORT, programs_absent, run
from test_cluster import server as member

pytestmark = [pytest.mark.full, pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)]


@contextmanager
def server(directory: Path, engine: str) -> Iterator[str]:
    """The address of a server that keeps its records in this directory."""
    words = ["--listen", "127.0.0.1:0", "--engine", engine, "--data-dir", directory]
    command = [PROGRAMS / "batchkv-server", *words]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            lines = (line.split() for line in process.stdout)
            yield next(line[1] for line in lines if line[:1] == ["ready"])
        finally:
            process.terminate()


@pytest.mark.parametrize("engine", ["partitioned", "lsm"])
def test_a_copy_has_what_was_answered_before_it_and_is_a_store(engine: str, tmp_path: Path) -> None:
    data, copies = tmp_path / "data", [tmp_path / f"copy-{number}" for number in range(3)]
    copies[1].mkdir()
    with server(data, engine) as address:
        load = [PROGRAMS / "batchkv-client", "--hosts", address, "--output", tmp_path, *SHORT]
        with subprocess.Popen(load, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as loading:
            for number, copy in enumerate(copies):
                run("batchkv-client", "put", "key", f"value {number}", "--hosts", address)
                assert "all checksums match" in run("batchkv-admin", "backup", data, copy)
            loading.terminate()
        refused = run("batchkv-admin", "backup", data, copies[0], code=1)
        assert str(copies[0]) in refused
        assert "a server uses it" in run("batchkv-admin", "check-data", data, code=1)
    for number, copy in enumerate(copies):
        with server(copy, engine) as address:
            got = run("batchkv-client", "get", "key", "--hosts", address)
            assert got == f"value {number}"
    assert "all checksums match" in run("batchkv-admin", "check-data", data)
    stopped = tmp_path / "stopped"
    run("batchkv-admin", "backup", data, stopped)
    with server(stopped, engine) as address:
        assert run("batchkv-client", "get", "key", "--hosts", address) == "value 2"


@contextmanager
def cluster(root: Path, servers: int, *words: str) -> Iterator[str]:
    """An address of a new cluster with data directories, as soon as any one of its servers may be stopped."""
    with ExitStack() as members:
        directory = lambda number: ("--data-dir", str(root / str(number)))  # noqa: E731
        first = members.enter_context(member("--bootstrap", *words, *directory(0)))
        for number in range(1, servers):
            members.enter_context(member("--join", first, *directory(number)))
        run("batchkv-admin", "--hosts", first, "status", "--wait", 100)
        yield first


def version(key: str, address: str) -> int:
    got = run("batchkv-client", "get", key, "--with-version", "--hosts", address)
    return int(got.splitlines()[-1].removeprefix("version "))


def test_a_cluster_that_is_lost_as_a_whole_comes_back_from_its_backup(tmp_path: Path) -> None:
    backup, keys = tmp_path / "backup", [f"key {number}" for number in range(20)]
    with cluster(tmp_path / "old", 3, "--replicas", "3") as address:
        for key in keys:
            run("batchkv-client", "put", key, f"value of {key}", "--hosts", address)
        run("batchkv-client", "put", "gone", "soon", "--hosts", address)
        run("batchkv-client", "delete", "gone", "--hosts", address)
        versions = {key: version(key, address) for key in keys}
        load = [PROGRAMS / "batchkv-client", "--hosts", address, "--output", tmp_path / "run", *SHORT]
        with subprocess.Popen(load, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as loading:
            # The backup begins under load, as soon as there is some data.
            while not json.loads(run("batchkv-admin", "--hosts", address, "status", "--json"))["servers"][0]["records"]:
                pass
            said = run("batchkv-admin", "--hosts", address, "backup", backup)
            loading.terminate()
        assert "16 partitions" in said and "all checksums match" in said
        refused = run("batchkv-admin", "--hosts", address, "restore", backup, code=1)
        assert "restore into a new one" in refused
    # The new cluster has other numbers of servers and partitions.
    with cluster(tmp_path / "new", 1, "--replicas", "1", "--partitions", "4") as address:
        assert "records restored" in run("batchkv-admin", "--hosts", address, "restore", backup)
        for key in keys:
            assert run("batchkv-client", "get", key, "--hosts", address) == f"value of {key}"
            assert version(key, address) == versions[key]
        run("batchkv-client", "get", "gone", "--hosts", address, code=1)
        # A conditional put keeps its meaning, and newer writes stay.
        condition = ("--if-version", versions[keys[0]], "--hosts", address)
        run("batchkv-client", "put", keys[0], "new", *condition)
        run("batchkv-client", "put", keys[0], "newer", *condition, code=1)
        assert version(keys[0], address) > max(versions.values())
        run("batchkv-admin", "--hosts", address, "restore", backup, "--resume")
        assert run("batchkv-client", "get", keys[0], "--hosts", address) == "new"
    # An incomplete or damaged directory is not a backup.
    snapshot = backup / "partition-3.snapshot"
    whole = snapshot.read_bytes()
    snapshot.write_bytes(whole[:-1])
    assert "partition-3.snapshot" in run("batchkv-admin", "check-data", backup, code=1)
    snapshot.write_bytes(whole)
    assert "all checksums match" in run("batchkv-admin", "check-data", backup)
    (backup / "backup.json").unlink()
    assert "cut short" in run("batchkv-admin", "restore", backup, code=1)
