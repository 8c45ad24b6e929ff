"""A deployment that took writes in an earlier release takes them after the upgrade, with the same flags, container and disk."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
from confinement import MIB, Confinement, why_not
from logged_servers import LONE_MEMBER, Server, Servers, exclusive_address, wait_until
from support import CHECKOUT, NO_TIME_LIMIT, run

pytestmark = [pytest.mark.full, pytest.mark.skipif(why_not() is not None, reason=str(why_not()))]

VALUE_BYTES = 60_000


def released_servers(directory: Path, commit: str) -> Servers:
    program = subprocess.check_output([CHECKOUT / "tests/released-server.sh", commit], text=True).strip()
    (directory / commit).mkdir()
    return Servers(directory / commit, Path(program), ports=())


@pytest.fixture
def old_servers(tmp_path: Path) -> Iterator[Servers]:
    """Starts servers of the last release whose defaults were higher."""
    with released_servers(tmp_path, "365a309a") as started:
        yield started


def write(server: Server, record_mib: int, *flags: str) -> None:
    """Writes the records, and overwrites some. The run fails if a put is refused."""
    load = f"--mix=update=1 --overwrite --records={record_mib * MIB // VALUE_BYTES} --value-bytes={VALUE_BYTES} --in-flight=16"
    run("batchkv-client", "--hosts", server.host, *load.split(), "--operations=500", *NO_TIME_LIMIT, *flags)


def is_compaction_thread_parked(server: Server) -> bool:
    threads = Path(f"/proc/{server.process.pid}/task").iterdir()
    with suppress(FileNotFoundError, ProcessLookupError):  # another thread has just ended
        return any("S (sleeping)" in (it / "status").read_text() for it in threads if (it / "comm").read_text() == "merge\n")
    return False


@pytest.mark.cgroup_v1
@pytest.mark.loaded_cluster
@pytest.mark.parametrize(
    ("commit", "record_mib", "has_disks"),
    [
        ("365a309a", 170, False),
        pytest.param("365a309a", 170, True, marks=pytest.mark.deployments),
        pytest.param("4441fbbd", 110, True, marks=pytest.mark.deployments),
    ],
)
def test_upgraded_members_take_writes_and_keep_a_former_limit_only_if_needed(
    servers: Servers, tmp_path: Path, commit: str, record_mib: int, has_disks: bool
) -> None:
    with released_servers(tmp_path, commit) as old_servers, ExitStack() as stack:
        places = [stack.enter_context(Confinement(tmp_path / f"disk-{number}", 384, 1400)) for number in range(3)]
        members: list[Server] = []

        def start(starter: Servers, place: Confinement, seed: Server | None, listen: str) -> Server:
            flags = ["--cluster", "--partitions=1", f"--join={seed.host}" if seed else "--bootstrap"]
            flags += [f"--data-dir={place.data}", "--sync=none"] if has_disks else []
            member = starter.start(*flags, listen=listen, wrapper=place.wrapper())
            stack.callback(member.kill)
            return member

        for place in places:
            members.append(start(old_servers, place, members[0] if members else None, exclusive_address()))
        members[0].wait_for_whole_cluster()
        write(members[0], record_mib)
        for number, place in enumerate(places):
            members[number].process.terminate()
            members[number].process.wait()
            members[number] = start(servers, place, members[number - 1], members[number].host)
            members[number].wait_for_whole_cluster()
            write(members[number], record_mib, "--no-load")
            has_warned = "keeps the limit of earlier releases, 208 MiB" in members[number].log.read_text()
            assert has_warned == (commit == "365a309a")


def test_lsm_takes_writes_on_a_half_full_disk_after_an_upgrade(servers: Servers, old_servers: Servers, tmp_path: Path) -> None:
    with Confinement(tmp_path / "disk", 2048, 1024) as place, ExitStack() as stack:
        flags = ("--engine=lsm", "--sync=none", "--data-dir", place.data)
        old = old_servers.start(*flags)
        stack.callback(old.kill)
        write(old, 450)
        # Files that still wait for their compaction would need more room than a half full disk has.
        wait_until("the end of the compactions", lambda: is_compaction_thread_parked(old))
        old.process.terminate()
        old.process.wait()
        new = servers.start(*flags)
        stack.callback(new.kill)
        write(new, 450, "--no-load")


def test_a_server_says_at_its_start_that_the_disk_is_too_small(servers: Servers, old_servers: Servers, tmp_path: Path) -> None:
    with Confinement(tmp_path / "disk", 2048, 700) as place, ExitStack() as stack:
        flags = ("--sync=none", "--data-dir", place.data)
        old = old_servers.start(*flags)
        stack.callback(old.kill)
        # Too little for a checkpoint, and nothing is overwritten. So no checkpoint can free any part of the log.
        run("batchkv-client", "--hosts", old.host, "--workload=C", "--records=800", f"--value-bytes={VALUE_BYTES}", "--operations=1", *NO_TIME_LIMIT)
        old.process.terminate()
        old.process.wait()
        roomy = servers.start(*flags)
        stack.callback(roomy.kill)
        assert roomy.ask("SET", "key", "value") == b"+OK\r\n"
        roomy.kill()
        assert "too small" not in roomy.log.read_text()
        # A start frees the unused part of the last segment. After the first start on a full disk that part is short.
        place.fill_disk()
        servers.start(*flags).kill()
        place.fill_disk()
        short = servers.start(*flags)
        stack.callback(short.kill)
        wait_until("the warning", lambda: "the disk is too small for the records of this directory" in short.log.read_text())


@pytest.mark.deployments
def test_a_member_warns_at_its_start_if_the_disk_has_no_room_for_a_snapshot(servers: Servers, old_servers: Servers, tmp_path: Path) -> None:
    with Confinement(tmp_path / "disk", 2048, 512) as place, ExitStack() as stack:
        flags = (*LONE_MEMBER, "--sync=none", "--data-dir", place.data)
        old = old_servers.start(*flags, listen=exclusive_address())
        stack.callback(old.kill)
        old.wait_for_whole_cluster()
        run("batchkv-client", "--hosts", old.host, "--workload=C", "--records=2600", f"--value-bytes={VALUE_BYTES}", "--operations=1", *NO_TIME_LIMIT)
        old.process.terminate()
        old.process.wait()
        new = servers.start(*flags, listen=old.host)
        stack.callback(new.kill)
        wait_until("the warning", lambda: "the disk is too small for the records of this directory" in new.log.read_text())
