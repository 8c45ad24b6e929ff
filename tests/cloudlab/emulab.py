"""Pure: the texts that Emulab, the software of CloudLab, gives to the nodes of an experiment.

Each fact names its source: a file of github.com/chuckcranor/emulab-devel at df2728a00, unless it says otherwise.
All names and values are made up.
"""

from __future__ import annotations

import json
from dataclasses import dataclass

# A login name has 2 to 8 characters, and keeps its capitals (sql/database-fill.sql, db/User.pm.in).
USER = "Alice7"
PROJECT = "proj-PG0"
SITE = "site.example"
DOMAIN = f"exp1.{PROJECT}.{SITE}"
# The account that runs the startup commands (clientside/tmcc/common/runstartup takes it from the experiment).
STARTUP_USER = "geniuser"
REPOSITORY = "/local/repository"
# clientside/protogeni/GNUmakefile.in installs the first. The course's run-cluster.sh calls the second without root.
GENI_GET = "/usr/bin/geni-get"
TMCC = "/usr/local/etc/emulab/tmcc"
# tmcd/tmcd.c, `dogeniall`: the size of its buffer, which also holds two NULs.
ALL_BYTES_MAX = 32 * 1024 - 2
# tmcd/tmcd.c, `dogeni`, sends two NULs before this message. clientside/protogeni/geni-get removes one, and on Python 3 it
# misses the other. So it prints the rest as an answer, and exits with 0.
SERVER_ERROR = "\0internal error handling request\n"
# clientside/tmcc/ubuntu24/sudoers. Real nodes find their own host name by DNS, which the stand-in lacks: hence `!fqdn`.
SUDOERS = "Defaults !env_reset\nDefaults !fqdn\n%root ALL=(ALL) NOPASSWD: ALL\n"


@dataclass(frozen=True)
class Port:
    """An interface of a node on a LAN of the experiment."""

    node: str
    number: int  # among the node's ports, from 0
    lan: str
    address: str

    @property
    def device(self) -> str:
        """An m510 calls its first port eno1d1 (github.com/ClawCodes/cs6450-labs, pa1-turnin, images/networking.png)."""
        return f"eno1d{self.number + 1}"


@dataclass(frozen=True)
class Topology:
    nodes: tuple[str, ...]
    lans: dict[str, tuple[str, ...]]  # the nodes of each LAN; a node's ports have the same order
    datasets: tuple[str, ...] = ()  # the nodes that are remote datasets (protogeni/lib/GeniCM.pm.in); only the manifest has their type

    @staticmethod
    def on_one_lan(*nodes: str, lan: str = "link-1") -> Topology:
        """The profile small-lan gives its LAN no name, so geni-lib calls it link-1. A single node has no LAN."""
        return Topology(nodes, {lan: nodes} if len(nodes) > 1 else {})

    @staticmethod
    def numbered(count: int, lan: str = "link-1") -> Topology:
        return Topology.on_one_lan(*(f"node{index}" for index in range(count)), lan=lan)

    @property
    def ports(self) -> list[Port]:
        ports: list[Port] = []
        for subnet, (lan, members) in enumerate(self.lans.items(), start=1):
            for host, node in enumerate(members, start=1):
                ports.append(Port(node, sum(port.node == node for port in ports), lan, f"10.10.{subnet}.{host}"))
        return ports

    def ports_of(self, node: str) -> list[Port]:
        return [port for port in self.ports if port.node == node]

    def control_address(self, node: str) -> str:
        """The address for logins, on the device eno1. The real one is public."""
        return f"203.0.113.{self.nodes.index(node) + 10}"


def mac_address(address: str) -> str:
    """That of the port with this IP address."""
    return "0200" + bytes(map(int, address.split("."))).hex()


def host_name(node: str) -> str:
    """clientside/tmcc/linux/sethostname.dhclient.in: in lower case, and without the site if it is too long."""
    name = f"{node}.{DOMAIN}".lower()
    return name if len(name) <= 64 else name.removesuffix(f".{SITE}")


def manifest(topology: Topology) -> str:
    """It has the shape of a public manifest of m510, whose root also says `request`."""
    lines = [
        '<rspec xmlns="http://www.geni.net/resources/rspec/3" '
        'xmlns:emulab="http://www.protogeni.net/resources/rspec/ext/emulab/1" type="request">'
    ]
    for index, node in enumerate(topology.nodes):
        machine = f"ms{index + 101:04}"
        lines += [
            f'  <node client_id="{node}" exclusive="true" component_id="urn:publicid:IDN+{SITE}+node+{machine}">',
            f'    <sliver_type name="{"emulab-blockstore" if node in topology.datasets else "raw-pc"}"/>',
            '    <hardware_type name="m510"/>',
        ]
        for port in topology.ports_of(node):
            lines += [
                f'    <interface client_id="{_interface_id(port)}" mac_address="{mac_address(port.address)}">',
                f'      <ip address="{port.address}" type="ipv4" netmask="255.255.255.0"/>',
                "    </interface>",
            ]
        lines += [
            f'    <emulab:vnode name="{machine}" hardware_type="m510"/>',
            f'    <host name="{node}.{DOMAIN}" ipv4="{topology.control_address(node)}"/>',
            "    <services>",
            f'      <login authentication="ssh-keys" hostname="{machine}.{SITE}" port="22" username="{USER}"/>',
            "    </services>",
            "  </node>",
        ]
    for lan in topology.lans:
        references = [f'    <interface_ref client_id="{_interface_id(port)}"/>' for port in topology.ports if port.lan == lan]
        lines += [f'  <link client_id="{lan}">', *references, "  </link>"]
    return "\n".join([*lines, "</rspec>"])


def _interface_id(port: Port) -> str:
    return f"{port.node}:eth{port.number + 1}"


def geni_answers(topology: Topology, node: str, public_key: str, experiment_key: str) -> dict[str, str]:
    """The output of geni-get for each command. tmcd/tmcd.c has their order in `genicommands`; `dogeni` adds a line feed."""
    urn = f"urn:publicid:IDN+emulab.net+user+{USER}"
    values = {
        "client_id": node,
        "geni_user": json.dumps([{"urn": urn, "keys": [public_key.strip()]}]),
        "manifest": manifest(topology),
        "user_urn": urn,
        "key": experiment_key,
    }
    # `geni_quote` escapes only quotation marks. So line feeds stay raw, and the output of -a is no JSON.
    quoted = {name: '"' + value.replace('"', '\\"') + '"' for name, value in values.items()} | {"geni_user": values["geni_user"]}
    everything = "{" + ",".join(f'"{name}":{value}' for name, value in quoted.items()) + "}\n"
    return {name: f"{value}\n" for name, value in values.items()} | {"all": everything[:ALL_BYTES_MAX]}


def _names_of_ports(topology: Topology, viewer: str) -> list[tuple[Port, str, str]]:
    """Each port with its name and its aliases, as one node sees them. tmcd/tmcd.c, `dohosts`, lists the last node first.

    A node's plain name is an alias of one port: of its first one on the node itself, and elsewhere of one on a common LAN.
    clientside/os/genhostsfile/genhostsfile.c has the same rule.
    """
    ports = sorted(topology.ports, key=lambda port: (port.node, port.lan), reverse=True)
    own_lans = {port.lan for port in topology.ports_of(viewer)}

    def named_port(node: str) -> Port:
        if node == viewer:
            return topology.ports_of(node)[0]
        candidates = [port for port in ports if port.node == node]
        return next((port for port in candidates if port.lan in own_lans), candidates[0])

    return [
        (port, f"{port.node}-{port.lan}", f"{port.node}-{port.number} {port.node if port == named_port(port.node) else ' '}")
        for port in ports
    ]


def tmcc_hostnames(topology: Topology, node: str) -> str:
    """tmcd/tmcd.c, `dohosts`: a line for each port, and so no output without a LAN."""
    return "".join(f"NAME={name} IP={port.address} ALIASES='{aliases}'\n" for port, name, aliases in _names_of_ports(topology, node))


def etc_hosts(topology: Topology, node: str) -> str:
    """clientside/tmcc/common/libsetup.pm, `genhostsfile`. Without a LAN, the image's file stays.

    That is clientside/tmcc/ubuntu24/hosts, which names no node. Its further lines for IPv6 are left out here.
    """
    if not topology.lans:
        return "127.0.0.1\tlocalhost loghost\n"
    first = f"127.0.0.1\tlocalhost loghost localhost.{host_name(node).partition('.')[2]}\n"
    return first + "".join(f"{port.address}\t{name} {aliases}\n" for port, name, aliases in _names_of_ports(topology, node))


def portal_command(url: str) -> str:
    """The startup command that the portal adds to a profile from a repository (apt/APT_Profile.pm.in, `SetRepo`)."""
    steps = (
        "cd /local",
        "sudo chmod 777 .",
        "umask 002",
        "sudo rm -rf repository",
        f"sudo git config --system --add safe.directory {REPOSITORY}",
        f"git clone -n {url} repository",
        "cd repository",
        "git config --add core.sharedRepository group",
        "git checkout HEAD",
        f"sudo chown -R {USER} .",
    )
    return " && ".join(steps)


def startup_script(commands: list[str]) -> str:
    """protogeni/lib/GeniCM.pm.in: each command has a log, and the first that fails ends the script."""
    return "".join(f'/bin/bash -c "{command}" >/var/tmp/startup-{number}.txt 2>&1 || exit\n' for number, command in enumerate(commands))
