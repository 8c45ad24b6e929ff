"""Servers that have lost their data do not found a new cluster beside a member that still has it."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest
from logged_servers import Servers, exclusive_address, wait_until
from support import PROGRAMS, PROGRAMS_ABSENT, programs_absent

pytestmark = [pytest.mark.full, pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)]


@pytest.mark.parametrize("survivor", range(3))
def test_empty_servers_wait_beside_a_member_that_redirects_to_them(servers: Servers, tmp_path: Path, survivor: int) -> None:
    """The member still takes one of the empty servers for the directory's leader, or learns that there is no leader."""
    first = servers.start("--cluster", "--bootstrap", "--partitions", 2, "--data-dir", tmp_path / "0", listen=exclusive_address())
    joined = [servers.start("--cluster", "--join", first.host, "--data-dir", tmp_path / name, listen=exclusive_address()) for name in "12"]
    members = [first, *joined]
    first.wait_for_whole_cluster()
    for member in members:
        member.process.terminate()
    for member in members:
        member.process.wait()
    seeds = ",".join(member.host for member in members)
    log = tmp_path / "restarted.log"
    with log.open("a") as output:
        for number, member in enumerate(members):
            directory = tmp_path / (str(number) if number == survivor else f"empty-{number}")
            flags = ["--cluster", "--join", seeds, "--partitions", "2", "--listen", member.host, "--data-dir", directory]
            process = servers.enter_context(subprocess.Popen([PROGRAMS / "batchkv-server", *flags], stdout=output, stderr=output))
            servers.callback(process.kill)
    ends = ("founded cluster", "no longer a member", "has no leader at the moment")
    wait_until("the answer of the running member", lambda: any(end in log.read_text() for end in ends))
    assert "founded cluster" not in log.read_text()
