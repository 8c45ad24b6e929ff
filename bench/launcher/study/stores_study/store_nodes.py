"""The machines of `stores`: this one for everything, or one host for each server and one for the client."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from bench.launcher.common.errors import UsageError
from bench.launcher.machines import preflight
from bench.launcher.machines.nodes import Host, Node
from bench.launcher.machines.preflight import Programs
from bench.launcher.machines.shell import Shell, shell_for
from bench.launcher.other_stores import store_files


@dataclass(frozen=True)
class Machines:
    programs: Path  # batchkv's, on this machine
    servers: list[Shell]
    client: Shell
    ssh_options: tuple[str, ...] = ()

    @property
    def is_local(self) -> bool:
        return self.client.node.host is None

    def hosts_file_text(self, servers: int) -> str:
        """For a run with this many servers."""
        hosts = [shell.node.host for shell in (*self.servers[:servers], self.client)]
        return "".join(f"{host.login_and_port} {host.data_address or ''}\n" for host in hosts if host)


def checked(programs: Path, servers: int, hosts: Sequence[Host] = (), ssh_options: Sequence[str] = ()) -> Machines:
    """The first hosts run the servers, and the last one runs the client. Raises a LaunchError if one does not suit."""
    if hosts and len(hosts) <= servers:
        raise UsageError(f"--hosts-file has {len(hosts)} host(s), but {servers} server(s) and the client need one each")
    nodes = [Node(index, "server", hosts[index] if hosts else None) for index in range(servers)]
    nodes.append(Node(servers, "client", hosts[-1] if hosts else None))
    shells = [shell_for(node, tuple(ssh_options)) for node in nodes]
    for check in preflight.check_all(shells, Programs(programs))[:servers]:
        store_files.check_private(check.shell.node, check.address)
    return Machines(programs, shells[:-1], shells[-1], tuple(ssh_options))
