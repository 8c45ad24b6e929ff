"""The packets that a cut drops, and the cuts that addresses and ports cannot express."""

from __future__ import annotations

import pytest

from bench.launcher.common.errors import UsageError
from bench.launcher.faults.connections import Connections, listening_ports
from bench.launcher.faults.events import parse

APART = ("a:80", "b:80", "c:0", "d:0")
COLOCATED = ("a:80", "b:80", "c:80", "a:0", "b:0", "c:0")
BARRIER_PORT = 7


def selectors(connections: Connections, sender: int, receiver: int) -> list[str]:
    return [flow.selector for flow in connections.flows((sender, receiver))]


def test_a_link_between_members_has_both_ports_of_both() -> None:
    assert selectors(Connections(("a:80", "b:81"), True, BARRIER_PORT), 0, 1) == [
        f"-s a -d b -p tcp {port}" for port in ("--dport 81", "--dport 10081", "--sport 80", "--sport 10080")
    ]


def test_clients_use_only_the_port_for_clients_and_the_barrier() -> None:
    connections = Connections(APART, True, BARRIER_PORT)
    assert selectors(connections, 2, 0) == ["-s c -d a -p tcp --dport 80"]
    assert selectors(connections, 0, 2) == ["-s a -d c -p tcp --sport 80"]
    assert selectors(connections, 3, 2) == ["-s d -d c -p tcp --dport 7"]


def test_servers_outside_a_cluster_have_no_connections() -> None:
    assert selectors(Connections(APART, False, BARRIER_PORT), 0, 1) == []


@pytest.mark.parametrize(
    ("hosts", "is_cluster", "cut"),
    [
        (APART, True, "leader,client1|rest"),
        (APART, True, "0>1"),
        (COLOCATED, True, "0,client0|1,2,client1,client2"),
        (COLOCATED, True, "0,client0>1,client1"),
        (COLOCATED, True, "leader,client2|1,client1"),
        (COLOCATED, False, "client0|1"),
        (("a:80", "a:81", "b:80", "c:0"), True, "0,1|2"),
        (("a:80", "a:81", "c:0"), True, "client0|1"),
    ],
)
def test_a_cut_that_hits_only_its_links_is_accepted(hosts: tuple[str, ...], is_cluster: bool, cut: str) -> None:
    Connections(hosts, is_cluster, BARRIER_PORT).check_events([parse(f"1 cut {cut}")])


@pytest.mark.parametrize(
    ("hosts", "cut", "other_link"),
    [
        (COLOCATED, "0|1", "0 to client1"),
        (COLOCATED, "leader|rest", "0 to client1"),
        (COLOCATED, "client0>1", "0 to 1"),
        (("a:80", "a:81", "a:82", "b:0"), "0>1", "0 to 2"),
        (("a:80", "b:0", "b:0"), "client0|0", "0 to client1"),
    ],
)
def test_a_cut_that_would_hit_another_link_is_refused(hosts: tuple[str, ...], cut: str, other_link: str) -> None:
    with pytest.raises(UsageError, match=f"would also cut {other_link}, .*: put all programs of an address on the same side"):
        Connections(hosts, True, BARRIER_PORT).check_events([parse(f"1 cut {cut}")])


def test_the_ports_of_a_server_are_those_of_its_process() -> None:
    listeners = (("10.0.0.1:80", 5), ("10.0.0.1:41234", 5), ("*:90", 5), ("127.0.0.1:91", 5), ("10.0.0.2:80", 6), ("[::]:22", 7))
    sockets = " ".join(f'LISTEN 0  128  {at}  *:*  users:(("a b",pid={pid},fd=3))' for at, pid in listeners)
    assert listening_ports(sockets, "10.0.0.1", 80) == [80, 90, 41234]
    assert listening_ports(sockets, "10.0.0.1", 81) == []


def test_the_second_port_of_another_store_is_cut_even_if_another_process_has_it() -> None:
    connections = Connections(("a:80", "b:80", "c:0"), True, BARRIER_PORT, ("a:90", "b:91"))
    connections.ports = [[80], [80]]
    assert [flow.port for flow in connections.flows((0, 1))] == [80, 91, 80, 90]
    assert [flow.port for flow in connections.flows((2, 1))] == [80, 91]
