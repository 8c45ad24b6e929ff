"""A member that returns or is replaced catches up in a store at its limits. Where it cannot, it says what it needs, and waits for that."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from confinement import MIB, Confinement, why_not
from logged_servers import Server, Servers, catch_up_writes_max, exclusive_address, wait_until
from support import run

pytestmark = [pytest.mark.full, pytest.mark.loaded_cluster, pytest.mark.skipif(why_not() is not None, reason=str(why_not()))]

OK = b"+OK\r\n"
VALUE = b"v" * (MIB // 16)


class Cluster(ExitStack):
    """Three members, each in a container with a disk. The last one is the victim."""

    def __init__(self, servers: Servers, directory: Path) -> None:
        super().__init__()
        self.servers = servers
        self.directory = directory
        self.members: list[Server] = []

    def found(self, partitions: int, memory_mib: int, disk_mib: int) -> None:
        self.partitions = partitions
        self.places = [self.enter_context(Confinement(self.directory / f"disk-{number}", memory_mib, disk_mib)) for number in range(3)]
        for place in self.places:
            self.members.append(self.start(place, f"--partitions={partitions}", listen=exclusive_address()))
        self.members[0].wait_for_whole_cluster()

    def start(self, place: Confinement, *flags: str, listen: str) -> Server:
        entry = ("--join", self.members[0].host) if self.members else ("--bootstrap", *flags)
        member = self.servers.start("--cluster", "--sync=none", *entry, "--data-dir", place.data, listen=listen, wrapper=place.wrapper())
        self.callback(member.kill)
        return member

    def put(self, keys: Iterable[int], value: bytes = VALUE) -> int:
        """Writes records until one is refused, and returns their number. A full store refuses overwrites, so each key is deleted first."""
        stored = 0
        with closing(self.members[0].connect()) as peer:
            for key in keys:
                wait_until("the delete", lambda key=key: peer.ask("DEL", key).startswith(b":"))
                reply = peer.ask("SET", key, value)
                if reply.startswith((b"-OOM", b"-MISCONF")):
                    break
                assert reply == OK
                stored += 1
        return stored

    def leave_victim_behind(self, records: int) -> None:
        wait_until("three replicas", self.members[0].has_three_current_replicas)
        self.members[2].kill()
        done = 0
        while done < records:
            done += self.put(range(done, records)) + 1

    def restart_victim(self) -> None:
        self.members[2] = self.start(self.places[2], listen=self.members[2].host)

    def check_catch_up(self, records: int) -> None:
        def is_whole() -> bool:
            assert self.members[2].written_bytes() <= catch_up_writes_max(self.partitions) * records * len(VALUE)
            return self.members[0].has_three_current_replicas()

        wait_until("a whole cluster", is_whole)
        run("batchkv-admin", "--hosts", self.members[0].host, "verify")

    def await_shortage(self, pattern: str) -> re.Match[str]:
        """Returns the match in the status. The victim's log must have one, too."""
        status = ("batchkv-admin", "--hosts", self.members[0].host, "status")
        wait_until("the log's line", lambda: re.search(pattern, self.members[2].log.read_text()))
        wait_until("the status", lambda: re.search(pattern, run(*status)))
        assert "nothing is missing" not in run(*status)
        return re.search(pattern, run(*status))


@pytest.fixture
def cluster(servers: Servers, tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(servers, tmp_path) as members:
        yield members


@pytest.mark.parametrize(("partitions", "disk_mib"), [(1, 400), pytest.param(4, 512, marks=pytest.mark.deployments)])
def test_a_member_catches_up_with_all_records_that_its_disk_has_taken(cluster: Cluster, partitions: int, disk_mib: int) -> None:
    cluster.found(partitions, 1024, disk_mib)
    records = cluster.put(range(disk_mib * 16))
    cluster.leave_victim_behind(records)
    cluster.restart_victim()
    cluster.check_catch_up(records)


@pytest.mark.deployments
def test_a_member_catches_up_after_short_values_have_replaced_long_ones(cluster: Cluster) -> None:
    cluster.found(2, 1024, 320)
    long_records = cluster.put(range(320), 16 * VALUE)
    wait_until("three replicas", cluster.members[0].has_three_current_replicas)
    cluster.members[2].kill()
    wait_until("the deletes", lambda: cluster.members[0].ask("DEL", *range(long_records)).startswith(b":"))
    # The first puts may be refused until a checkpoint has freed the long values.
    records = 0
    while records < long_records * 8:
        wait_until("space for puts", lambda key=records: cluster.put([key]))
        records += 1 + cluster.put(range(records + 1, 320 * 16))
    cluster.restart_victim()
    cluster.check_catch_up(records)


def test_a_member_names_the_disk_that_its_snapshot_needs(cluster: Cluster) -> None:
    cluster.found(1, 1024, 1024)
    records = 2000
    cluster.leave_victim_behind(records)
    filler = cluster.places[2].fill_disk()
    # With its first segment the victim then has under 200 MiB. A snapshot and its checkpoint need 250 MiB.
    os.truncate(filler, filler.stat().st_size - 64 * MIB)
    cluster.restart_victim()
    cluster.await_shortage(r"the disk has \d+ MiB free, and needs \d+ MiB")
    filler.unlink()
    cluster.check_catch_up(records)


@pytest.mark.cgroup_v1
def test_a_member_names_the_memory_that_its_second_copy_needs(cluster: Cluster) -> None:
    cluster.found(1, 512, 1500)
    records = cluster.put(range(1600))
    cluster.leave_victim_behind(records)
    limit = cluster.places[2].group / "memory.limit_in_bytes"
    limit.write_text("200M")
    cluster.restart_victim()
    needed_mib = cluster.await_shortage(r"raise the container's memory limit to (\d+) MiB")[1]
    limit.write_text(f"{needed_mib}M")
    cluster.check_catch_up(records)
