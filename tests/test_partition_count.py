"""The number of a cluster's partitions: the manual's way to change it, and the messages about it."""

from __future__ import annotations

import re
import signal
import subprocess
from pathlib import Path

import pytest
from logged_servers import Servers
from support import CHECKOUT, PROGRAMS, RUN_SECS_MAX, run

from bench.launcher.machines.preflight import local_ports

pytestmark = pytest.mark.full
FOUNDER = ("--cluster", "--bootstrap", "--replicas", 1)


def test_the_manual_changes_the_number_and_the_flag_alone_does_not(servers: Servers, tmp_path: Path) -> None:
    old = servers.start(*FOUNDER, "--data-dir", tmp_path / "old")
    old.pipeline(f"SET {key} {key} EXAT 9999999999" for key in range(100))
    old.kill()
    old = servers.start(*FOUNDER, "--data-dir", tmp_path / "old", "--partitions", 4)
    old.wait_for_whole_cluster()
    new = servers.start(*FOUNDER, "--partitions", 4)
    section = (CHECKOUT / "docs/cluster.md").read_text().partition("### Change the number of partitions")[2].partition("\n#")[0]
    here = {"kv1:8080": old.host, "new1:8080": new.host, "/backups/move": tmp_path / "move"}
    for line in section.splitlines():
        if line.startswith("    "):
            run(*(here.get(word, word) for word in line.split()))
    for server, partitions in ((old, 16), (new, 4)):
        assert f"each of {partitions} partitions" in run("batchkv-admin", "--hosts", server.host, "status")
        assert server.pipeline(f"INCR {key}" for key in range(100)) == [b":%d\r\n" % (key + 1) for key in range(100)]
        assert server.ask("EXPIRETIME", "7") == b":9999999999\r\n"


def test_a_client_that_meets_another_number_names_the_cure(servers: Servers) -> None:
    host = f"127.0.0.1:{local_ports(1)[0]}"
    old = servers.start(*FOUNDER, "--partitions", 2, listen=host)
    flags = ["--hosts", host, "--records", "10", "--rate", "10", "--warmup-secs", "0", "--secs", str(RUN_SECS_MAX)]
    client = servers.enter_context(subprocess.Popen([PROGRAMS / "batchkv-client", *flags], stdout=subprocess.PIPE, text=True))
    servers.callback(client.kill)
    assert any(line.startswith("measuring") for line in client.stdout)
    client.send_signal(signal.SIGSTOP)
    old.kill()
    servers.start(*FOUNDER, "--partitions", 4, listen=host)
    client.send_signal(signal.SIGCONT)
    assert any(re.search(r" [1-9]\d* errors", line) for line in client.stdout)
    client.send_signal(signal.SIGINT)
    assert "another number of partitions, or another assignment of them; create a new client" in " ".join(client.stdout.read().split())


def test_servers_that_outnumber_the_partitions_are_reported(servers: Servers) -> None:
    first = servers.start(*FOUNDER, "--partitions", 1)
    assert "outnumber" not in run("batchkv-admin", "--hosts", first.host, "status")
    servers.start("--cluster", "--join", first.host)
    status = run("batchkv-admin", "--hosts", first.host, "status", "--wait", RUN_SECS_MAX)
    assert "2 servers outnumber the partitions, so only 1 can lead" in status
    flags = f"--hosts {first.host} autoscale --min 1 --max 5 --ops-per-server 1 --executor local --dry-run".split()
    scaler = servers.enter_context(subprocess.Popen([PROGRAMS / "batchkv-admin", *flags], stdout=subprocess.PIPE, stderr=subprocess.STDOUT))
    servers.callback(scaler.kill)
    assert b"5 servers outnumber" in scaler.stdout.readline()
