"""The servers' namespaces: created, cut, joined again, removed."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from bench.launcher.common.errors import LaunchError
from bench.launcher.faults.isolation import Isolation, isolated

pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(
        os.geteuid() != 0 or not shutil.which("ip") or not shutil.which("tc"),
        reason="namespaces need root and iproute2",
    ),
]
LISTEN = "import socket, sys; s = socket.create_server((sys.argv[1], int(sys.argv[2]))); print(flush=True)\n"
LISTEN += "while True: s.accept()[0].sendall(b'x')"
CONNECT = "import socket, sys; socket.create_connection((sys.argv[1], int(sys.argv[2])), 1).recv(1)"


# A launcher that is killed while it has namespaces. It prints the name of one, and the process that removes them.
KILLED = """
import os, signal
from bench.launcher.faults.isolation import isolated
with isolated(2) as isolation:
    print(isolation.wrapper(1)[3], isolation.root_shell.pid, flush=True)
    os.kill(os.getpid(), signal.SIGKILL)
"""


def links() -> str:
    return subprocess.run(["ip", "-brief", "link"], capture_output=True, text=True, check=True).stdout


def namespaces() -> str:
    return subprocess.run(["ip", "netns", "list"], capture_output=True, text=True, check=True).stdout


@contextmanager
def listener(isolation: Isolation, server: int, port: int = 5000) -> Iterator[None]:
    command = [*isolation.wrapper(server), "python3", "-c", LISTEN, isolation.address(server), str(port)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout.readline() == b"\n"
            yield
        finally:
            process.kill()


def reaches(isolation: Isolation, sender: int, receiver: int, port: int = 5000) -> bool:
    address = isolation.address(receiver)
    command = [*isolation.wrapper(sender), "python3", "-c", CONNECT, address, str(port)]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def test_a_link_is_cut_and_joined() -> None:
    with isolated(3) as isolation, listener(isolation, 1):
        assert reaches(isolation, 0, 1)
        isolation.cut([(0, 1)])
        assert not reaches(isolation, 0, 1)
        assert reaches(isolation, 2, 1)
        isolation.join([(0, 1)])
        assert reaches(isolation, 0, 1)
        isolation.cut([(1, 2)])
        isolation.slow(1, 100_000)
        assert not reaches(isolation, 2, 1)
        isolation.heal()
        assert reaches(isolation, 2, 1)
        name = isolation.wrapper(1)[3]
        assert name in namespaces()
    assert name not in namespaces()


def test_a_killed_launcher_leaves_nothing() -> None:
    killed = subprocess.run(["python3", "-c", KILLED], capture_output=True, text=True, check=False)
    assert killed.returncode == -9, killed.stderr
    name, root_shell = killed.stdout.split()
    subprocess.run(["tail", f"--pid={root_shell}", "-f", "/dev/null"], timeout=600, check=True)
    assert name not in namespaces() and "bkv" + name.split("-")[1] not in links()


def test_cuts_and_limits_are_seen_only_while_they_hold() -> None:
    with isolated(3) as isolation:
        assert isolation.not_seen_cut([(0, 1)]) == [(0, 1)]
        assert not isolation.is_seen_slow(2) and isolation.is_seen_healed()
        isolation.cut([(0, 1)])
        assert isolation.not_seen_cut([(0, 1), (1, 0)]) == [(1, 0)] and not isolation.is_seen_healed()
        isolation.heal()
        for bytes_per_sec in (200_000, 100_000):
            isolation.slow(2, bytes_per_sec)
        assert "rate 800Kbit" in queue(isolation, 2)
        assert isolation.is_seen_slow(2) and not isolation.is_seen_healed()
        isolation.heal()
        assert isolation.is_seen_healed() and "rate" not in queue(isolation, 2)


def test_another_root_qdisc_is_neither_replaced_nor_deleted() -> None:
    with isolated(1) as isolation:
        isolation.root_shell.do(*isolation.wrapper(0), "sh", "-c", "tc qdisc add dev eth0 root tbf rate 5mbit burst 64kb latency 1s")
        before = queue(isolation, 0)
        with pytest.raises(LaunchError):
            isolation.slow(0, 100_000)
        isolation.heal()
        assert queue(isolation, 0) == before


def queue(isolation: Isolation, server: int) -> str:
    command = [*isolation.wrapper(server), "tc", "qdisc", "show", "dev", "eth0"]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout
