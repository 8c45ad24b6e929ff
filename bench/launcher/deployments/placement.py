"""Decides which server owns each partition, for servers outside a cluster."""

from __future__ import annotations

import subprocess
from dataclasses import dataclass, replace
from pathlib import Path

from bench.launcher.command_line import flags
from bench.launcher.command_line.arguments import Config
from bench.launcher.common.errors import UsageError
from bench.launcher.machines import scripts
from bench.launcher.machines.shell import Shell, on_all
from bench.launcher.programs import tools
from bench.launcher.run.plan import CLIENT_BINARY, DATA_FLAG, SERVER_BINARY, Site, flag_value, own_data

MODULO = "p mod N"
# Prints the assignment of the data directory $2 below $1: the list of owners, MODULO, or nothing if it has no records.
READ_STORED = f'cd "$1" && cd "$2" || exit 0; cat assignment || {{ ls journal-* >/dev/null && echo {MODULO}; }} || true'


@dataclass(frozen=True)
class Placement:
    """The owners of a run's partitions."""

    origin: str | None  # as in summary.json; None if there is nothing to place
    assignment: str | None = None  # None: the servers' own flags decide

    @property
    def server_args(self) -> tuple[str, ...]:
        return ("--assignment", self.assignment) if self.assignment else ()

    @property
    def partitions(self) -> int | None:
        return self.assignment.count(",") + 1 if self.assignment else None


def decide(config: Config, programs: Path, servers: dict[Shell, Site]) -> Placement:
    """The placement for these servers. Raises a UsageError if their data directories contradict each other or the flags."""
    if config.replicas is not None or config.replication or len(servers) <= 1:
        return Placement(None)
    if config.store and config.shards:
        return Placement("given", config.shards)
    if config.store:
        # The flags of another store's servers say nothing about our partitions.
        own = replace(config, server_args=())
        return Placement("modulo") if config.placement == "modulo" else deal(own, programs / CLIENT_BINARY, len(servers))
    # A configuration file may name a data directory or partitions that the launcher does not see.
    if any(flag_value(config.server_args, flag) is not None for flag in ("--assignment", "--config")):
        return Placement("given")
    stored = stored_assignment(config, servers)
    if stored == MODULO:
        return Placement("modulo")
    if stored and config.placement == "modulo":
        raise UsageError(
            "--placement modulo: the records in --data-dir were stored under another assignment; leave the flag out, or name "
            "an empty directory"
        )
    server, client = programs / SERVER_BINARY, programs / CLIENT_BINARY
    if not (tools.takes(server, ("--assignment", "0")) and (stored or tools.takes(client, ("--deal", "1")))):
        return Placement("modulo")
    if stored:
        return Placement("stored", stored)
    return Placement("modulo") if config.placement == "modulo" else deal(config, client, len(servers))


def stored_assignment(config: Config, servers: dict[Shell, Site]) -> str:
    """The assignment of the servers' data directories: the list of owners, MODULO, or nothing."""
    if flag_value(config.server_args, DATA_FLAG) is None:
        return ""

    def ask(shell: Shell) -> str:
        site = servers[shell]
        directory = flag_value(own_data(list(config.server_args), site.node), DATA_FLAG) or ""
        script = scripts.ask_programs([("sh", "-c", READ_STORED, "sh", site.directory, directory)])
        return scripts.parse_output(shell.run(script))[0].strip()

    found = {text: shell.node for shell, text in zip(servers, on_all(list(servers), ask), strict=True) if text}
    if len(found) > 1:
        first, second, *_ = (node.label for node in found.values())
        raise UsageError(
            f"the data directories of {first} and {second} have different assignments of partitions; name the directories of "
            "one earlier run, or empty ones"
        )
    return next(iter(found), "")


def deal(config: Config, client: Path, servers: int) -> Placement:
    """Lets the client deal the partitions out by the load of its workload."""
    partitions = flag_value(config.server_args, "--partitions")
    if partitions is not None and not partitions.isdigit():
        return Placement("given")
    request = f"{servers}:{partitions}" if partitions else str(servers)
    done = subprocess.run([client, *flags.client_flags(config), "--deal", request], capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise UsageError(f"{client.name}: {done.stderr.strip()}")
    return Placement("load", done.stdout.strip())
