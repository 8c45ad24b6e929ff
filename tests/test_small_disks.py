"""A server that starts on a directory with little free disk space takes writes if it can, and otherwise warns at once."""

from __future__ import annotations

import subprocess
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
from confinement import MIB, Confinement, why_not
from logged_servers import LONE_MEMBER, Server, Servers, exclusive_address, wait_until
from support import NO_TIME_LIMIT, run

pytestmark = [pytest.mark.full, pytest.mark.skipif(why_not() is not None, reason=str(why_not()))]

VALUE_BYTES = 60_000


def write(server: Server, record_mib: int, *flags: str) -> None:
    """Writes the records, and overwrites some. The run fails if a put is refused."""
    load = f"--mix=update=1 --overwrite --records={record_mib * MIB // VALUE_BYTES} --value-bytes={VALUE_BYTES} --in-flight=16"
    run("batchkv-client", "--hosts", server.host, *load.split(), "--operations=500", *NO_TIME_LIMIT, *flags)


def is_compaction_thread_parked(server: Server) -> bool:
    threads = Path(f"/proc/{server.process.pid}/task").iterdir()
    with suppress(FileNotFoundError, ProcessLookupError):  # another thread has just ended
        return any("S (sleeping)" in (it / "status").read_text() for it in threads if (it / "comm").read_text() == "merge\n")
    return False


def test_lsm_takes_writes_on_a_half_full_disk_after_a_restart(servers: Servers, tmp_path: Path) -> None:
    with Confinement(tmp_path / "disk", 2048, 1024) as place, ExitStack() as stack:
        flags = ("--engine=lsm", "--sync=none", "--data-dir", place.data)
        first = servers.start(*flags)
        stack.callback(first.kill)
        write(first, 450)
        # Files that still wait for their compaction would need more space than a half full disk has.
        wait_until("the end of the compactions", lambda: is_compaction_thread_parked(first))
        first.process.terminate()
        first.process.wait()
        second = servers.start(*flags)
        stack.callback(second.kill)
        write(second, 450, "--no-load")


def test_a_server_says_at_its_start_that_the_disk_is_too_small(servers: Servers, tmp_path: Path) -> None:
    with Confinement(tmp_path / "disk", 2048, 700) as place, ExitStack() as stack:
        flags = ("--sync=none", "--data-dir", place.data)
        first = servers.start(*flags)
        stack.callback(first.kill)
        # Too little for a checkpoint, and nothing is overwritten. So no checkpoint can free any part of the log.
        run("batchkv-client", "--hosts", first.host, "--workload=C", "--records=800", f"--value-bytes={VALUE_BYTES}", "--operations=1", *NO_TIME_LIMIT)
        first.process.terminate()
        first.process.wait()
        spacious = servers.start(*flags)
        stack.callback(spacious.kill)
        assert spacious.ask("SET", "key", "value") == b"+OK\r\n"
        spacious.kill()
        assert "too small" not in spacious.log.read_text()
        # A start frees the unused part of the last segment. After the first start on a full disk that part is short.
        place.fill_disk()
        servers.start(*flags).kill()
        place.fill_disk()
        short = servers.start(*flags)
        stack.callback(short.kill)
        wait_until("the warning", lambda: "the disk is too small for the records of this directory" in short.log.read_text())


@pytest.mark.deployments
def test_a_member_warns_at_its_start_if_the_disk_is_too_small_for_a_snapshot(servers: Servers, tmp_path: Path) -> None:
    flags = (*LONE_MEMBER, "--sync=none", "--data-dir")
    first = servers.start(*flags, tmp_path / "data", listen=exclusive_address())
    first.wait_for_whole_cluster()
    load = ("--workload=C", "--records=2600", f"--value-bytes={VALUE_BYTES}", "--operations=1")
    run("batchkv-client", "--hosts", first.host, *load, *NO_TIME_LIMIT)
    first.process.terminate()
    first.process.wait()
    with Confinement(tmp_path / "disk", 2048, 512) as place, ExitStack() as stack:
        subprocess.run(["cp", "-r", "--sparse=always", tmp_path / "data", place.data], check=True)
        moved = servers.start(*flags, place.data, listen=first.host)
        stack.callback(moved.kill)
        wait_until("the warning", lambda: "the disk is too small for the records of this directory" in moved.log.read_text())
