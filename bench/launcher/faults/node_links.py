"""Cuts links between programs on separate nodes with iptables, and slows them with tc, as root on those nodes.

    a node's packets -> chain of this run -> clsact filter -> the node's own root qdisc -> wire
                        drops cut flows        |        ^
                                               ifb device with a token bucket, while the node is slowed

Invariants:
1. Rules and filters select packets by the programs' ports, because the launcher's ssh may use the same network.
2. This module changes and removes only objects that it has created. The root qdisc may hold an experiment's bandwidth
   and delay.
3. A node's root shell knows how to remove an object before it creates it, so a killed launcher leaves nothing.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Collection, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace

from bench.launcher.common.errors import LaunchError, SshFailed, UsageError
from bench.launcher.common.system_packages import install_command
from bench.launcher.faults.connections import Connections, Flow, listening_ports
from bench.launcher.faults.events import Event, Link
from bench.launcher.faults.isolation import BURST_BYTES, bucket, has_sent
from bench.launcher.faults.root_shell import RootShell
from bench.launcher.machines import scripts
from bench.launcher.machines.shell import Shell, on_all

# A test connection only has to send its first packet.
TEST_PACKET_SECS = 0.05


def check(shells: list[Shell]) -> None:
    """Raises a UsageError that names the nodes whose links this user cannot change."""

    def ask(shell: Shell) -> None:
        try:
            shell.run(scripts.check_network())
        except SshFailed:
            raise
        except LaunchError as error:
            needed = "links are changed with iptables and iproute2, as root or by sudo without a password"
            cure = f"If they are missing, install them on that node: {install_command('iptables', 'iproute2')}"
            raise UsageError(f"{error}; {needed}\n{cure}") from None

    on_all(shells, ask)


class Interface:
    """The packet filter and the rate limit for one address. All programs at that address share them."""

    def __init__(self, shell: Shell, address: str) -> None:
        self.root_shell = RootShell(shell.argv, shell.node.label, ())
        self._label = shell.node.label
        self._address = address
        self._name = f"batchkv-{secrets.token_hex(3)}"  # of the chain and the ifb device
        self._iptables = "ip6tables" if ":" in address else "iptables"
        self._dropped: list[Flow] = []  # in the order of the chain's rules
        self._device = ""  # known after `prepare_limit`
        self.limited_ports: set[int] = set()

    def check_routes(self, others: Iterable[str]) -> None:
        """Raises a UsageError if the node connects from another address than its programs listen on."""
        for other in others:
            source = re.search(r" src (\S+)", self.root_shell.do("ip", "route", "get", other))
            if source and source[1] != self._address:
                raise UsageError(
                    f"{self._label} connects to {other} from {source[1]}, so rules for {self._address} would miss its "
                    f"packets: make {source[1]} its data address"
                )

    def prepare_chain(self) -> None:
        for rule in (("-X",), ("-F",), ("-D", "OUTPUT", "-j")):
            self.root_shell.at_end(self._iptables, "-w", *rule, self._name)
        for rule in (("-N",), ("-I", "OUTPUT", "-j")):
            self.root_shell.do(self._iptables, "-w", *rule, self._name)

    def drop(self, flows: list[Flow]) -> None:
        """Replaces the chain's rules in one step."""
        if flows != self._dropped:
            rules = (f"-A {self._name} {flow.selector} -j DROP" for flow in flows)
            restore = f'printf "%s\\n" "$@" | {self._iptables}-restore -w --noflush'
            self.root_shell.do("sh", "-c", restore, "sh", "*filter", f":{self._name} - [0:0]", *rules, "COMMIT")
            self._dropped = flows

    def counted(self) -> set[Flow]:
        """The flows of which the kernel has dropped a packet."""
        return {flow for flow, packets in zip(self._dropped, self._counters()) if packets}

    def _counters(self) -> list[int]:
        rules = self.root_shell.do(self._iptables, "-w", "-v", "-S", self._name)
        return [int(packets) for packets in re.findall(r" -c (\d+) \d+", rules)]

    def send_test_packet(self, protocol: str, address: str, port: int) -> None:
        """Sends one packet, so that counters rise on an idle link too."""
        self.root_shell.try_to("timeout", str(TEST_PACKET_SECS), "bash", "-c", f"echo >/dev/{protocol}/{address}/{port}")

    def prepare_limit(self) -> None:
        """Creates the token bucket, which gets no packets yet. Raises a UsageError if the node cannot have one."""
        do = self.root_shell.do
        found = do("ip", "-o", "address", "show", "to", self._address).split()
        if not found:
            raise UsageError(f"{self._label}: no device has the address {self._address}: name one as its data address")
        self._device = found[1]
        if self._has_hook():
            raise UsageError(
                f"{self._label}: slow needs the clsact qdisc of {self._device}, but the device has its own clsact or "
                "ingress qdisc: remove that one, or run without slow"
            )
        self.root_shell.at_end("ip", "link", "delete", self._name)
        self.root_shell.at_end("tc", "qdisc", "delete", "dev", self._device, "clsact")
        try:
            do("ip", "link", "add", self._name, "up", "type", "ifb")
            # Port 0 matches no packet: this only tries the kernel's modules.
            self.limit(BURST_BYTES, [0])
        except LaunchError as error:
            raise UsageError(f"{error}; slow needs the kernel modules ifb, sch_tbf, sch_ingress, cls_u32 and act_mirred") from None
        self.unlimit()

    def _has_hook(self) -> bool:
        return bool(re.search(r"qdisc (clsact|ingress) ", self.root_shell.do("tc", "qdisc", "show", "dev", self._device)))

    def limit(self, bytes_per_sec: int, ports: Iterable[int]) -> None:
        """Limits the rate of the packets from and to these ports."""
        self.root_shell.do("tc", "qdisc", "replace", "dev", self._name, *bucket(bytes_per_sec))
        self.root_shell.do("tc", "qdisc", "replace", "dev", self._device, "clsact")
        self.redirect(ports)

    def redirect(self, ports: Iterable[int]) -> None:
        """Sends the packets from and to these ports through the token bucket."""
        protocol, header = ("ipv6", "ip6") if ":" in self._address else ("ip", "ip")
        new = set(ports) - self.limited_ports
        self.limited_ports |= new
        filters = (
            f"filter add dev {self._device} egress protocol {protocol} pref 1 u32 match {header} {side} {port} 0xffff "
            f"action mirred egress redirect dev {self._name}"
            for port in sorted(new)
            for side in ("sport", "dport")
        )
        self.root_shell.do("sh", "-c", 'printf "%s\\n" "$@" | tc -batch -', "sh", *filters)

    def has_limited(self) -> bool:
        """Whether a packet of a program went into the token bucket."""
        return has_sent(self.root_shell.do("tc", "-s", "filter", "show", "dev", self._device, "egress"))

    def unlimit(self) -> None:
        if self.limited_ports:
            self.root_shell.do("tc", "qdisc", "delete", "dev", self._device, "clsact")
            self.limited_ports = set()

    def is_healed(self) -> bool:
        return not self._counters() and not (self._device and self._has_hook())


class NodeLinks:
    """The links between the programs of one run; created by `changeable`. See `event_runner.Links`."""

    def __init__(self, interfaces: dict[str, Interface], connections: Connections) -> None:
        self._interfaces = interfaces  # by address
        self._connections = connections
        self._cut: set[Link] = set()

    def _interface(self, node: int) -> Interface:
        return self._interfaces[self._connections.addresses[node]]

    def cut(self, links: Collection[Link]) -> None:
        if refusal := self._connections.refusal(links):
            raise LaunchError(refusal)
        if not any(map(self._connections.flows, links)):
            raise LaunchError("these programs have no connections with each other")
        self._read_ports({node for link in links for node in link if node < self._connections.servers})
        self._cut.update(links)
        self._write_rules()

    def join(self, links: Iterable[Link]) -> None:
        self._cut.difference_update(links)
        self._write_rules()

    def slow(self, server: int, bytes_per_sec: int) -> None:
        servers = range(self._connections.servers)
        self._read_ports(servers)
        ports = [port for each in servers for port in self._connections.all_ports(each)]
        self._interface(server).limit(bytes_per_sec, ports)

    def heal(self) -> None:
        self.join(list(self._cut))
        for interface in self._interfaces.values():
            interface.unlimit()

    def follow_start(self, server: int) -> None:
        self._read_ports([server])
        self._write_rules()
        for interface in self._interfaces.values():
            if interface.limited_ports:
                interface.redirect(self._connections.all_ports(server))

    def not_seen_cut(self, links: Collection[Link]) -> list[Link]:
        counted = {flow for interface in self._interfaces.values() for flow in interface.counted()}
        # A program cannot reply on a connection whose first packet was dropped, so that drop counts for both links.
        unseen = {
            link: flows[0]
            for link in links
            if (flows := self._connections.flows(link))
            and not any(flow in counted or replace(flow, is_reply=False) in counted for flow in flows)
        }
        for flow in {replace(flow, is_reply=False) for flow in unseen.values()}:
            self._interfaces[flow.dialer].send_test_packet("tcp", flow.listener, flow.port)
        return list(unseen)

    def is_seen_slow(self, server: int) -> bool:
        own = self._connections.addresses[server]
        other = next((address for address in self._connections.addresses if address != own), own)
        self._interface(server).send_test_packet("udp", other, self._connections.client_ports[server])
        return self._interface(server).has_limited()

    def is_seen_healed(self) -> bool:
        return all(interface.is_healed() for interface in self._interfaces.values())

    def _read_ports(self, servers: Iterable[int]) -> None:
        """Asks the nodes for their servers' ports: a server takes any free port for peers if its default is taken."""
        known = self._connections
        for server in servers:
            sockets = self._interface(server).root_shell.do("ss", "-Hltnp")
            found = listening_ports(sockets, known.addresses[server], known.client_ports[server])
            known.ports[server] = found or known.ports[server]

    def _write_rules(self) -> None:
        flows = dict.fromkeys(flow for link in sorted(self._cut) for flow in self._connections.flows(link))
        for address, interface in self._interfaces.items():
            interface.drop([flow for flow in flows if flow.source == address])


@contextmanager
def changeable(shells: list[Shell], connections: Connections, planned: Collection[Event]) -> Iterator[NodeLinks]:
    """The links, which return to their earlier state at the end of the block. Raises a UsageError if the nodes cannot
    execute the planned events.

    `shells` belong to the first programs of `connections`: all servers, and the clients if a cut names one.
    """
    connections.check_events(planned)
    with ExitStack() as undone_at_the_end:
        interfaces: dict[str, Interface] = {}
        for shell, address in zip(shells, connections.addresses):
            if address in interfaces:
                continue
            # Each node answers before the next login begins, so a jump host has only one unfinished login.
            interface = interfaces[address] = Interface(shell, address)
            undone_at_the_end.callback(interface.root_shell.close)
            if any(event.action == "cut" for event in planned):
                interface.check_routes(sorted(set(connections.addresses[: len(shells)]) - {address}))
            interface.prepare_chain()
        slowed = {target for event in planned if event.action == "slow" for target in event.targets}
        servers = map(int, slowed) if all(map(str.isdigit, slowed)) else range(connections.servers)
        for address in {connections.addresses[server] for server in servers}:
            interfaces[address].prepare_limit()
        yield NodeLinks(interfaces, connections)
