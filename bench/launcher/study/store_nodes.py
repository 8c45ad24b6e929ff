"""The machines of `stores`: this one for everything, or one host for each member and one for the client."""

from __future__ import annotations

import secrets
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from bench.launcher import preflight, scripts, store_files
from bench.launcher.errors import LaunchError, UsageError
from bench.launcher.nodes import Host, Node
from bench.launcher.plan import Site
from bench.launcher.preflight import Programs
from bench.launcher.shell import Shell, shell_for


@dataclass(frozen=True)
class Machine:
    shell: Shell
    site: Site

    def ask(self, script: str, *arguments: str, timeout_secs: int = 30) -> str:
        """The output of a line of bash, which has the arguments as $0, $1 and so on."""
        asked = scripts.ask_programs([("bash", "-c", script, *arguments)])
        return scripts.parse_output(self.shell.run(asked, timeout_secs=timeout_secs))[0].strip()

    def has(self, program: str) -> bool:
        return bool(self.ask('command -v "$0" || true', program))


@dataclass(frozen=True)
class Machines:
    programs: Path  # batchkv's, on this machine
    members: list[Machine]
    client: Machine

    @property
    def is_local(self) -> bool:
        return self.client.site.node.host is None


@contextmanager
def prepared(programs: Path, members: int, hosts: Sequence[Host] = (), ssh_options: Sequence[str] = ()) -> Iterator[Machines]:
    """The machines, with batchkv's programs on them. The first hosts run the members, and the last one runs the client."""
    if hosts and len(hosts) <= members:
        raise UsageError(f"--hosts-file has {len(hosts)} host(s), but {members} member(s) and the client need one each")
    nodes = [Node(index, "server", hosts[index] if hosts else None) for index in range(members)]
    nodes.append(Node(members, "client", hosts[-1] if hosts else None))
    shells = [shell_for(node, tuple(ssh_options)) for node in nodes]
    checks = preflight.check_all(shells, Programs(programs))
    for check in checks[:members]:
        store_files.check_private(check.shell.node, check.address)
    scratch = f"/tmp/batchkv-stores-{secrets.token_hex(4)}"
    try:
        machines = list(map(Machine, shells, preflight.place_all(checks, Programs(programs), Path.cwd(), scratch)))
        yield Machines(programs, machines[:members], machines[members])
    finally:
        for shell in shells if hosts else ():
            with suppress(LaunchError):
                shell.run(scripts.remove_scratch(preflight.node_scratch(scratch, shell.node)))
