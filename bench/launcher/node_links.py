"""Cuts links between programs on separate nodes with iptables, and slows them with tc, as root on those nodes.

Only packets between servers, and between servers and their clients, are dropped, selected by the servers' ports: the
launcher may reach the nodes over the same network. A slowed node sends all packets on that network slowly. The rules
are in a separate chain on each node.
"""

from __future__ import annotations

import secrets
import shlex
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from bench.launcher import scripts
from bench.launcher.errors import LaunchError, UsageError
from bench.launcher.isolation import bucket
from bench.launcher.root_shell import RootShell
from bench.launcher.shell import Shell, on_all


def check(shells: list[Shell]) -> None:
    """Raises a UsageError that names the nodes whose links this user cannot change."""

    def ask(shell: Shell) -> None:
        try:
            shell.run(scripts.check_network())
        except LaunchError as error:
            needed = "links are changed with iptables and tc, as root or by sudo without a password"
            raise UsageError(f"{error}; {needed}") from None

    on_all(shells, ask)


# Stands for a client's port.
NO_PORT = "0"


class NodeLinks:
    """The links between the nodes of one run; created by `changeable`."""

    def __init__(self, shells: list[Shell], hosts: tuple[str, ...]) -> None:
        """`hosts` are the addresses of the nodes behind `shells`, in the same order; a client has port 0."""
        ends = [host.rpartition(":") for host in hosts]
        self._ends = [(address.strip("[]"), port) for address, _, port in ends]
        self._chain = f"batchkv-{secrets.token_hex(4)}"
        chain = self._chain
        self._root_shells: list[RootShell] = []
        for server, shell in enumerate(shells):
            rules = (("-D", "OUTPUT", "-j", chain), ("-F", chain), ("-X", chain))
            undo = [self._tables(server, *rule) for rule in rules] + [self._tc(server, "delete", "root")]
            self._root_shells.append(RootShell(shell.argv, shell.node.label, undo))

    def make(self) -> None:
        for server, root_shell in enumerate(self._root_shells):
            root_shell.do(*self._tables(server, "-N", self._chain))
            root_shell.do(*self._tables(server, "-I", "OUTPUT", "-j", self._chain))

    def close(self) -> None:
        """Undoes everything."""
        for root_shell in self._root_shells:
            root_shell.close()

    def cut(self, links: Iterable[tuple[int, int]]) -> None:
        """Drops all packets from the first to the second node of each pair."""
        for sender, receiver in links:
            for rule in self._rules(sender, receiver):
                self._root_shells[sender].do(*self._tables(sender, "-A", self._chain, *rule))

    def join(self, links: Iterable[tuple[int, int]]) -> None:
        """Undoes `cut`."""
        for sender, receiver in links:
            for rule in self._rules(sender, receiver):
                self._root_shells[sender].try_to(*self._tables(sender, "-D", self._chain, *rule))

    def slow(self, server: int, bytes_per_sec: int) -> None:
        """Limits the rate at which a server's node sends."""
        self._root_shells[server].do(*self._tc(server, "replace", *bucket(bytes_per_sec)))

    def heal(self) -> None:
        """Undoes all `cut` and `slow`."""
        for server, root_shell in enumerate(self._root_shells):
            root_shell.do(*self._tables(server, "-F", self._chain))
            root_shell.try_to(*self._tc(server, "delete", "root"))

    def _rules(self, sender: int, receiver: int) -> Iterator[tuple[str, ...]]:
        """The rules' selectors for packets from a node to another: on connections that it opened, and on those that
        it accepted.
        """
        (_, own_port), (address, port) = self._ends[sender], self._ends[receiver]
        for side, its_port in (("--dport", port), ("--sport", own_port)):
            if its_port != NO_PORT:
                yield ("-d", address, "-p", "tcp", side, its_port, "-j", "DROP")

    def _tables(self, server: int, *words: str) -> tuple[str, ...]:
        program = "ip6tables" if ":" in self._ends[server][0] else "iptables"
        return (program, "-w", *words)

    def _tc(self, server: int, action: str, *words: str) -> tuple[str, ...]:
        """A tc command for the device that has the server's address."""
        find = f"$(ip -o address show to {self._ends[server][0]} | awk '{{print $2; exit}}')"
        return ("sh", "-c", f"tc qdisc {action} dev {find} {shlex.join(words)}")


@contextmanager
def changeable(shells: list[Shell], hosts: tuple[str, ...]) -> Iterator[NodeLinks]:
    """The links, which return to their earlier state at the end of the block."""
    links = NodeLinks(shells, hosts)
    try:
        links.make()
        yield links
    finally:
        links.close()
