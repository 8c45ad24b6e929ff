"""--isolate: runs each program of this machine in a network namespace of its own, so that links can be cut and
slowed.

    root's namespace: launcher -- bridge, 10.x.y.1
        |  a pair of veth devices each
    server 0: eth0, 10.x.y.2      server 1: eth0, 10.x.y.3      ...      client 0      ...

To cut a link in one direction, the launcher puts a wrong hardware address for the receiver into the sender's
neighbour table: the packets then reach no node, and the sender gets no error. To slow a server, it limits the
server's sending by a token bucket. Nodes have the run's numbers: first the servers, then the clients.
"""

from __future__ import annotations

import os
import re
import secrets
import shutil
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import replace

from bench.launcher.common.errors import UsageError
from bench.launcher.common.system_packages import install_command
from bench.launcher.faults import user_namespace
from bench.launcher.faults.root_shell import RootShell
from bench.launcher.machines.site import Site

NODES_MAX = 200
# A locally administered address that no device here has.
NOBODY = "02:00:00:00:00:00"
# The most bytes that a slowed server sends at once, and the longest time that its packets may wait.
BURST_BYTES = 16384
QUEUE_MILLIS = 400
# The token bucket at both ends of a testbed's link. Its burst holds several packets, because it drops a larger one. It counts
# the headers of all segments of an offloaded packet, so offloading does not defeat it.
TESTBED_BUCKET = ("burst", "64kb", "latency", "100ms")
TESTBED_PACKET_BYTES_MAX = 16384
# About the queue that such a bucket makes for itself.
TESTBED_QUEUE = ("handle", "2:", "bfifo", "limit", "690kb")
# Tells the token bucket of `slow` from any other root qdisc.
HANDLE = "510e:"
# No program listens on this UDP port.
TEST_PACKET_PORT = 9


def bucket(bytes_per_sec: int, place: tuple[str, ...] = ("root",)) -> tuple[str, ...]:
    """The arguments of tc for a token bucket with this rate."""
    rate, latency = f"{bytes_per_sec * 8}bit", f"{QUEUE_MILLIS}ms"
    return (*place, "handle", HANDLE, "tbf", "rate", rate, "burst", str(BURST_BYTES), "latency", latency)


def has_sent(statistics: str) -> bool:
    """Whether the output of `tc -s` counts a packet."""
    return bool(re.search(r"Sent [1-9]", statistics))


def check(flag: str = "--isolate") -> None:
    """Raises a UsageError if this user cannot create the namespaces that a flag asks for."""
    if os.geteuid() != 0:
        if flag != "--isolate":
            raise UsageError(f"{flag} makes network namespaces, which needs root: start it with sudo")
        if obstacle := user_namespace.obstacle():
            raise UsageError(f"{flag} {obstacle}")
        return
    for tool in ("ip", "tc"):
        if shutil.which(tool) is None:
            raise UsageError(f"{flag} needs {tool}: {install_command('iproute2')}")


class Isolation:
    """The namespaces of one run's nodes; entered by `isolated`."""

    def __init__(self, nodes: int) -> None:
        if nodes > NODES_MAX:
            raise UsageError(f"--isolate takes at most {NODES_MAX} servers and clients")
        token = secrets.token_hex(3)
        self._bridge = f"bkv{token}"
        self._net = f"10.{200 + secrets.randbelow(50)}.{secrets.randbelow(256)}"
        self._names = [f"bkv-{token}-{node}" for node in range(nodes)]
        # The ends of the veth pairs in root's namespace.
        self._ends = [f"bkv{token}{node}" for node in range(nodes)]
        undo = [("ip", "netns", "delete", name) for name in self._names]
        undo += [("ip", "link", "delete", link) for link in (*self._ends, self._bridge)]
        self.root_shell = RootShell(("bash", "-s"), "this machine", undo)
        # Where the token bucket of `slow` goes on a node's device.
        self._slow_place: tuple[str, ...] = ("root",)

    def address(self, node: int) -> str:
        return f"{self._net}.{node + 2}"

    def wrapper(self, node: int) -> tuple[str, ...]:
        """The words that run a command in a node's namespace when put before it."""
        return ("ip", "netns", "exec", self._names[node])

    def make(self) -> None:
        self._ip("link", "add", self._bridge, "type", "bridge")
        self._ip("address", "add", f"{self._net}.1/24", "dev", self._bridge)
        self._ip("link", "set", self._bridge, "up")
        for node, (name, end) in enumerate(zip(self._names, self._ends)):
            self._ip("netns", "add", name)
            self._ip("link", "add", end, "type", "veth", "peer", "name", "eth0", "netns", name)
            self._ip("link", "set", end, "master", self._bridge, "up")
            self._ip("-n", name, "address", "add", f"{self.address(node)}/24", "dev", "eth0")
            self._ip("-n", name, "link", "set", "eth0", "up")
            self._ip("-n", name, "link", "set", "lo", "up")

    def shape(self, bits_per_sec: int) -> None:
        """Limits both directions of every node's link."""
        for name, end in zip(self._names, self._ends):
            for space, device in ((("-n", name), "eth0"), ((), end)):
                self._ip(*space, "link", "set", device, "gso_max_size", str(TESTBED_PACKET_BYTES_MAX))
                rate = ("rate", f"{bits_per_sec}bit")
                self.root_shell.do("tc", *space, "qdisc", "add", "dev", device, "root", "handle", "1:", "tbf", *rate, *TESTBED_BUCKET)
        self._slow_place = ("parent", "1:1")

    def close(self) -> None:
        """Removes everything that was created."""
        self.root_shell.close()

    def _ip(self, *words: str) -> None:
        self.root_shell.do("ip", *words)

    def cut(self, links: Iterable[tuple[int, int]]) -> None:
        """Drops all packets from the first to the second node of each pair."""
        for sender, receiver in links:
            neighbour = (self.address(receiver), "lladdr", NOBODY, "dev", "eth0", "nud", "permanent")
            self._ip("-n", self._names[sender], "neighbour", "replace", *neighbour)

    def join(self, links: Iterable[tuple[int, int]]) -> None:
        """Undoes `cut`."""
        for sender, receiver in links:
            neighbour = (self.address(receiver), "dev", "eth0")
            self.root_shell.try_to("ip", "-n", self._names[sender], "neighbour", "delete", *neighbour)

    def slow(self, server: int, bytes_per_sec: int) -> None:
        """Limits the rate at which a server sends."""
        action = "change" if self._bucket(server) else "add"
        tc = ("tc", "-n", self._names[server], "qdisc", action, "dev", "eth0")
        self.root_shell.do(*tc, *bucket(bytes_per_sec, self._slow_place))

    def heal(self) -> None:
        """Undoes all `cut` and `slow`."""
        for node, name in enumerate(self._names):
            self._ip("-n", name, "neighbour", "flush", "dev", "eth0", "nud", "permanent")
            if not self._bucket(node):
                continue
            # A testbed's bucket needs a queue in that place: without one it drops every packet.
            action, queue = ("delete", ()) if self._slow_place == ("root",) else ("replace", TESTBED_QUEUE)
            self.root_shell.do("tc", "-n", name, "qdisc", action, "dev", "eth0", *self._slow_place, *queue)

    def follow_start(self, server: int) -> None:
        """Cuts and limits hold for a whole namespace, whatever ports its server has."""

    def not_seen_cut(self, links: Collection[tuple[int, int]]) -> list[tuple[int, int]]:
        """Sends a datagram over each link, and returns the links whose receivers got one."""
        before = {receiver: self._test_packets_received(receiver) for receiver in {receiver for _, receiver in links}}
        for node in {sender for sender, _ in links}:
            self._send_test_packets(node, (self.address(receiver) for sender, receiver in links if sender == node))
        reached = {receiver for receiver, count in before.items() if self._test_packets_received(receiver) != count}
        return [link for link in links if link[1] in reached]

    def is_seen_slow(self, server: int) -> bool:
        self._send_test_packets(server, [f"{self._net}.1"])
        return has_sent(self._bucket(server))

    def is_seen_healed(self) -> bool:
        tables = (self.root_shell.do("ip", "-n", name, "neighbour", "show") for name in self._names)
        return not any(NOBODY in table for table in tables) and not any(map(self._bucket, range(len(self._names))))

    def _bucket(self, node: int) -> str:
        """The statistics of the token bucket of `slow`; empty if the node has none."""
        shown = self.root_shell.do("tc", "-n", self._names[node], "-s", "qdisc", "show", "dev", "eth0")
        return shown.partition(f"tbf {HANDLE} ")[2]

    def _send_test_packets(self, sender: int, addresses: Iterable[str]) -> None:
        sends = (f"echo >/dev/udp/{address}/{TEST_PACKET_PORT}" for address in addresses)
        self.root_shell.do(*self.wrapper(sender), "bash", "-c", " && ".join(sends))

    def _test_packets_received(self, node: int) -> str:
        """The kernel's count of datagrams to ports without a listener."""
        return self.root_shell.do(*self.wrapper(node), "awk", "/^Udp: [0-9]/ { print $3 }", "/proc/net/snmp")


@contextmanager
def isolated(nodes: int) -> Iterator[Isolation]:
    """Creates namespaces for this many nodes, and removes them at the end of the block."""
    isolation = Isolation(nodes)
    try:
        isolation.make()
        yield isolation
    finally:
        isolation.close()


def place(sites: list[Site], isolation: Isolation) -> list[Site]:
    """The sites, changed to run in their namespaces."""
    return [
        replace(
            site,
            address=isolation.address(site.node.machine),
            wrapper=isolation.wrapper(site.node.machine),
        )
        for site in sites
    ]
