"""The servers' namespaces: created, cut, joined again, removed."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from bench.launcher.isolation import Isolation, isolated
from bench.launcher.node_links import changeable, check
from bench.launcher.nodes import Host, Node
from bench.launcher.shell import Shell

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
from bench.launcher.isolation import isolated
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


@pytest.mark.skipif(not shutil.which("iptables"), reason="iptables is missing: apt-get install iptables")
def test_links_of_nodes_are_cut_by_ports() -> None:
    """The namespaces act as machines. Other packets between them, for example those of ssh, are not dropped."""
    with isolated(2) as machines, listener(machines, 0), listener(machines, 1), listener(machines, 1, 22):
        shells = [
            Shell(Node(number, "server", Host(f"node{number}")), (*machines.wrapper(number), "bash", "-s"))
            for number in range(2)
        ]
        check(shells)
        with changeable(shells, tuple(f"{machines.address(number)}:5000" for number in range(2))) as servers:
            servers.cut([(0, 1)])
            assert not reaches(machines, 0, 1) and not reaches(machines, 1, 0)
            assert reaches(machines, 0, 1, 22)
            servers.join([(0, 1)])
            assert reaches(machines, 0, 1)
            servers.slow(0, 100_000)
            assert "rate 800Kbit" in queue(machines, 0)
            servers.cut([(1, 0)])
            servers.heal()
            assert reaches(machines, 1, 0) and "rate" not in queue(machines, 0)
            servers.cut([(0, 1)])
        assert reaches(machines, 0, 1)


def queue(isolation: Isolation, server: int) -> str:
    command = [*isolation.wrapper(server), "tc", "qdisc", "show", "dev", "eth0"]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout
