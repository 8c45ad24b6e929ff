"""The machines of a run, their hosts file, and the role of each."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from bench.launcher.common import text_file
from bench.launcher.common.errors import UsageError


@dataclass(frozen=True)
class Host:
    """A machine that the launcher reaches by ssh. Its peers reach its programs at `data_address`."""

    name: str
    user: str | None = None
    ssh_port: int | None = None
    data_address: str | None = None

    @property
    def login(self) -> str:
        return f"{self.user}@{self.name}" if self.user else self.name

    @property
    def login_and_port(self) -> str:
        """As in a hosts file."""
        if self.ssh_port is None:
            return self.login
        name = f"[{self.name}]" if ":" in self.name else self.name
        return f"{self.login.removesuffix(self.name)}{name}:{self.ssh_port}"


@dataclass(frozen=True)
class Node:
    """The role of one program in the run. `index` counts over all nodes, servers first."""

    index: int
    role: str  # "server", "client", "sentinel" or "bridge"
    host: Host | None  # None: this machine, without ssh
    beside: int | None = None  # with --colocate, for a client: the number of the machine, which servers have by their index

    @property
    def machine(self) -> int:
        return self.index if self.beside is None else self.beside

    @property
    def name(self) -> str:
        """A server and a client that share a machine have the same name."""
        return f"node{self.machine}"

    @property
    def unique_name(self) -> str:
        return self.name if self.beside is None else f"{self.name}-{self.role}"

    @property
    def label(self) -> str:
        """The node's name in messages."""
        where = f" on {self.host.login}" if self.host else ""
        return f"{self.name} ({self.role}{where})"


def parse_hosts_file(path: Path) -> list[Host]:
    """Parses lines of `[user@]name[:ssh_port] [data_address]`; `#` starts a comment. An IPv6 address before a port is in brackets."""
    try:
        text = text_file.read(path)
    except (OSError, ValueError) as error:
        raise UsageError(f"--hosts-file {path} cannot be read: {error}") from None
    hosts = []
    for number, line in enumerate(text.splitlines(), start=1):
        words = line.partition("#")[0].split()
        if words:
            hosts.append(_parse_host(words, f"{path}, line {number}"))
    if not hosts:
        raise UsageError(f"--hosts-file {path} names no host")
    return hosts


_IPV6 = r"(?:[0-9A-Fa-f]*:){2,7}[0-9A-Fa-f.]*"
# The first letter keeps a name from being read as an ssh option.
_LOGIN = re.compile(
    rf"(?:(?P<user>[A-Za-z0-9_][\w.-]*)@)?(?P<name>[A-Za-z0-9_][\w.-]*|\[{_IPV6}\]|{_IPV6}$)(?::(?P<port>\d+))?"
)
_ADDRESS = re.compile(rf"[A-Za-z0-9_:][\w.:-]*|\[{_IPV6}\]")


def _parse_host(words: list[str], place: str) -> Host:
    allowed = "[user@]name[:ssh_port] [data_address]"
    match = _LOGIN.fullmatch(words[0])
    if not match or len(words) > 2:
        raise UsageError(f"{place}: {' '.join(words)!r} is not of the form {allowed}")
    port = int(match["port"]) if match["port"] else None
    if port is not None and not 1 <= port <= 65535:
        raise UsageError(f"{place}: ssh port {port} must be 1 to 65535")
    data_address = words[1] if len(words) == 2 else None
    if data_address and not _ADDRESS.fullmatch(data_address):
        raise UsageError(f"{place}: {data_address!r} is not a host name or address")
    return Host(match["name"].strip("[]"), match["user"], port, data_address and data_address.strip("[]"))


def assign_roles(
    hosts: Sequence[Host | None],
    servers: int | None,
    clients: int | None,
    replicas: int | None = None,
    added: int = 0,
) -> list[Node]:
    """Assigns a role to every node: the first hosts are servers, half of them unless the counts differ.

    Without counts, a cluster gets a server for each replica, as long as one host remains for a client.
    A host of None is a namespace of this machine. The last `added` servers join later, and `servers` does not count them.

    Without hosts, all nodes are processes of this machine: by default one client, and one server or as many as a
    cluster has replicas.
    """
    if not hosts:
        roles = ["server"] * ((servers or replicas or 1) + added) + ["client"] * (clients or 1)
        return [Node(index, role, None) for index, role in enumerate(roles)]
    servers = None if servers is None else servers + added
    servers, clients = _split_counts(len(hosts), servers, clients, replicas + added if replicas else 0)
    roles = ["server"] * servers + ["client"] * clients
    return [Node(index, role, host) for index, (role, host) in enumerate(zip(roles, hosts))]


def colocate_roles(
    hosts: Sequence[Host | None],
    servers: int | None,
    clients: int | None,
    replicas: int | None = None,
    added: int = 0,
) -> list[Node]:
    """As `assign_roles`, but servers and clients both run on the first hosts. A count that is not given equals the other; without
    either, all hosts have both.
    """
    founders = servers or clients or (len(hosts) - added if hosts else replicas or 1)
    servers, clients = founders + added, clients or founders
    hosts = hosts or [None] * max(servers, clients)
    if max(servers, clients) > len(hosts):
        raise UsageError(
            f"--colocate: {servers} server(s) and {clients} client(s) need {max(servers, clients)} nodes, but there are "
            f"{len(hosts)} node(s)"
        )
    nodes = [Node(index, "server", hosts[index]) for index in range(servers)]
    return nodes + [Node(servers + index, "client", hosts[index], beside=index) for index in range(clients)]


def client_roles(hosts: Sequence[Host | None], clients: int | None) -> list[Node]:
    """The nodes for a store that runs already: by default a client on each host. Fewer take the last hosts, as in any run."""
    hosts = hosts or [None] * (clients or 1)
    count = clients or len(hosts)
    if count > len(hosts):
        raise UsageError(f"{count} clients need one node each, but there are {len(hosts)} node(s)")
    return [Node(index, "client", hosts[index]) for index in range(len(hosts) - count, len(hosts))]


def _split_counts(nodes: int, servers: int | None, clients: int | None, servers_min: int) -> tuple[int, int]:
    if servers is None:
        servers_used = max(nodes // 2, min(servers_min, nodes - 1)) if clients is None else nodes - clients
    else:
        servers_used = servers
    clients_used = nodes - servers_used if clients is None else clients
    if servers_used < 1 or clients_used < 1 or servers_used + clients_used > nodes:
        wanted = f"{servers or 'at least 1'} server(s) and {clients or 'at least 1'} client(s)"
        raise UsageError(f"{wanted} need one node each, but there are {nodes} node(s)")
    return servers_used, clients_used
