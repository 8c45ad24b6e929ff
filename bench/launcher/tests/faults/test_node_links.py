"""Cuts and limits on nodes, for which namespaces stand in. Each has a root qdisc of its own."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager

import pytest

from bench.launcher.common.errors import LaunchError, UsageError
from bench.launcher.faults.connections import Connections
from bench.launcher.faults.events import parse_all
from bench.launcher.faults.isolation import Isolation, isolated
from bench.launcher.faults.node_links import NodeLinks, changeable, check
from bench.launcher.machines.nodes import Host, Node
from bench.launcher.machines.shell import Shell

pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(
        os.geteuid() != 0 or not all(map(shutil.which, ("ip", "tc", "ss", "iptables"))),
        reason="namespaces need root, iproute2 and iptables",
    ),
]
PORT, PEER_PORT, OTHER_PORT = 5000, 4321, 22
LISTEN = "import signal, socket, sys\n"
LISTEN += "family = socket.AF_INET6 if ':' in sys.argv[1] else socket.AF_INET\n"
LISTEN += "kept = [socket.create_server((sys.argv[1], int(port)), family=family) for port in sys.argv[2:]]\n"
LISTEN += "print(flush=True); signal.pause()"
SECS_MAX = 600
TBF = "tbf rate 50mbit burst 64kb latency 100ms"


def on(machines: Isolation, node: int, script: str) -> str:
    command = [*machines.wrapper(node), "bash", "-ec", script]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


def state(machines: Isolation, node: int) -> str:
    """A node's qdiscs, filters, rules and devices, without htb's count of packets."""
    shown = on(machines, node, "tc qdisc; tc filter show dev eth0 egress; iptables -S; ls /sys/class/net")
    return re.sub(r"direct_packets_stat \d+", "", shown)


@pytest.fixture
def machines() -> Iterator[Isolation]:
    with isolated(2) as made:
        for node in range(2):
            on(made, node, f"tc qdisc add dev eth0 root {TBF}")
        yield made


@contextmanager
def listening(machines: Isolation, node: int, *ports: int, address: str = "") -> Iterator[None]:
    command = [*machines.wrapper(node), "python3", "-c", LISTEN, address or machines.address(node), *map(str, ports)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout.readline() == b"\n"
            yield
        finally:
            process.kill()


def connects(machines: Isolation, node: int, port: int, secs: float = SECS_MAX, address: str = "") -> bool:
    """Whether a node can connect to the other one."""
    connect = f"import socket; socket.create_connection(('{address or machines.address(1 - node)}', {port}), {secs})"
    return subprocess.run([*machines.wrapper(node), "python3", "-c", connect], capture_output=True, check=False).returncode == 0


def is_cut(machines: Isolation, node: int, port: int, address: str = "") -> bool:
    return not connects(machines, node, port, 0.2, address)


def eventually(is_so: Callable[[], bool]) -> bool:
    deadline = time.monotonic() + SECS_MAX
    while time.monotonic() < deadline:
        if is_so():
            return True
    return False


def links_of(
    machines: Isolation, planned: str, clients: bool = False, addresses: tuple[str, ...] = ()
) -> AbstractContextManager[NodeLinks]:
    """A cluster with a server on each machine; `clients`: and a client."""
    ports = (PORT, 0) if clients else (PORT,)
    hosts = tuple(f"{address}:{port}" for port in ports for address in addresses or map(machines.address, range(2)))
    shells = [
        Shell(Node(number, "server", Host(f"node{number}")), (*machines.wrapper(number % 2), "bash", "-s"))
        for number in range(len(hosts))
    ]
    check(shells)
    return changeable(shells, Connections(hosts, True, 7000), parse_all(planned))


@pytest.mark.parametrize("cut", [[(0, 1)], [(0, 1), (1, 0)]])
def test_a_cut_drops_all_ports_of_the_servers_and_no_other(machines: Isolation, cut: list[tuple[int, int]]) -> None:
    with (
        listening(machines, 0, PORT, PEER_PORT),
        listening(machines, 1, PORT, PEER_PORT),
        listening(machines, 1, OTHER_PORT),
        links_of(machines, "1 cut 0|1") as links,
    ):
        links.cut(cut)
        assert eventually(lambda: not links.not_seen_cut(cut))
        assert all(is_cut(machines, node, port) for node in range(2) for port in (PORT, PEER_PORT))
        assert connects(machines, 0, OTHER_PORT) and not links.is_seen_healed()
        links.join(cut)
        assert connects(machines, 0, PEER_PORT) and links.is_seen_healed()


def test_a_cut_follows_a_server_to_its_new_port(machines: Isolation) -> None:
    with links_of(machines, "1 cut 0>1") as links:
        links.cut([(0, 1)])
        with listening(machines, 1, PORT, PEER_PORT):
            links.follow_start(1)
            assert is_cut(machines, 0, PEER_PORT)


def test_a_cut_that_another_rule_overrides_is_not_seen(machines: Isolation) -> None:
    with links_of(machines, "1 cut 0>1") as links:
        on(machines, 0, "iptables -I OUTPUT -j ACCEPT")
        links.cut([(0, 1)])
        assert [links.not_seen_cut([(0, 1)]) for _ in range(2)] == [[(0, 1)]] * 2


def test_programs_that_share_an_address_are_cut_together_or_not_at_all(machines: Isolation) -> None:
    cut = [(sender, receiver) for sender in (0, 2) for receiver in (1, 3)]
    with listening(machines, 1, PORT), links_of(machines, "1 cut 0,client0>1,client1", clients=True) as links:
        with pytest.raises(LaunchError, match="would also cut"):
            links.cut([(0, 1)])
        assert connects(machines, 0, PORT)
        links.cut(cut)
        assert eventually(lambda: not links.not_seen_cut(cut)) and is_cut(machines, 0, PORT)


def test_ipv6_is_cut_and_slowed(machines: Isolation) -> None:
    for node in range(2):
        on(machines, node, f"ip address add fd00::{node + 1}/64 dev eth0 nodad")
    with (
        listening(machines, 1, PORT, PEER_PORT, address="fd00::2"),
        links_of(machines, "1 cut 0>1 and 1 slow 0 1000", addresses=("[fd00::1]", "[fd00::2]")) as links,
    ):
        links.slow(0, 100_000)
        assert eventually(lambda: links.is_seen_slow(0)) and connects(machines, 0, PEER_PORT, address="fd00::2")
        links.cut([(0, 1)])
        assert eventually(lambda: not links.not_seen_cut([(0, 1)])) and is_cut(machines, 0, PEER_PORT, "fd00::2")


@pytest.mark.parametrize("root", [TBF, "handle 1: htb default 1", None])
def test_the_own_root_qdisc_stays(machines: Isolation, root: str | None) -> None:
    on(machines, 0, "tc qdisc delete dev eth0 root" + (f"; tc qdisc add dev eth0 root {root}" if root else ""))
    before, root_before = state(machines, 0), on(machines, 0, "tc qdisc show dev eth0 root").split()[:3]
    with listening(machines, 1, OTHER_PORT), links_of(machines, "1 slow 0 1000") as links:
        for bytes_per_sec, shown in ((100_000, "rate 800Kbit"), (200_000, "rate 1600Kbit")):
            links.slow(0, bytes_per_sec)
            assert shown in state(machines, 0)
        assert connects(machines, 0, OTHER_PORT)
        assert "Sent 0 bytes" in on(machines, 0, "tc -s filter show dev eth0 egress | grep Sent | sort | tail -1")
        assert eventually(lambda: links.is_seen_slow(0)) and not links.is_seen_healed()
        assert on(machines, 0, "tc qdisc show dev eth0 root").split()[:3] == root_before
        links.heal()
        assert links.is_seen_healed()
        links.slow(0, 100_000)
        links.cut([(0, 1)])
    assert state(machines, 0) == before


@pytest.mark.parametrize("hook", ["ingress", "clsact"])
def test_slow_is_refused_beside_an_own_hook_and_a_cut_is_not(machines: Isolation, hook: str) -> None:
    on(machines, 0, f"tc qdisc add dev eth0 {hook}")
    before = state(machines, 0)
    with pytest.raises(UsageError, match="remove that one"), links_of(machines, "1 slow leader 1000"):
        pass
    with links_of(machines, "1 cut 0>1 and 1 slow 1 1000") as links:
        links.cut([(0, 1)])
        links.heal()
        assert links.is_seen_healed()
    assert state(machines, 0) == before


def test_a_cut_is_refused_if_a_node_connects_from_another_address(machines: Isolation) -> None:
    on(machines, 0, f"ip address add {machines.address(9)}/24 dev eth0")
    addresses = (machines.address(9), machines.address(1))
    with pytest.raises(UsageError, match=f"make {machines.address(0)} its"), links_of(machines, "1 cut 0|1", addresses=addresses):
        pass
