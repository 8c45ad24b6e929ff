"""Asks every node for the facts that the plan needs, and copies the programs to nodes that lack them."""

from __future__ import annotations

import hashlib
import ipaddress
import os
import random
import socket
from dataclasses import dataclass, field
from pathlib import Path

from bench.launcher.common import system_packages
from bench.launcher.common.errors import LaunchError, PortInUse, UsageError
from bench.launcher.machines import hardware, scripts, temp_directory
from bench.launcher.machines.hardware import Hardware
from bench.launcher.machines.nodes import Node
from bench.launcher.machines.shell import COPY_SECS, Shell, on_all
from bench.launcher.machines.site import Site
from bench.launcher.programs.names import ADMIN_BINARY, CLIENT_BINARY, SERVER_BINARY

# The ports are below the ephemeral ones, which the kernel assigns to outgoing connections. So a free port stays free
# until the server listens on it, and while the server restarts.
SERVER_PORTS = range(10000, 20000)
BARRIER_PORTS = range(20000, 30000)
BARRIER_PORTS_TRIED = 20

# Far more than one run needs; a study has hundreds of runs.
CLAIMS_MAX = 200
_claims: list[socket.socket] = []


@dataclass(frozen=True)
class Programs:
    """The programs on this machine."""

    directory: Path
    is_cluster: bool = False
    server: str = SERVER_BINARY  # the client runs another store's servers

    def paths(self, node: Node) -> list[Path]:
        """The programs that a node needs: that of its role, and on a cluster's first node also batchkv-admin."""
        names = [self.server if node.role == "server" else CLIENT_BINARY]
        if self.is_cluster and node.index == 0:
            names.append(ADMIN_BINARY)
        return [self.directory / name for name in names]


@dataclass(frozen=True)
class NodeCheck:
    """The answers of one node."""

    shell: Shell
    address: str
    has_programs: bool  # has the same files at the same paths, as in a shared directory
    hardware: Hardware = field(default_factory=Hardware)
    boot_id: int = 0  # see `Site`


def check_all(shells: list[Shell], programs: Programs) -> list[NodeCheck]:
    """Connects to every node in parallel, before any program starts."""
    checks = on_all(shells, lambda shell: _check(shell, programs))
    _check_reachable(checks)
    return checks


def _check(shell: Shell, programs: Programs) -> NodeCheck:
    host = shell.node.host
    if host is None:
        boot_id = Path(scripts.BOOT_ID).read_text(encoding="ascii") if os.access(scripts.BOOT_ID, os.R_OK) else ""
        return NodeCheck(shell, "127.0.0.1", has_programs=True, hardware=hardware.here(), boot_id=_as_number(boot_id))
    binaries = programs.paths(shell.node)
    name = host.data_address or host.name
    output = shell.run(scripts.preflight(name, [str(binary) for binary in binaries]))
    said = scripts.answers(output.decode(errors="replace"))
    here = f"{os.uname().sysname} {os.uname().machine}"
    if said.get("system") != here:
        raise LaunchError(
            f"{shell.node.label} is {said.get('system') or 'an unknown system'}, but the programs "
            f"were built for {here}: use nodes of one kind"
        )
    if not said.get("address"):
        raise LaunchError(f"{shell.node.label}: the name {name!r} does not resolve there: give its data address in a hosts file")
    own = [hashlib.sha256(binary.read_bytes()).hexdigest() for binary in binaries]
    return NodeCheck(shell, said["address"], said.get("sha256") == " ".join(own), hardware.of_answers(said), _as_number(said.get("boot", "")))


def _as_number(boot_id: str) -> int:
    """The number by which batchkv's programs identify a kernel."""
    return int(boot_id.replace("-", "").strip()[:16] or "0", 16)


def _check_reachable(checks: list[NodeCheck]) -> None:
    """Refuses a name that resolves to a loopback address of its own node, as Debian's `127.0.1.1 node1` does.

    Loopback addresses are valid only if all nodes are one machine: then there is no other kind, and each name has its
    own.
    """
    address_of = {s.shell.node.host.name: s.address for s in checks if s.shell.node.host}
    loopback = [ipaddress.ip_address(address).is_loopback for address in address_of.values()]
    if not any(loopback) or (all(loopback) and len(set(address_of.values())) == len(address_of)):
        return
    name = next(name for name, own in zip(address_of, loopback) if own)
    raise LaunchError(
        f"the name {name} resolves to {address_of[name]} on its node, which other nodes cannot "
        "reach: give its data address in the hosts file"
    )


def place_all(checks: list[NodeCheck], programs: Programs, run_dir: Path, scratch: str) -> list[Site]:
    """Gives every node a directory for its files, and a program that runs there."""
    chosen = {check.shell: check for check in checks}
    shells = list(chosen)
    return on_all(shells, lambda shell: _place(chosen[shell], programs, run_dir, scratch))


def _place(check: NodeCheck, programs: Programs, run_dir: Path, scratch: str) -> Site:
    shell, node = check.shell, check.shell.node
    here = programs.paths(node)
    if node.host is None:
        return Site(node, check.address, str(run_dir), str(here[0]), boot_id=check.boot_id)
    own = node_scratch(scratch, node)
    if check.has_programs:
        there = [str(path) for path in here]
        contents = []
    else:
        there = [f"{own}/bin/{path.name}" for path in here]
        contents = [path.read_bytes() for path in here]
    sizes = [(path.name, len(content)) for path, content in zip(here, contents)]
    with temp_directory.advising(temp_directory.cure()):
        shell.run(scripts.make_scratch(own, sizes), payload=b"".join(contents), timeout_secs=COPY_SECS)
    cure = f"Allow programs to run in {programs.directory} on this node." if check.has_programs else temp_directory.cure()
    with temp_directory.advising(cure, scripts.NOT_EXECUTABLE):
        for binary in there:
            shell.run(scripts.check_program(binary))
    return Site(node, check.address, f"{own}/results", there[0], boot_id=check.boot_id)


def node_scratch(scratch: str, node: Node) -> str:
    """A node's own directory: several nodes may be one machine, or share a /tmp."""
    return f"{scratch}-{node.unique_name}"


def cores(shell: Shell) -> int:
    """The hardware threads that programs may use on a node."""
    return int(scripts.parse_output(shell.run(scripts.ask_programs([("nproc",)])))[0])


def memory_mib(shell: Shell) -> int:
    (line,) = scripts.parse_output(shell.run(scripts.ask_programs([("grep", "MemTotal", "/proc/meminfo")])))
    return int(line.split()[1]) >> 10


def open_files(shell: Shell) -> int:
    """The hard limit of a process on a node."""
    return int(scripts.parse_output(shell.run(scripts.ask_programs([("ulimit", "-Hn")])))[0])


def has_program(shell: Shell, *names: str) -> bool:
    """Whether a node has a program under one of its names."""
    asked = [("sh", "-c", 'command -v "$0" || true', name) for name in names]
    return any(path.strip() for path in scripts.parse_output(shell.run(scripts.ask_programs(asked))))


def require_program(shell: Shell, *names: str) -> None:
    """Raises a UsageError if the program is missing. The error shows PATH, which may differ from a login's."""
    if has_program(shell, *names):
        return
    (path,) = scripts.parse_output(shell.run(scripts.ask_programs([("printenv", "PATH")])))
    package = system_packages.STORE_PACKAGES.get(names[0])
    command = f"\nTo install it on that node: {system_packages.install_command(package)}" if package else ""
    raise UsageError(
        f"{shell.node.label}: {' or '.join(names)} is not in the PATH that commands get there ({path.strip()}): "
        f"install it as docs/other-stores.md says, or link it into one of these directories{command}"
    )


def check_server_port(shell: Shell, address: str, port: int) -> None:
    if free_port(shell, address, [port]) is None:
        raise PortInUse(
            f"{shell.node.label}: something listens on {address}, port {port} already; stop it, or "
            "choose another port with --server-args '-port P'"
        )


def barrier_port(shell: Shell, address: str) -> int:
    """A free port on client 0's node, for the clients' barrier."""
    port = free_port(shell, address, random.sample(BARRIER_PORTS, BARRIER_PORTS_TRIED))
    if port is None:
        raise LaunchError(f"{shell.node.label}: found no free port for the clients' barrier")
    return port


def free_port(shell: Shell, address: str, ports: list[int]) -> int | None:
    """The first of the ports that nothing listens on at a node's address."""
    said = scripts.answers(shell.run(scripts.free_port(address, ports)).decode(errors="replace"))
    return int(said["port"]) if "port" in said else None


def local_ports(count: int) -> list[int]:
    """Different free ports on this machine's loopback address."""
    free: list[int] = []
    for port in random.sample(SERVER_PORTS, len(SERVER_PORTS)):
        if len(free) == count:
            return free
        if claim(port):
            free.append(port)
    raise LaunchError(f"{count} servers need as many free ports of 127.0.0.1, but there are {len(free)}")


def claim(port: int) -> bool:
    """Whether a port of 127.0.0.1 is free. If so, no other launcher chooses it before this one's server listens there.

    The claim is a UDP socket on the same number.
    """
    mark = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    try:
        mark.bind(("127.0.0.1", port))
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        mark.close()
        return False
    _claims.append(mark)
    if len(_claims) > CLAIMS_MAX:
        _claims.pop(0).close()
    return True
