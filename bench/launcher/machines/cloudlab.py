"""Finds the nodes of the CloudLab experiment that this machine belongs to.

Two programs can tell them. `geni-get manifest` prints the experiment as XML. `tmcc hostnames` prints a line for each
interface on a LAN, so it does not know a node without one:

    NAME=node1-link-1 IP=10.10.1.2 ALIASES='node1-0 node1'

Never call `geni-get -a`. Its output is not valid JSON, and it has the experiment's private keys.
"""

from __future__ import annotations

import re
import shutil
import socket
import subprocess
from collections import Counter
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from xml.etree import ElementTree

from bench.launcher.common.errors import LaunchError, reason
from bench.launcher.common.terminal import note
from bench.launcher.machines.nodes import Host

TMCC = Path("/usr/local/etc/emulab/tmcc")
# geni-get has no timeout of its own.
DISCOVERY_SECS = 20
_NUMBERED_NAME = re.compile(r"node-?([0-9]+)")
# The node's name comes from the first alias, NODE-INDEX, because its plain name is on only one of its lines.
_TMCC_LINE = re.compile(r"^NAME=(?P<name>\S+) IP=(?P<address>\S+) ALIASES='(?P<node>\S+)-\d+[ ']", re.MULTILINE)
# A manifest lists a remote dataset as a node of this type.
_DATASET = "{*}sliver_type[@name='emulab-blockstore']"
_LOCAL_CURE = "run on this machine alone with --local"


@dataclass(frozen=True)
class Interface:
    lan: str
    address: str | None


InterfacesByNode = dict[str, list[Interface]]


class _NoAnswer(Exception):
    """A program of CloudLab failed; the text is the reason."""


@cache
def discover(tmcc: Path = TMCC) -> tuple[Host, ...]:
    """The nodes for a run; none if it stays on this machine. Names the nodes that it leaves out. Raises a LaunchError.

    The answer is cached, so that the later runs of a study do not depend on CloudLab's servers.
    """
    experiment = _ask_programs(tmcc)
    if len(experiment) <= 1:
        return ()
    hosts = usable_hosts(experiment)
    used = {host.name for host in hosts}
    if left_out := [name for name in experiment if name not in used]:
        note(
            f"left out {', '.join(left_out)}: a run takes the nodes on a LAN whose names are like node0 or node-0. "
            "To use other nodes, list all nodes in a --hosts-file"
        )
    if len(hosts) == 1:
        note(f"only {hosts[0].name} remains, so all programs run on this machine")
        return ()
    return hosts


def usable_hosts(experiment: InterfacesByNode) -> tuple[Host, ...]:
    """The numbered nodes on a LAN, in the order of their numbers. Raises a LaunchError if this machine can reach none."""
    names = ", ".join(experiment)
    connected = _nodes_on_a_lan(experiment)
    if not connected:
        raise LaunchError(
            f"this experiment has no LAN between its nodes {names}, and a run must not use the public control network. "
            f"Start an experiment with a LAN, or {_LOCAL_CURE}"
        )
    numbers = {name: int(match[1]) for name in connected if (match := _NUMBERED_NAME.fullmatch(name))}
    if not numbers:
        raise LaunchError(
            f"this experiment's nodes are called {names}, and none on a LAN has a name like node0 or node-0. "
            f"Name them in a --hosts-file, or {_LOCAL_CURE}"
        )
    lan_sizes = Counter(interface.lan for name in numbers for interface in experiment[name])
    ordered = sorted(numbers, key=lambda name: (numbers[name], name))
    this_node = socket.gethostname().partition(".")[0]
    if len(ordered) > 1 and this_node in experiment.keys() - connected:
        raise LaunchError(f"this node, {this_node}, is on no LAN, so it cannot reach the others. Log in to {ordered[0]}, or {_LOCAL_CURE}")
    return tuple(Host(name, data_address=_data_address(experiment[name], lan_sizes)) for name in ordered)


def _nodes_on_a_lan(experiment: InterfacesByNode) -> set[str]:
    """A link with a single machine, such as that to its dataset, is no LAN."""
    sizes = Counter(interface.lan for interfaces in experiment.values() for interface in interfaces)
    return {name for name, interfaces in experiment.items() if any(sizes[interface.lan] > 1 for interface in interfaces)}


def _data_address(interfaces: list[Interface], lan_sizes: Counter[str]) -> str | None:
    """The address on the LAN with the most numbered nodes; None for a node with a single interface.

    The name would not do, because a node resolves its own name to its first interface, which its peers may not reach.
    """
    if len(interfaces) == 1:
        return None
    return min(interfaces, key=lambda interface: (-lan_sizes[interface.lan], interface.lan)).address


def _ask_programs(tmcc: Path) -> InterfacesByNode:
    """Empty on a machine that has neither program. Raises a LaunchError if none of its programs answers."""
    failures = []
    for name, argument, parse in (("geni-get", "manifest", parse_manifest), (str(tmcc), "hostnames", parse_hostnames)):
        if program := shutil.which(name):
            try:
                return parse(_output(program, argument))
            except _NoAnswer as failure:
                failures.append(f"`{name} {argument}` failed: {failure}")
    if failures:
        cure = f"Try again, name the nodes in a --hosts-file, or {_LOCAL_CURE}"
        raise LaunchError("\n".join(["the nodes of this CloudLab experiment are unknown", *failures, cure]))
    return {}


def _output(program: str, argument: str) -> str:
    try:
        done = subprocess.run(
            [program, argument], stdin=subprocess.DEVNULL, capture_output=True, errors="replace", timeout=DISCOVERY_SECS, check=False
        )
    except OSError as error:
        raise _NoAnswer(reason(error)) from None
    except subprocess.TimeoutExpired:
        raise _NoAnswer(f"no answer within {DISCOVERY_SECS} s") from None
    if done.returncode != 0:
        # The last line of a traceback has the cause.
        raise _NoAnswer(done.stderr.strip().rpartition("\n")[2] or f"exit code {done.returncode}")
    return done.stdout


def parse_manifest(text: str) -> InterfacesByNode:
    """Reads the output of `geni-get manifest`. No error quotes a manifest, because a profile may put secrets into it."""
    # geni-get exits with 0 after an error of its server, and prints a NUL before the message.
    if text.startswith("\0"):
        raise _NoAnswer(text.strip("\0").partition("\n")[0])
    try:
        root = ElementTree.fromstring(text.strip())
    except ElementTree.ParseError as error:
        raise _NoAnswer(f"its output is not XML ({error})") from None
    machines = [node for node in root.iterfind("{*}node") if node.find(_DATASET) is None]
    if not machines:
        raise _NoAnswer("the manifest has no node")
    links = {
        reference.get("client_id"): link.get("client_id", "")
        for link in root.iterfind("{*}link")
        for reference in link.iterfind("{*}interface_ref")
    }
    return {
        node.get("client_id", ""): [
            Interface(links[interface.get("client_id")], next((ip.get("address") for ip in interface.iterfind("{*}ip")), None))
            for interface in node.iterfind("{*}interface")
            if interface.get("client_id") in links
        ]
        for node in machines
    }


def parse_hostnames(text: str) -> InterfacesByNode:
    """Reads the output of `tmcc hostnames`. Empty output is an error: tmcc prints nothing without a LAN, but also if its server fails."""
    experiment: InterfacesByNode = {}
    for line in _TMCC_LINE.finditer(text):
        lan = line["name"].removeprefix(f"{line['node']}-")
        experiment.setdefault(line["node"], []).append(Interface(lan, line["address"]))
    if not experiment:
        raise _NoAnswer("it lists no node, as in an experiment without a LAN")
    return experiment
