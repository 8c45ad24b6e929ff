"""Pure: the commands of a run, each with its node."""

from __future__ import annotations

from dataclasses import dataclass

from bench.launcher.machines.nodes import Node


@dataclass(frozen=True)
class Program:
    """A command, ready to be started on its node."""

    node: Node
    directory: str
    command: tuple[str, ...]
    restarts: int = 0  # how many programs its node had before in this role
    runs_store: bool = False  # whether it is `batchkv-client run-store`, which runs another store's server or bridge

    @property
    def store_command(self) -> tuple[str, ...]:
        """The command of that server."""
        return self.command[self.command.index("--") + 1 :]


@dataclass(frozen=True)
class Plan:
    servers: tuple[Program, ...]
    clients: tuple[Program, ...]
    hosts: tuple[str, ...]  # the address of each server
    founders: int  # servers that run from the start; the others join later
    peers: tuple[str, ...] = ()  # the second address of each member of another, replicated store
    sentinels: tuple[Program, ...] = ()
    bridges: tuple[Program, ...] = ()  # one beside each client


def again(restarts: int) -> str:
    """The prefix for the files of a node's later programs."""
    return f"again-{restarts}-" if restarts else ""
