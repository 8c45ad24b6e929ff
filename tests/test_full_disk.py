"""Disks that are full, also from the start, and disks without write permission: reads continue, and writes resume
once there is space.
"""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from support import PROGRAMS, PROGRAMS_ABSENT, RUN_SECS_MAX, children, programs_absent
from test_cluster import is_whole, run, until
from test_metrics import fetch

from bench.launcher.machines.preflight import local_ports

# A small disk has space for the writes that wait while the disk is full, which become one segment of the log, and for
# more after it. A large disk has space for all writes.
SMALL, LARGE = "1g", "4g"
NO_SPACE = "there is no space on the disk for another segment of the log"
SPACE_AGAIN = "there is space on the disk again"
# Fills a segment within seconds.
LOAD = ("--mix", "update=1", "--value-bytes", "4000", "--records", "20000", "--batch-size", "512")

pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT),
    pytest.mark.skipif(os.geteuid() != 0, reason="a disk of its own needs root"),
]


@contextmanager
def member(directory: Path, size: str, *words: str) -> Iterator[tuple[str, Path, Path]]:
    """A member whose data directory is a disk that only it sees. Returns its address, the disk, and its output."""
    directory.mkdir()
    mount = f'mount -t tmpfs -o size={size} none "$0" && exec "$@"'
    server = [str(PROGRAMS / "batchkv-server"), "--listen", "127.0.0.1:0", "--cluster"]
    command = ["unshare", "--mount", "sh", "-c", mount, str(directory), *server, *words]
    said = directory.with_suffix(".log")
    with said.open("w") as log:
        process = subprocess.Popen(
            [*command, "--data-dir", str(directory)], stdout=subprocess.PIPE, stderr=log, text=True
        )
    with process:
        try:
            lines = (line.split() for line in process.stdout)
            address = next(line[1] for line in lines if line[:1] == ["ready"])
            yield address, Path(f"/proc/{process.pid}/root{directory}"), said
        finally:
            process.kill()


def fill(disk: Path) -> Path:
    """Fills the remaining space."""
    filler = disk / "filler"
    with filler.open("wb", buffering=0) as file:
        try:
            while True:
                file.write(bytes(1 << 20))
        except OSError:
            return filler


def wait_until_there_is_space(said: Path) -> None:
    end = time.monotonic() + RUN_SECS_MAX
    while (text := said.read_text()).rfind(NO_SPACE) > text.rfind(SPACE_AGAIN):
        assert time.monotonic() < end, text
        time.sleep(0.05)


@pytest.mark.loaded_cluster
def test_a_cluster_serves_while_a_members_disk_is_full(tmp_path: Path) -> None:
    with ExitStack() as members:
        first, _, _ = members.enter_context(
            member(tmp_path / "a", LARGE, "--bootstrap", "--replicas", "3")
        )
        members.enter_context(member(tmp_path / "b", LARGE, "--join", first))
        _, disk, said = members.enter_context(member(tmp_path / "c", SMALL, "--join", first))
        until(first, "a whole cluster", is_whole)
        filler = fill(disk)
        load = (*LOAD, "--tasks", "4", "--secs", "5", "--output", tmp_path / "result")
        run("batchkv-client", "--hosts", first, *load)
        assert NO_SPACE in said.read_text()
        filler.unlink()
        wait_until_there_is_space(said)
        until(first, "a whole cluster", is_whole)
        run("batchkv-client", "put", "1", "--hosts", first, "after")
        assert run("batchkv-client", "get", "1", "--hosts", first) == "after"


@contextmanager
def disk(directory: Path, size: str) -> Iterator[tuple[Path, list[str]]]:
    """A disk that is mounted only for some programs. Returns the path for other programs, and the words that precede
    a command.
    """
    directory.mkdir()
    mount = 'mount -t tmpfs -o size="$1" none "$0" && echo mounted && exec sleep infinity'
    command = ["unshare", "--mount", "sh", "-c", mount, str(directory), size]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout.readline() == "mounted\n"
            inside = ["nsenter", "--mount", f"--target={process.pid}", f"--wd={directory.parent}"]
            yield Path(f"/proc/{process.pid}/root{directory}"), inside
        finally:
            process.kill()


@contextmanager
def server(before: list[str], directory: Path, *words: str) -> Iterator[tuple[str, int]]:
    """A server that keeps its records there: its address and its process. It is killed at the end."""
    command = [*before, str(PROGRAMS / "batchkv-server"), "--data-dir", str(directory), *words]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        pid = process.pid
        try:
            lines = (line.split() for line in process.stdout)
            address = next(line[1] for line in lines if line[:1] == ["ready"])
            # The words before the command may have started it as a child process.
            pid = next(iter(children(process.pid)), process.pid)
            yield address, pid
        finally:
            os.kill(pid, signal.SIGKILL)


def put(address: str, value: str) -> str:
    """Puts a value; returns the error message."""
    command = [PROGRAMS / "batchkv-client", "put", "key", value, "--hosts", address]
    return subprocess.run(command, capture_output=True, text=True, check=False).stderr


def until_taken(address: str, value: str) -> None:
    end = time.monotonic() + RUN_SECS_MAX
    while said := put(address, value):
        assert "disk is full" in said and time.monotonic() < end, said
        time.sleep(0.05)


ALONE = ("--listen", "127.0.0.1:0")
MEMBER = ("--cluster", "--listen", "127.83.72.1:8383")


@pytest.mark.parametrize(
    ("first", "again"),
    [(ALONE, ALONE), ((*MEMBER, "--bootstrap", "--replicas", "1"), MEMBER)],
    ids=["alone", "member"],
)
def test_a_server_starts_on_a_full_disk(first: tuple[str], again: tuple[str], tmp_path: Path) -> None:
    # There is space for one segment of the log, and hardly more.
    directory = tmp_path / "disk"
    with disk(directory, "130m") as (seen, inside):
        with server(inside, directory / "data", *first) as (address, _):
            until_taken(address, "before")
            filler = fill(seen)
        for _start in range(2):
            with server(inside, directory / "data", *again) as (address, _):
                assert run("batchkv-client", "get", "key", "--hosts", address) == "before"
                assert "disk is full" in put(address, "while it is full")
        with server(inside, directory / "data", *again) as (address, _):
            filler.unlink()
            until_taken(address, "after")
        with server(inside, directory / "data", *again) as (address, _):
            assert run("batchkv-client", "get", "key", "--hosts", address) == "after"


def test_a_limit_of_files_is_waited_for_like_a_full_disk(tmp_path: Path) -> None:
    data = tmp_path / "data"
    with server([], data, *ALONE) as (address, _):
        assert put(address, "before") == ""
    limited = ["sh", "-c", 'ulimit -Sf 1000 && exec "$0" "$@"']
    metrics = f"127.0.0.1:{local_ports(1)[0]}"
    with server(limited, data, *ALONE, "--metrics-listen", metrics) as (address, pid):
        assert run("batchkv-client", "get", "key", "--hosts", address) == "before"
        assert "disk is full" in put(address, "while there is a limit")
        assert fetch(f"http://{metrics}/metrics")["batchkv_server_disk_full",] == 1
        subprocess.run(["prlimit", f"--pid={pid}", "--fsize=unlimited"], check=True)
        until_taken(address, "after")
        assert fetch(f"http://{metrics}/metrics")["batchkv_server_disk_full",] == 0


@pytest.mark.parametrize("engine", ["partitioned", "lsm"])
def test_a_directory_is_checked_and_copied_where_nobody_may_write(engine: str, tmp_path: Path) -> None:
    data, copy = tmp_path / "data", tmp_path / "copy"
    with server([], data, *ALONE, "--engine", engine) as (address, _):
        assert put(address, "value") == ""
    mount = 'mount --bind "$0" "$0" && mount -o remount,bind,ro "$0" && ! touch "$0/x" 2>/dev/null && exec "$@"'
    admin = ["unshare", "--mount", "sh", "-c", mount, str(data), str(PROGRAMS / "batchkv-admin")]
    for words in (["check-data", data], ["backup", data, copy]):
        done = subprocess.run([*admin, *words], capture_output=True, text=True, check=False)
        assert "all checksums match" in done.stdout, done.stderr
    with server([], copy, *ALONE, "--engine", engine) as (address, _):
        assert run("batchkv-client", "get", "key", "--hosts", address) == "value"
