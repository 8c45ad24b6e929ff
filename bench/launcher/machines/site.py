"""Pure: the facts about a machine that a program's command depends on."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from bench.launcher.common.flag_words import flag_value
from bench.launcher.machines.nodes import Node


@dataclass(frozen=True)
class Site:
    node: Node
    address: str  # at which peers reach its programs
    directory: str  # on that machine, for result files; exists
    binary: str  # on that machine
    wrapper: tuple[str, ...] = ()  # precedes the program's command
    access: str = ""  # the directory on that machine with the run's certificate and user; empty without TLS
    threads: int | None = None  # for its program, unless the user's flags decide; None: the program's default
    boot_id: int = 0  # shared by the nodes of one kernel; 0: unknown
    store_directory: str = ""  # on that machine, with another store's `files` and `data`
    peer_port: int | None = None  # a second port for that store
    bridge_port: int | None = None  # of the bridge beside a client, on that machine's loopback address
    store_results: str = ""  # on that machine, for that store's own result files
    memory_mib: int | None = None  # the memory that a known store may use on that machine
    open_files: int | None = None  # the limit of open files for a known store on that machine


def endpoint(address: str, port: int) -> str:
    """`address:port`, with brackets around an IPv6 address."""
    return f"[{address}]:{port}" if ":" in address else f"{address}:{port}"


def thread_flags(site: Site, flags: Sequence[str]) -> list[str]:
    """The flag for the site's threads, unless the program's flags set them.

    A client with few --connections gets no flag either: it then has a thread for each connection.
    """
    if site.threads is None or flag_value(flags, "--threads") is not None:
        return []
    connections = flag_value(flags, "--connections")
    has_enough = connections is None or (connections.isdecimal() and int(connections) > site.threads)
    return ["--threads", str(site.threads)] if has_enough else []
