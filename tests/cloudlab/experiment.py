"""An experiment as CloudLab hands it over: nodes on a LAN, each with sshd, a clone and a user whose shell is tcsh."""

from __future__ import annotations

import io
import json
import os
import shlex
import shutil
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from own_machine import missing, until
from support import CHECKOUT

from cloudlab.login import Login
from cloudlab.machine import ENVIRONMENT, Machine

USER = "student"
HOME = f"/users/{USER}"
REPOSITORY = "/local/repository"
# The startup command of the profile.
SETUP = f"sudo {REPOSITORY}/profiles/setup.sh"
# The parts of the checkout that runs need.
CLONED = ("Cargo.toml", "run-cluster.sh", "run-study.sh", "bench/__init__.py", "bench/launcher", "plots", "profiles", "tests/cloudlab")
PACKAGES = {"sshd": "openssh-server", "ssh": "openssh-client", "tcsh": "tcsh", "sudo": "sudo", "ip": "iproute2", "pgrep": "procps"}
# The default key exchange takes ten times the CPU time.
SSHD_CONFIG = """\
HostKey /run/host_key
PasswordAuthentication no
KbdInteractiveAuthentication no
KexAlgorithms curve25519-sha256
Subsystem sftp internal-sftp
"""


def why_not() -> str | None:
    """The reason that the stand-in cannot run here, or None."""
    if os.geteuid() != 0:
        return "the stand-in for CloudLab needs root"
    return missing({program: f"apt-get install {package}" for program, package in PACKAGES.items()}, ENVIRONMENT["PATH"])


@dataclass(frozen=True)
class Experiment:
    laptop: Machine  # has the user's private key, and also the LAN's switch
    nodes: list[Machine]

    def run_profile(self) -> None:
        """Runs the profile's startup command, as CloudLab does at each boot."""
        for node in self.nodes:
            node.run(f"runuser -u geniuser -- {SETUP}")

    def prepare_by_hand(self) -> None:
        """Does what a user of another profile does: takes a clone, and follows the launcher's advice to install Rust."""
        self.nodes[0].run(f"chown -R {USER}: {REPOSITORY}; curl https://sh.rustup.rs | runuser -u {USER} -- sh")

    def login_command(self, forwards_agent: bool) -> list[str]:
        forward = "-A" if forwards_agent else "-a"
        return self.laptop.command(f"exec ssh-agent sh -c 'ssh-add -q && exec ssh -tt {forward} {USER}@node0'")

    def log_in(self, forwards_agent: bool) -> Login:
        """A terminal on node0, in the checkout."""
        login = Login(self.login_command(forwards_agent))
        login.run(f"cd {REPOSITORY}")
        return login

    def has_study(self) -> bool:
        """Whether run-study.sh is running."""
        return self.nodes[0].succeeds(f"pgrep -u {USER} -f bench.launcher.study")

    def copy_results(self, target: Path) -> None:
        """Copies the logs and studies of node0 out of the stand-in."""
        for name in ("logs", "studies"):
            source = Path(f"/proc/{self.nodes[0].pid}/root{REPOSITORY}/{name}")
            if source.is_dir():
                shutil.copytree(source, target / name, symlinks=True)


@contextmanager
def started(count: int, programs: Path, link_mbit: int | None = None) -> Iterator[Experiment]:
    """An experiment before its startup command. A build there yields the programs of this directory."""
    programs = programs.resolve()
    # The nodes use this Python and its packages, because they cannot download any.
    pythons = [Path(prefix) for prefix in (sys.base_prefix, sys.prefix) if not Path(prefix).is_relative_to("/usr")]
    addresses = {"laptop": "10.10.1.254"} | {f"node{index}": f"10.10.1.{index + 1}" for index in range(count)}
    hosts = "127.0.0.1 localhost\n" + "".join(f"{address} {name}\n" for name, address in addresses.items())
    with ExitStack() as stack:
        laptop, *nodes = (stack.enter_context(closing(Machine(name, [*pythons, programs]))) for name in addresses)
        laptop.write("/etc/hosts", hosts)
        laptop.write("/root/.ssh/config", "StrictHostKeyChecking accept-new\n")
        laptop.run(f"ip link add lan up type bridge; ip address add {addresses['laptop']}/24 dev lan")
        public_key = laptop.run("ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519; cat ~/.ssh/id_ed25519.pub")
        files = {"/etc/hosts": hosts, f"{HOME}/.ssh/authorized_keys": public_key} | _geni_answers(laptop, nodes)
        clone = _archive()
        for node in nodes:
            for path, text in files.items():
                node.write(path, text)
            _connect(node, laptop, addresses[node.name], link_mbit)
            _install(node, clone, programs)
        yield Experiment(laptop, nodes)


def _geni_answers(laptop: Machine, nodes: list[Machine]) -> dict[str, str]:
    elements = "".join(f'<node client_id="{node.name}"/>' for node in nodes)
    return {
        "/etc/geni/-a": json.dumps({"manifest": f"<rspec>{elements}</rspec>"}),
        "/etc/geni/user_urn": f"urn:publicid:IDN+emulab.net+user+{USER}\n",
        "/etc/geni/key": laptop.run("ssh-keygen -q -t rsa -b 2048 -m PEM -N '' -f /run/key; cat /run/key"),
    }


def _archive() -> bytes:
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as archive:
        for name in CLONED:
            archive.add(CHECKOUT / name, name, filter=lambda member: None if "__pycache__" in member.name else member)
    return content.getvalue()


def _connect(node: Machine, switch: Machine, address: str, link_mbit: int | None) -> None:
    cable = f"ip link add {node.name} up master lan type veth peer name eth1 netns {node.pid}"
    # Only the switch's network is entered, because its own processes cannot see the node's.
    subprocess.run(["nsenter", "--target", str(switch.pid), "--net", *cable.split()], env=ENVIRONMENT, check=True)
    node.run(f"ip address add {address}/24 dev eth1; ip link set eth1 up")
    if link_mbit:
        for machine, device in ((node, "eth1"), (switch, node.name)):
            machine.run(f"tc qdisc add dev {device} root tbf rate {link_mbit}mbit burst 128kb latency 100ms")


def _install(node: Machine, clone: bytes, programs: Path) -> None:
    node.write("/etc/sudoers.d/cloudlab", f"{USER},geniuser ALL=(ALL) NOPASSWD: ALL\n")
    node.write("/run/sshd_config", SSHD_CONFIG)
    script = f"""
        # This machine's own users may have the same names.
        sed -i -E '/^({USER}|geniuser):/d' /etc/passwd /etc/shadow /etc/group /etc/gshadow
        useradd --no-log-init geniuser
        useradd --no-log-init --home-dir {HOME} --shell /usr/bin/tcsh --password '*' {USER}
        chown -R {USER}: {HOME}
        mkdir {REPOSITORY}
        tar -C {REPOSITORY} -xf -
        chown -R geniuser: {REPOSITORY}
        ln -s {shlex.quote(sys.prefix)} {REPOSITORY}/.venv
        ln -s {shlex.quote(str(programs))} /run/programs
        ln -sf {shlex.quote(os.path.realpath(sys.executable))} /usr/local/bin/python3
        rm -f /usr/local/bin/cargo /usr/bin/cargo
        install {REPOSITORY}/tests/cloudlab/programs/{{geni-get,apt-get,dpkg-query,curl}} /usr/local/bin/
        ssh-keygen -q -t ed25519 -N '' -f /run/host_key
        /usr/sbin/sshd -f /run/sshd_config -E /run/sshd.log
    """
    node.run(script, clone)
    until(lambda: node.succeeds("test -s /run/sshd.pid"), f"the sshd of {node.name}")
