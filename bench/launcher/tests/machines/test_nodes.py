"""The machines of a run: the hosts file, this machine, and their roles."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.launcher.common.errors import UsageError
from bench.launcher.machines.nodes import Host, assign_roles, parse_hosts_file


def test_hosts_file(tmp_path: Path) -> None:
    file = tmp_path / "hosts"
    text = "# ours\nnode0\n\nme@far.example.org:2222 10.0.0.7  # data port\nb fd00::2\n"
    for saved in (text.encode(), text.replace("\n", " \r\n").encode("utf-8-sig"), text.encode("utf-16")):
        file.write_bytes(saved)
        assert parse_hosts_file(file) == [
            Host("node0"),
            Host("far.example.org", "me", 2222, "10.0.0.7"),
            Host("b", data_address="fd00::2"),
        ]


@pytest.mark.parametrize(
    ("line", "host", "listed"),
    [
        ("[::1]:2201", Host("::1", ssh_port=2201), "[::1]:2201"),
        ("me@[fd00::2]:22 [fd00::3]", Host("fd00::2", "me", 22, "fd00::3"), "me@[fd00::2]:22"),
        ("[fd00::2]", Host("fd00::2"), "fd00::2"),
        ("me@fd00::2:22", Host("fd00::2:22", "me"), "me@fd00::2:22"),
    ],
)
def test_a_host_may_be_an_ipv6_address(tmp_path: Path, line: str, host: Host, listed: str) -> None:
    (tmp_path / "hosts").write_text(line)
    assert (parse_hosts_file(tmp_path / "hosts"), host.login_and_port) == ([host], listed)


@pytest.mark.parametrize(
    ("line", "complaint"),
    [
        ("[::1:22", "line 2: '[::1:22' is not of the form"),
        ("a b c", "line 2: 'a b c' is not of the form"),
        ("-oProxyCommand=x", "line 2: '-oProxyCommand=x' is not of the form"),
        ("a:port", "line 2: 'a:port' is not of the form"),
        ("a:70000", "line 2: ssh port 70000"),
        ("a $(x)", "line 2: '$(x)' is not a host name or address"),
    ],
)
def test_a_bad_line_is_named(tmp_path: Path, line: str, complaint: str) -> None:
    file = tmp_path / "hosts"
    file.write_text(f"good\n{line}\n")
    with pytest.raises(UsageError) as error:
        parse_hosts_file(file)
    assert complaint in str(error.value)


def test_hosts_file_without_hosts(tmp_path: Path) -> None:
    file = tmp_path / "hosts"
    file.write_text("# nothing\n")
    with pytest.raises(UsageError, match="names no host"):
        parse_hosts_file(file)
    with pytest.raises(UsageError, match="cannot be read"):
        parse_hosts_file(tmp_path / "absent")


@pytest.mark.parametrize(
    ("hosts", "servers", "clients", "roles"),
    [
        (4, None, None, "sscc"),
        (5, None, None, "ssccc"),
        (5, 1, None, "scccc"),
        (5, None, 1, "ssssc"),
        (5, 1, 2, "scc"),
    ],
)
def test_the_first_nodes_serve(
    hosts: int, servers: int | None, clients: int | None, roles: str
) -> None:
    nodes = assign_roles([Host(f"h{index}") for index in range(hosts)], servers, clients)
    assert "".join(node.role[0] for node in nodes) == roles
    assert [node.host.name for node in nodes] == [f"h{index}" for index in range(len(roles))]
    assert [node.name for node in nodes] == [f"node{index}" for index in range(len(roles))]


def test_this_machine_takes_any_counts() -> None:
    assert [node.role for node in assign_roles([], None, None)] == ["server", "client"]
    assert [node.role for node in assign_roles([], 2, 1)] == ["server", "server", "client"]


def test_a_cluster_on_this_machine_has_as_many_servers_as_replicas() -> None:
    roles = [node.role for node in assign_roles([], None, None, replicas=3)]
    assert roles == ["server"] * 3 + ["client"]
    assert [node.role for node in assign_roles([], 2, None, replicas=3)].count("server") == 2


def test_servers_that_are_added_have_nodes_from_the_begin() -> None:
    hosts = [Host(f"h{index}") for index in range(4)]
    for nodes in (assign_roles(hosts, 2, 1, added=1), assign_roles([], 2, 1, added=1)):
        assert [node.role for node in nodes] == ["server"] * 3 + ["client"]


@pytest.mark.parametrize(("servers", "clients"), [(2, 2), (3, None), (None, 3), (9, 9)])
def test_counts_that_do_not_fit(servers: int | None, clients: int | None) -> None:
    with pytest.raises(UsageError, match=r"there are 3 node\(s\)"):
        assign_roles([Host("a"), Host("b"), Host("c")], servers, clients)


@pytest.mark.parametrize(("hosts", "replicas", "added", "servers"), [(4, 3, 0, 3), (8, 3, 0, 4), (8, 5, 0, 5), (3, 3, 0, 2), (6, 3, 1, 4)])
def test_each_replica_gets_a_host_while_one_remains_for_a_client(hosts: int, replicas: int, added: int, servers: int) -> None:
    nodes = assign_roles([Host(f"h{index}") for index in range(hosts)], None, None, replicas, added)
    assert [node.role for node in nodes] == ["server"] * servers + ["client"] * (hosts - servers)
