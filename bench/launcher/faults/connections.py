"""Pure: the TCP connections between a run's programs, as a packet filter sees them: by addresses and a listening port.

Clients connect to a server's port for clients, and to the first client's barrier. A member of a cluster connects to
all ports of the others: Raft uses the port for peers; joins, operators' orders and gateways use the port for clients.
The side that connects has no fixed port, so a filter cannot tell two such programs on one address apart.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from itertools import permutations

from bench.launcher.common.errors import UsageError
from bench.launcher.faults import events
from bench.launcher.faults.events import Event, Link

# A server's default port for peers is its port for clients plus this.
PEER_PORT_OFFSET = 10_000
PORT_MAX = 65_535


@dataclass(frozen=True)
class Flow:
    """One direction of all connections from the address `dialer` to `port` at the address `listener`."""

    dialer: str
    listener: str
    port: int
    is_reply: bool

    @property
    def source(self) -> str:
        return self.listener if self.is_reply else self.dialer

    @property
    def selector(self) -> str:
        """The flow's packets, in the syntax of iptables."""
        destination, side = (self.dialer, "sport") if self.is_reply else (self.listener, "dport")
        return f"-s {self.source} -d {destination} -p tcp --{side} {self.port}"


class Connections:
    """The connections that a run's programs may have. Servers have the first numbers, then clients."""

    def __init__(self, hosts: tuple[str, ...], is_cluster: bool, barrier_port: int, peers: Iterable[str] = ()) -> None:
        """`hosts` has the address of every program of the run; a client has port 0. `peers` are as in a Plan."""
        ends = [host.rpartition(":") for host in hosts]
        self.addresses = [address.strip("[]") for address, _, _ in ends]
        self.client_ports = [int(port) for _, _, port in ends if port != "0"]
        self.servers = len(self.client_ports)
        # All ports of each server; the defaults until its node has reported them.
        offsets = (0, PEER_PORT_OFFSET) if is_cluster else (0,)
        self.ports = [[port + more for more in offsets if port + more <= PORT_MAX] for port in self.client_ports]
        # Another process than the server's may listen there, such as a sentinel. So the clients may connect to it too.
        self._second_ports = {server: [int(peer.rpartition(":")[2])] for server, peer in enumerate(peers)}
        self._is_cluster = is_cluster
        self._barrier_port = barrier_port

    def flows(self, link: Link) -> list[Flow]:
        """All packets from a program to another: first on connections that it opens, then on those that it accepts."""
        sender, receiver = link
        return [
            Flow(self.addresses[dialer], self.addresses[listener], port, is_reply)
            for dialer, listener, is_reply in ((sender, receiver, False), (receiver, sender, True))
            for port in self._dialed_ports(dialer, listener)
        ]

    def _dialed_ports(self, dialer: int, listener: int) -> list[int]:
        if listener >= self.servers:
            return [self._barrier_port] if listener == self.servers < dialer else []
        second = self._second_ports.get(listener, [])
        if dialer >= self.servers:
            return [self.client_ports[listener], *second]
        return self.all_ports(listener) if self._is_cluster else []

    def all_ports(self, server: int) -> list[int]:
        return list(dict.fromkeys([*self.ports[server], *self._second_ports.get(server, [])]))

    def refusal(self, cut: Collection[Link]) -> str | None:
        """A sentence with the cure if dropping the packets of these links would also cut another link."""
        dropped = {flow for link in cut for flow in self.flows(link)}
        for link in permutations(range(len(self.addresses)), 2):
            if link not in cut and (shared := dropped.intersection(self.flows(link))):
                return (
                    f"this would also cut {events.link_name(link, self.servers)}, because several programs connect from "
                    f"{min(flow.dialer for flow in shared)}: put all programs of an address on the same side, as in "
                    "0,client0|1,client1, or give each program a node of its own"
                )
        return None

    def check_events(self, planned: Iterable[Event]) -> None:
        """Raises a UsageError about the first cut that is refused, whichever servers its roles stand for."""
        for event in (event for event in planned if event.action == "cut"):
            refusals = map(self.refusal, events.possible_links(event, self.servers))
            if (first := next(refusals, None)) and all(refusals):
                raise UsageError(f"--event {event.text!r}: {first}")


def listening_ports(sockets: str, address: str, port: int) -> list[int]:
    """The ports at `address` of the process that listens at `port`, from the output of `ss -Hltnp`; none if it is down."""
    listeners: list[tuple[int, str]] = []
    for socket in sockets.split("LISTEN ")[1:]:
        host, _, number = socket.split()[2].rpartition(":")
        pid = socket.partition("pid=")[2].partition(",")[0]
        if pid and host.strip("[]") in (address, "0.0.0.0", "::", "*"):
            listeners.append((int(number), pid))
    owners = {pid for number, pid in listeners if number == port}
    return sorted({number for number, pid in listeners if pid in owners})
