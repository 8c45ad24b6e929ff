"""Copies of a server's data, made while it serves, and their way back into a cluster."""

from __future__ import annotations

import json
import os
import struct
import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from logged_servers import LONE_MEMBER, Servers, exclusive_address
from support import CHECKOUT, PROGRAMS, PROGRAMS_ABSENT, SHORT, programs_absent, run
from test_cluster import server as member
from test_cluster import until

pytestmark = [pytest.mark.full, pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)]
# A cluster's versions begin at its clock, in nanoseconds. These are those of a cluster that was founded later than any other.
FIRST_VERSION = 1 << 62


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


@pytest.mark.loaded_cluster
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


def put(key: str, value: str, address: str) -> int:
    """Puts a record, and returns its version."""
    run("batchkv-client", "put", key, value, "--hosts", address)
    return version(key, address)


def test_a_version_never_returns_whichever_backup_is_restored(tmp_path: Path) -> None:
    alone, given = ("--bootstrap", "--replicas", "1", "--partitions", "2"), []
    with member(*alone) as address:
        given.append(put("key", "first", address))
        run("batchkv-admin", "--hosts", address, "backup", tmp_path / "0")
        given.append(put("key", "lost", address))
    # The same backup twice, the backup of a restored cluster twice, and then the oldest again.
    for number, backup in enumerate("00110", start=1):
        with member(*alone) as address:
            run("batchkv-admin", "--hosts", address, "restore", tmp_path / backup)
            given.append(put("key", "new", address))
            run("batchkv-admin", "--hosts", address, "backup", tmp_path / str(number))
            given.append(put("key", "lost", address))
    assert given == sorted(set(given))


def stored(key: str, value: str, version: int, deadline: int = 0) -> bytes:
    """A record of a snapshot, in the format of common/protocol/src/snapshot.rs. Its version counts from FIRST_VERSION."""
    kind = struct.pack("<BQ", 4, deadline) if deadline else b"\x01"
    return kind + struct.pack("<HI", len(key), len(value) + 8) + key.encode() + value.encode() + struct.pack("<Q", FIRST_VERSION + version)


def removed(key: str) -> bytes:
    return struct.pack("<BH", 2, len(key)) + key.encode()


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return crc ^ 0xFFFFFFFF


def backup_under_load(directory: Path) -> Path:
    """A backup of one partition, during whose copy clients wrote. It ends with the records kept=only, changed=new and back=new."""
    parts = [stored(key, "old", version) for version, key in enumerate(("deleted", "changed", "back", "expired"), start=101)]
    parts += [stored("kept", "only", 105), removed("deleted"), removed("uncopied"), removed("back"), stored("changed", "new", 106)]
    parts += [stored("back", "new", 107), stored("expired", "new", 108, deadline=1)]
    snapshot = b"bkvi\x01" + b"".join(parts) + struct.pack("<BQQI", 3, 9, FIRST_VERSION + 108, 0)
    directory.mkdir()
    (directory / "partition-0.snapshot").write_bytes(snapshot)
    summary = {"bytes": len(snapshot), "crc32c": crc32c(snapshot), "entry": 9, "version": FIRST_VERSION + 108}
    (directory / "backup.json").write_text(json.dumps({"format": 1, "cluster": "1", "partitions": [summary]}))
    return directory


def records(address: str) -> dict[str, str]:
    keys = run("batchkv-client", "keys", "--hosts", address).split()
    return {key: run("batchkv-client", "get", key, "--hosts", address) for key in keys}


def test_a_restore_has_the_last_state_of_each_key_and_a_resumed_one_keeps_newer_records(tmp_path: Path) -> None:
    backup = backup_under_load(tmp_path / "backup")
    with member("--bootstrap", "--replicas", "1") as address:
        said = run("batchkv-admin", "--hosts", address, "restore", backup)
        assert records(address) == {"kept": "only", "changed": "new", "back": "new"}
        assert version("changed", address) == FIRST_VERSION + 106
        newer = dict.fromkeys(("deleted", "uncopied", "changed", "back", "expired", "kept"), "newer")
        for key, value in newer.items():
            put(key, value, address)
        said_again = run("batchkv-admin", "--hosts", address, "restore", backup, "--resume")
        assert records(address) == newer
    assert said.startswith("3 records restored") and said_again.startswith("0 records restored")


def test_a_resumed_restore_keeps_records_whose_versions_are_below_the_backups(tmp_path: Path) -> None:
    """The versions of two clusters say nothing about the order of their writes."""
    with member("--bootstrap", "--replicas", "1") as address:
        assert put("kept", "mine", address) < FIRST_VERSION
        run("batchkv-admin", "--hosts", address, "restore", backup_under_load(tmp_path / "backup"), "--resume")
        assert records(address) == {"kept": "mine", "changed": "new", "back": "new"}


@pytest.mark.parametrize("is_of_cluster", [True, False])
def test_a_restore_into_a_cache_evicts_nothing_without_consent(servers: Servers, tmp_path: Path, is_of_cluster: bool) -> None:
    source = servers.start(*(("--cluster", "--bootstrap", "--replicas", 1) if is_of_cluster else ("--data-dir", tmp_path / "data")))
    source.pipeline(f"SET k{number} {2000 * 'v'}" for number in range(10_000))
    backup = tmp_path / "backup"
    run("batchkv-admin", *(("--hosts", source.host, "backup") if is_of_cluster else ("backup", tmp_path / "data")), backup)
    large = servers.start(*LONE_MEMBER, "--max-memory", "64MiB", "--when-full", "evict")
    assert run("batchkv-admin", "--hosts", large.host, "restore", backup).startswith("10000 records restored")
    assert large.ask("DBSIZE") == b":10000\r\n"
    if is_of_cluster:
        small = servers.three("--partitions", 2, "--max-memory", "16MiB", "--when-full", "evict")[0]
    else:
        # The leaders evict for the smallest member, although that one refuses puts.
        small = servers.start("--cluster", "--bootstrap", "--partitions", 2, "--max-memory", "64MiB", "--when-full", "evict")
        servers.start("--cluster", "--join", small.host, "--max-memory", "64MiB", "--when-full", "evict")
        servers.start("--cluster", "--join", small.host, "--max-memory", "16MiB")
        small.wait_for_whole_cluster()
    newer = [f"newer{number}" for number in range(300)]
    small.pipeline(f"SET {key} mine" for key in newer)
    resume = ("batchkv-admin", "--hosts", small.host, "restore", backup, "--resume")
    # This variable has the effect of members that answer too late for `status`.
    late_members = os.environ | {"BATCHKV_STATUS_WITHOUT_VERSIONS": "1"}
    stopped = subprocess.run([PROGRAMS / resume[0], *resume[1:]], env=late_members, capture_output=True, text=True, check=False)
    assert stopped.returncode == 1 and "--accept-data-loss" in stopped.stderr, stopped.stdout + stopped.stderr
    assert small.ask("EXISTS", *newer) == b":300\r\n" and int(small.ask("DBSIZE")[1:]) > 2000
    assert "restored" in run(*resume, "--accept-data-loss")


def test_a_restore_into_a_cache_allows_for_a_small_member_that_lags(servers: Servers, tmp_path: Path) -> None:
    """That member has just restarted, so it reports less memory than it will need."""
    source = servers.start(*LONE_MEMBER)
    source.pipeline(f"SET k{number} {2000 * 'v'}" for number in range(6_000))
    run("batchkv-admin", "--hosts", source.host, "backup", tmp_path / "backup")
    first = servers.start("--cluster", "--bootstrap", "--when-full", "evict", "--max-memory", "256MiB")
    joining = ("--cluster", "--join", first.host, "--when-full", "evict", "--max-memory")
    servers.start(*joining, "256MiB")
    small = servers.start(*joining, "48MiB", listen=exclusive_address())
    first.wait_for_whole_cluster()
    first.pipeline(f"SET mine{number} {2000 * 'v'}" for number in range(14_000))
    small.kill()
    servers.start(*joining, "48MiB", listen=small.host)
    said = run("batchkv-admin", "--hosts", first.host, "restore", tmp_path / "backup", "--resume", code=1)
    assert f"48.0 MiB on {small.host}" in said
    first.wait_for_whole_cluster()
    assert first.pipeline(f"EXISTS mine{number}" for number in range(14_000)) == 14_000 * [b":1\r\n"]


def test_a_restore_into_a_cache_stops_for_a_silent_member(servers: Servers, tmp_path: Path) -> None:
    """The leaders would evict for that member, and nobody else tells its limit."""
    first, _, dead = servers.three("--partitions", 2, "--max-memory", "64MiB", "--when-full", "evict", "--dead-secs", 3600)
    dead.kill()
    restore = [PROGRAMS / "batchkv-admin", "--hosts", first.host, "restore", backup_under_load(tmp_path / "backup"), "--resume"]
    stopped = subprocess.run(restore, capture_output=True, text=True, check=False)
    assert stopped.returncode == 1 and dead.host in stopped.stderr and "`remove`" in stopped.stderr, stopped.stderr
    assert run("batchkv-admin", *restore[1:], "--accept-data-loss").startswith("3 records restored")


def is_spread(status: dict) -> bool:
    """Whether each of three servers votes in the directory, and is the only member of some partitions."""
    votes = [member["voter"] for member in status["directory"]["members"]]
    are_settled = all(len(partition["members"]) == 1 for partition in status["partitions"])
    return votes == [True] * 3 and are_settled and all(server["leads"] for server in status["servers"])


def test_a_partition_that_is_reset_without_data_continues_above_its_restored_versions(tmp_path: Path) -> None:
    alone = ("--bootstrap", "--replicas", "1", "--partitions", "4")
    keys = [f"key {number}" for number in range(12)]
    with member(*alone) as first, member("--join", first), ExitStack() as doomed:
        third = doomed.enter_context(member("--join", first))
        admin = ("batchkv-admin", "--hosts", first)
        run(*admin, "backup", tmp_path / "empty")
        run(*admin, "restore", tmp_path / "empty")
        before = max(put(key, "lost", first) for key in keys)
        status = until(first, "partitions on all servers", is_spread)
        dead = next(server["id"] for server in status["servers"] if server["address"] == third)
        lost = [number for number, partition in enumerate(status["partitions"]) if partition["leader"] == dead]
        doomed.close()
        reset = [
            PROGRAMS / admin[0],
            *admin[1:],
            "reset-partition",
            *map(str, lost),
            "--from",
            first,
            "--accept-data-loss",
        ]
        until(first, "a reset", lambda _: subprocess.run(reset, capture_output=True, check=False).returncode == 0)
        assert max(put(key, "new", first) for key in keys) > before + 10**6


@pytest.mark.parametrize("name", ["f114f96-static-killed", "f114f96-lsm", "b2cc451-static-killed", "b2cc451-lsm"])
def test_a_single_servers_backup_is_restored_into_a_cluster(name: str, tmp_path: Path) -> None:
    """server/tests/it/old_directories.rs describes the directories: they have a checkpoint, and later puts and deletes."""
    data, backup = tmp_path / "data", tmp_path / "backup"
    with tarfile.open(CHECKOUT / f"server/tests/data/{name}.tar.gz") as archive:
        archive.extractall(data, filter="data")
    run("batchkv-admin", "backup", data, backup)
    files = {path: path.stat().st_mtime_ns for path in backup.rglob("*")}
    with cluster(tmp_path / "new", 1, "--replicas", "1") as address:
        admin, get = ("batchkv-admin", "--hosts", address), ("batchkv-client", "get", "--hosts", address)
        assert run(*admin, "restore", backup).startswith(f"{27 if 'lsm' in name else 26} records restored")
        assert [run(*get, key) for key in ("key 2", "key 3", "large")] == ["first 2", "second 3", "a" * 120_000]
        run(*get, "key 1", code=1)
        put("key 3", "newer", address)
        assert "restore into a new one" in run(*admin, "restore", backup, code=1)
        assert run(*admin, "restore", backup, "--resume").startswith("0 records restored")
        assert run(*get, "key 3") == "newer"
    assert files == {path: path.stat().st_mtime_ns for path in backup.rglob("*")}
    assert "member's directory" in run(*admin, "restore", tmp_path / "new" / "0", code=1)


@contextmanager
def source(kind: str, root: Path) -> Iterator[list[str | Path]]:
    """The words of batchkv-admin that back up a server with 200 KB of records, without the target."""
    with server(root / "data", "lsm") if kind == "single" else member("--bootstrap", "--replicas", "1") as address:
        for key in "ab":
            run("batchkv-client", "put", key, "x" * 100_000, "--hosts", address)
        yield ["backup", root / "data"] if kind == "single" else ["--hosts", address, "backup"]


@pytest.mark.parametrize("kind", ["single", "cluster"])
def test_a_backup_is_private_and_may_go_to_a_new_file_system(kind: str, tmp_path: Path) -> None:
    new, mounted = tmp_path / "new", tmp_path / "mounted"
    (mounted / "lost+found").mkdir(parents=True, mode=0o700)
    with source(kind, tmp_path) as backup:
        for target in (new, mounted):
            subprocess.run([PROGRAMS / "batchkv-admin", *backup, target], check=True, umask=0o022)
    assert [path for path in (new, *new.rglob("*"), *mounted.rglob("*")) if path.stat().st_mode & 0o077] == []


@pytest.mark.skipif(os.geteuid() != 0, reason="a disk of its own needs root")
@pytest.mark.parametrize("kind", ["single", "cluster"])
def test_a_backup_that_fills_its_disk_names_it_and_removes_only_its_own_files(kind: str, tmp_path: Path) -> None:
    disk = tmp_path / "disk"
    disk.mkdir()
    script = 'mount -t tmpfs -o size=128k none "$0" && mkdir "$0/lost+found" && ! "$@" "$0" && ls -A "$0"'
    with source(kind, tmp_path) as backup:
        command = ["unshare", "--mount", "sh", "-c", script, disk, PROGRAMS / "batchkv-admin", *backup]
        done = subprocess.run(list(map(str, command)), capture_output=True, text=True, check=True)
    assert str(disk) in done.stderr and "No space left" in done.stderr
    assert done.stdout == "lost+found\n"
