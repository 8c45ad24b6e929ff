"""An experiment as CloudLab hands it over: nodes with sshd on a control network and on their LANs, and a user with a laptop."""

from __future__ import annotations

import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from own_machine import missing, until
from source_trees import commit_all, copy_checkout, output_of

from cloudlab import emulab, image
from cloudlab.emulab import REPOSITORY, STARTUP_USER, USER, Topology
from cloudlab.image import HOME, STATE
from cloudlab.login import Login
from cloudlab.machine import ENVIRONMENT, Machine

# On each node, in place of the repository's URL.
URL = f"{STATE}/batchkv.bundle"
# The startup command of our profile.
SETUP = f"sudo {REPOSITORY}/profiles/setup.sh"
PACKAGES = {
    "sshd": "openssh-server", "ssh": "openssh-client", "tcsh": "tcsh", "sudo": "sudo", "ip": "iproute2", "pgrep": "procps", "git": "git",
}  # fmt: skip
# The default key exchange takes ten times the CPU time.
SSHD_CONFIG = f"""\
HostKey {STATE}/host_key
PasswordAuthentication no
KbdInteractiveAuthentication no
KexAlgorithms curve25519-sha256
Subsystem sftp internal-sftp
"""
LAPTOP_ADDRESS = "203.0.113.1"
# A real node has a public address, but batchkv counts the control network's range for documentation as private.
# So each node also has this retired address (RFC 7526), on a device that is connected to nothing.
PUBLIC_ADDRESS = "192.88.99.1"


def why_not() -> str | None:
    """The reason that the stand-in cannot run here, or None."""
    if os.geteuid() != 0:
        return "the stand-in for CloudLab needs root"
    return missing({program: f"apt-get install {package}" for program, package in PACKAGES.items()}, ENVIRONMENT["PATH"])


@dataclass(frozen=True)
class Settings:
    topology: Topology
    programs: Path  # a build on a node yields the programs of this directory
    has_profile: bool = False  # with ours; or else the profile has neither a repository nor startup commands, like small-lan
    shell: str = "bash"  # CloudLab's default; a user can also choose tcsh, zsh or sh (Emulab's sql/database-create.sql)
    link_mbit: int | None = None


@dataclass(frozen=True)
class Experiment:
    settings: Settings
    laptop: Machine  # has the user's private key, and also the switches of all networks
    nodes: list[Machine]

    def boot(self, node: Machine) -> None:
        """The network and sshd come first, and then the startup commands (Emulab's clientside/tmcc/common/runstartup)."""
        topology = self.settings.topology
        self._connect(node, "eno1", "control", topology.control_address(node.name))
        for port in topology.ports_of(node.name):
            self._connect(node, port.device, f"lan{list(topology.lans).index(port.lan)}", port.address, self.settings.link_mbit)
        node.run(f"ip link add public type bridge; ip address add {PUBLIC_ADDRESS}/32 dev public")
        # Logins inherit this limit of open files, which is Linux's default.
        node.run(f"ulimit -Sn 1024; /usr/sbin/sshd -f {STATE}/sshd_config -E /run/sshd.log")
        until(lambda: node.succeeds("test -s /run/sshd.pid"), f"the sshd of {node.name}")
        if self.settings.has_profile:
            script = emulab.startup_script([emulab.portal_command(URL), SETUP])
            node.run(f"cd /; runuser -u {STARTUP_USER} sh || ! cat /var/tmp/startup-*.txt", script.encode())

    def reboot(self, node: Machine, is_orderly: bool = False) -> None:
        """Without an orderly shutdown, the other nodes hear nothing about the end of their connections."""
        if is_orderly:
            node.attempt(f"pkill -u {USER}")
            until(lambda: not node.succeeds(f"pgrep -u {USER}"), f"the end of the user's processes on {node.name}")
        node.run("for device in /sys/class/net/eno*; do ip link delete ${device##*/}; done")
        node.reset()
        self.boot(node)

    def _connect(self, node: Machine, device: str, switch: str, address: str, link_mbit: int | None = None) -> None:
        end = f"{switch}-{self.nodes.index(node)}"
        # The other nodes remember the MAC address across this node's boots.
        mac = bytes.fromhex(emulab.mac_address(address)).hex(":")
        cable = f"ip link add {end} up master {switch} type veth peer name {device} address {mac} netns {node.pid}"
        # Only the laptop's network is entered, because its own processes cannot see the node's.
        subprocess.run(["nsenter", "--target", str(self.laptop.pid), "--net", *cable.split()], env=ENVIRONMENT, check=True)
        node.run(f"ip address add {address}/24 dev {device}; ip link set {device} up")
        if link_mbit:
            for machine, name in ((node, device), (self.laptop, end)):
                machine.run(f"tc qdisc add dev {name} root tbf rate {link_mbit}mbit burst 128kb latency 100ms")

    @property
    def login_address(self) -> str:
        """USER@HOST of the first node."""
        return f"{USER}@{emulab.host_name(self.nodes[0].name)}"

    def login_command(self, forwards_agent: bool) -> list[str]:
        forward = "-A" if forwards_agent else "-a"
        return self.laptop.command(f"exec ssh-agent sh -c 'ssh-add -q && exec ssh -tt {forward} {self.login_address}'")

    def log_in(self, forwards_agent: bool) -> Login:
        """A terminal on the first node, in the user's home."""
        return Login(self.login_command(forwards_agent))


@contextmanager
def started(settings: Settings) -> Iterator[Experiment]:
    """An experiment whose startup commands have finished."""
    topology = settings.topology
    programs = settings.programs.resolve()
    with ExitStack() as stack:
        shared = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="batchkv-nfs-")))
        shared.chmod(0o755)

        def new_machine(name: str, host_name: str) -> Machine:
            return stack.enter_context(closing(Machine(name, host_name, shared, [*image.PYTHONS, programs])))

        laptop = new_machine("laptop", "laptop")
        nodes = [new_machine(name, emulab.host_name(name)) for name in topology.nodes]
        experiment = Experiment(settings, laptop, nodes)
        public_key = _prepare_laptop(laptop, topology)
        # One key for the experiment, without a passphrase (Emulab's apt/create_instance.in).
        experiment_key = laptop.run("ssh-keygen -q -t rsa -b 2048 -m PEM -N '' -f /run/key; cat /run/key")
        for node in nodes:
            image.install(node, programs, settings.shell)
            answers = emulab.geni_answers(topology, node.name, public_key, experiment_key)
            files = {f"{STATE}/geni/{command}": answer for command, answer in answers.items()} | {
                f"{STATE}/tmcc/hostnames": emulab.tmcc_hostnames(topology, node.name),
                f"{STATE}/sshd_config": SSHD_CONFIG,
                "/etc/hosts": emulab.etc_hosts(topology, node.name),
                # Emulab writes no other file of ssh (clientside/tmcc/common/config/rc.accounts).
                f"{HOME}/.ssh/authorized_keys": public_key,
                URL: _repository(),
            }
            for path, content in files.items():
                node.write(path, content)
            node.run(f"chown -R {USER}: {HOME}")
            experiment.boot(node)
        yield experiment


def _prepare_laptop(laptop: Machine, topology: Topology) -> str:
    """Returns the user's public key."""
    names = "".join(f"{topology.control_address(node)} {emulab.host_name(node)}\n" for node in topology.nodes)
    laptop.write("/etc/hosts", f"127.0.0.1 localhost\n{names}")
    laptop.write("/root/.ssh/config", "StrictHostKeyChecking accept-new\n")
    for switch in ("control", *(f"lan{index}" for index in range(len(topology.lans)))):
        laptop.run(f"ip link add {switch} up type bridge")
    laptop.run(f"ip address add {LAPTOP_ADDRESS}/24 dev control")
    return laptop.run("ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519; cat ~/.ssh/id_ed25519.pub")


@cache
def _repository() -> bytes:
    """A bundle of git with one commit: the checkout with its uncommitted changes."""
    with tempfile.TemporaryDirectory() as directory:
        tree = copy_checkout(Path(directory))
        commit_all(tree)
        output_of("git", "bundle", "create", "bundle", "HEAD", "--branches", cwd=tree)
        return (tree / "bundle").read_bytes()
