"""The owner of each partition, for servers outside a cluster: balanced by load, or as data directories have it."""

from __future__ import annotations

import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from bench.launcher.command_line.arguments import Config
from bench.launcher.common.errors import UsageError
from bench.launcher.common.flag_words import flag_value
from bench.launcher.machines import scripts
from bench.launcher.machines.nodes import Node
from bench.launcher.machines.shell import Shell, on_all
from bench.launcher.machines.site import Site

MODULO = "p mod N"
# The flag for the directory of a server's records.
DATA_FLAG = "--data-dir"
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


def own_data(flags: list[str], node: Node) -> list[str]:
    """The flags, with a separate data directory for the node: several servers may share a machine."""
    owned: list[str] = []
    before = ""
    for word in flags:
        flag, equals, value = word.partition("=")
        if "--" + flag.lstrip("-") == DATA_FLAG and equals:
            word = f"{flag}={value}/{node.name}"
        elif "--" + before.lstrip("-") == DATA_FLAG:
            word = f"{word}/{node.name}"
        owned.append(word)
        before = word
    return owned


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


def deal(client: Path, client_flags: Sequence[str], servers: int, partitions: str | None = None) -> Placement:
    """Lets the client deal the partitions out by the load of its workload."""
    if partitions is not None and not partitions.isdigit():
        return Placement("given")
    request = f"{servers}:{partitions}" if partitions else str(servers)
    done = subprocess.run([client, *client_flags, "--deal", request], capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise UsageError(f"{client.name}: {done.stderr.strip()}")
    return Placement("load", done.stdout.strip())
