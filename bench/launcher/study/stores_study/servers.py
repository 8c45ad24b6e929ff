"""Lets the launcher start a known store without clients, for a program such as redis-benchmark."""

from __future__ import annotations

import os
import secrets
import shlex
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from bench.launcher.command_line.arguments import Config
from bench.launcher.deployments import kinds
from bench.launcher.machines import preflight, temp_directory
from bench.launcher.machines.nodes import Node
from bench.launcher.other_stores.known_stores import STORES, Store
from bench.launcher.result_files.run_record import Record
from bench.launcher.run import launch, preparation
from bench.launcher.study.stores_study.store_catalog import Form
from bench.launcher.study.stores_study.store_nodes import Machines, checked
from bench.launcher.supervision.supervisor import Supervisor


@dataclass(frozen=True)
class ServerProcess:
    """One server of a store that runs."""

    node: Node
    supervisor: Supervisor

    def signal(self, name: str) -> None:
        self.supervisor.signal(self.node, name)

    def kill(self) -> None:
        self.signal("KILL")


@dataclass(frozen=True)
class Server:
    """A store that runs."""

    words: list[str]  # flags of batchkv-client
    processes: dict[int, ServerProcess]  # by port, which only on this machine differs for each
    leader: Callable[[], int]  # its port


def installed(name: str, machines: Machines | None = None) -> bool:
    """Whether a store's program is on the machines of its servers; by default on this one."""
    store = STORES[name]
    if machines is None:
        return store.is_batchkv or any(map(shutil.which, store.programs))
    return store.is_batchkv or all(preflight.has_program(shell, *store.programs) for shell in machines.servers[: store.members])


@contextmanager
def running(name: str, programs: Path) -> Iterator[Server]:
    """Starts a store on this machine, in the form that its documents advise, and ends it after the block."""
    store = STORES[name]
    threads = next(iter(store.thread_counts(len(os.sched_getaffinity(0)))), None)
    machines = checked(programs, store.members)
    with tempfile.TemporaryDirectory(prefix="batchkv-logs-") as logs, started(store, Form(threads), machines, Path(logs)) as server:
        yield server


@contextmanager
def started(store: Store, form: Form, machines: Machines, logs: Path) -> Iterator[Server]:
    """Starts a store with its logs in a directory, and ends it after the block."""
    config = replace(_config(store, form), bin_dir=machines.programs)
    deployment = kinds.choose(config)
    programs = preparation.find_programs(deployment, minimal=False)
    shells = [*machines.servers[: store.members], machines.client]
    record = Record(logs.absolute(), "", [])
    scratch = f"{temp_directory.path()}/batchkv-stores-{secrets.token_hex(4)}"
    with ExitStack() as undone:
        undone.callback(launch.clean_up, shells, scratch, launch.Progress())
        sites = preflight.place_all(preflight.check_all(shells, programs), programs, record.run_dir, scratch)
        session = undone.enter_context(launch.prepared_session(deployment, programs, shells, sites, record))
        supervisor = undone.enter_context(session.serving())
        undone.callback(session.servers.kill)
        ports = [int(host.rpartition(":")[2]) for host in session.plan.hosts]
        processes = {port: ServerProcess(shell.node, supervisor) for port, shell in zip(ports, shells)}
        words = [*deployment.leader_flags(session.servers), *form.client_words(store)]
        yield Server(words, processes, lambda: ports[deployment.leader(session.servers)])


def _config(store: Store, form: Form) -> Config:
    if store.is_native:
        server_args = tuple(shlex.split(store.flags.format(threads=form.threads)))
        return Config(replicas=store.members if store.members > 1 else None, server_args=server_args)
    return Config(store=store.description(), server_args=("--threads", str(form.threads)) if form.threads else ())
