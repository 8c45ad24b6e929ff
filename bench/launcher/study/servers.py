"""Starts a store of the catalog on its machines, and ends it. All stores keep their files in memory."""

from __future__ import annotations

import os
import secrets
import shlex
import shutil
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from bench.launcher import preflight, scripts
from bench.launcher.errors import LaunchError
from bench.launcher.nodes import Node
from bench.launcher.plan import Program, endpoint
from bench.launcher.study.members import BatchkvMembers, EtcdMembers, Members, RedisMembers
from bench.launcher.study.store_catalog import DOWN_AFTER_MILLIS, SENTINEL, STORES, Form, Store
from bench.launcher.study.store_nodes import Machine, Machines, prepared
from bench.launcher.supervisor import Supervisor

START_SECS = 30
MEMBERS: dict[str, type[Members]] = {"batchkv-server": BatchkvMembers, "etcd": EtcdMembers}
# Precedes a program. $0 is the member's directory, which lists the ids of its processes.
WRAPPER = ("bash", "-c", 'mkdir -p "$0/data" && echo $$ >>"$0/pids" && exec "$@"')
# Prints the node's uptime and its processes' ticks, waits $1 seconds, and prints them again.
CPU_SCRIPT = """\
show() { cut -d' ' -f1 /proc/uptime; sed 's/.*) //' $(sed 's|.*|/proc/&/stat|' "$0/pids") | awk '{ n += $12 + $13 } END { print n }'; }
show; sleep "$1"; show"""


@dataclass(frozen=True)
class Member:
    """One server of a store that runs."""

    machine: Machine
    directory: str
    command: tuple[str, ...]
    supervisor: Supervisor

    def signal(self, name: str) -> None:
        self.supervisor.signal(self.machine.site.node, name)

    def kill(self) -> None:
        self.signal("KILL")

    def busy_cores(self, secs: float) -> float:
        """Waits, and returns the CPU time per second that the server and its sentinel have used meanwhile."""
        said = self.machine.ask(CPU_SCRIPT, self.directory, str(secs), timeout_secs=int(secs) + 30)
        begin, ticks_before, end, ticks = map(float, said.split())
        return (ticks - ticks_before) / os.sysconf("SC_CLK_TCK") / (end - begin)


@dataclass(frozen=True)
class Server:
    """A store that runs."""

    words: list[str]  # flags of batchkv-client
    members: dict[int, Member]  # by port
    leader: Callable[[], int | None]  # its port


def installed(name: str, machines: Machines | None = None) -> bool:
    """Whether a store's program is on the machines of its members; by default on this one."""
    store = STORES[name]
    if machines is None:
        return store.is_batchkv or shutil.which(store.program) is not None
    return store.is_batchkv or all(machine.has(store.program) for machine in machines.members[: store.members])


@contextmanager
def running(name: str, programs: Path) -> Iterator[Server]:
    """Starts a store on this machine, in the form that its documents advise, and ends it after the block."""
    store = STORES[name]
    threads = next(iter(store.thread_counts(len(os.sched_getaffinity(0)))), None)
    with (
        tempfile.TemporaryDirectory(prefix="batchkv-store-") as logs,
        prepared(programs, store.members) as machines,
        started(store, Form(threads), machines, Path(logs)) as server,
    ):
        yield server


@contextmanager
def started(store: Store, form: Form, machines: Machines, logs: Path, down_after_millis: int = DOWN_AFTER_MILLIS) -> Iterator[Server]:
    """Starts a store with its logs in a directory, and ends it after the block. One that runs already is left alone."""
    if store.is_running:
        yield Server([*shlex.split(store.client), *_form_words(store, form)], {}, lambda: None)
        return
    places = _places(machines.members[: store.members], form)
    common = _common(places) | {"down_after_millis": down_after_millis}
    supervisor, members, nodes = Supervisor(logs), dict[int, Member](), list[Node]()
    with ExitStack() as undone:
        for place in places:
            undone.callback(place.machine.shell.run, scripts.remove_scratch(place.directory))
        undone.callback(_end, supervisor, nodes)
        for place in places:
            shell, site, values = place.machine.shell, place.machine.site, common | place.values
            config = SENTINEL.format(**values).encode()
            shell.run(scripts.make_secrets(place.directory, [("sentinel.conf", len(config))]), config)
            program = site.binary if store.is_batchkv else store.program
            flags = f"{store.flags} {store.follower if members else ''}".format(**values)
            commands = {site.node: (program, *shlex.split(flags))}
            if store.has_sentinels:
                commands[replace(site.node, role="sentinel")] = (program, f"{place.directory}/sentinel.conf", "--sentinel")
            for node, command in commands.items():
                supervisor.start(shell, Program(node, place.directory, (*WRAPPER, place.directory, *command)))
                nodes.append(node)
            members[place.port] = Member(place.machine, place.directory, commands[site.node], supervisor)
        group = _group(store, places, machines.programs)
        _wait(supervisor, nodes, lambda: all(place.is_open() for place in places))
        if store.members > 1 or store.program == "etcd":
            _wait(supervisor, nodes, group.are_complete)
        leader = group.leader() if store.members > 1 else places[0].port
        yield Server(_client_words(store, form, sorted(places, key=lambda place: place.port != leader)), members, group.leader)


@dataclass(frozen=True)
class _Place:
    """The ports and files of a member."""

    machine: Machine
    port: int
    peer: int
    directory: str
    threads: int | None

    @property
    def values(self) -> dict[str, object]:
        address = self.machine.site.address
        hosts = {"host": endpoint(address, self.port), "peer_host": endpoint(address, self.peer)}
        files = {"name": f"m{self.peer}", "dir": f"{self.directory}/data"}
        return {"address": address, "port": self.port, "peer": self.peer, "threads": self.threads, **hosts, **files}

    def is_open(self) -> bool:
        return preflight.free_port(self.machine.shell, self.machine.site.address, [self.port]) is None


def _places(machines: list[Machine], form: Form) -> list[_Place]:
    places = []
    for machine in machines:
        port, peer = preflight.local_ports(2)
        while any(preflight.free_port(machine.shell, machine.site.address, [each]) is None for each in (port, peer)):
            port, peer = preflight.local_ports(2)
        places.append(_Place(machine, port, peer, f"/dev/shm/batchkv-store-{secrets.token_hex(8)}", form.threads))
    return places


def _common(places: list[_Place]) -> dict[str, object]:
    """The values in the flags of all members."""

    def listed(text: str) -> str:
        return ",".join(text.format(**place.values) for place in places)

    first = "{address} {port}".format(**places[0].values)
    return {"first": first, "hosts": listed("{host}"), "peers": listed("{peer_host}"), "urls": listed("{name}=http://{peer_host}")}


def _group(store: Store, places: list[_Place], programs: Path) -> Members:
    servers = {place.port: place.machine.site.address for place in places}
    sentinels = {place.peer: place.machine.site.address for place in places if store.has_sentinels}
    return MEMBERS.get(store.program, RedisMembers)(servers, sentinels, programs)


def _client_words(store: Store, form: Form, places: list[_Place]) -> list[str]:
    return store.client.format(**_common(places) | places[0].values).split() + _form_words(store, form)


def _form_words(store: Store, form: Form) -> list[str]:
    options = ",".join(filter(None, [*store.options, form.joining]))
    flags = {"--target-options": options, "--connections": form.connections, "--tasks": form.tasks}
    return [word for flag, value in flags.items() if value for word in (flag, str(value))]


def _wait(supervisor: Supervisor, nodes: list[Node], is_so: Callable[[], bool]) -> None:
    """Returns when a condition holds; raises a LaunchError if it does not come true, or if a process ends."""
    deadline = time.monotonic() + START_SECS
    while time.monotonic() < deadline:
        if ended := [node for node in nodes if not supervisor.runs(node)]:
            raise supervisor.failure(ended[0], "ended before it was ready")
        with suppress(OSError, ValueError, LaunchError):
            if is_so():
                return
        time.sleep(0.05)
    raise supervisor.failure(nodes[0], f"was not ready within {START_SECS} s, or this machine cannot reach its data address")


def _end(supervisor: Supervisor, nodes: list[Node]) -> None:
    """Kills the processes: their data is not needed, and a replicated store may take long to stop in order."""
    for node in nodes:
        with suppress(LaunchError):
            supervisor.signal(node, "KILL")
    supervisor.stop(nodes)
