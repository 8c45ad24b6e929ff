"""Makes a machine look like a new node with Ubuntu: its accounts, no Rust, and stand-ins for all that needs the internet."""

from __future__ import annotations

import ensurepip
import os
import shlex
import sys
import sysconfig
from pathlib import Path

from cloudlab.emulab import GENI_GET, PROJECT, STARTUP_USER, SUDOERS, TMCC, USER
from cloudlab.machine import HERE, Machine

HOME = f"/users/{USER}"
# The stand-ins of programs/ keep their files here.
STATE = "/var/lib/stand-in"
# The nodes use this Python and its packages, because they cannot download any.
PYTHONS = [Path(prefix) for prefix in dict.fromkeys((sys.base_prefix, sys.prefix)) if not Path(prefix).is_relative_to("/usr")]
# No list of the packages of CloudLab's image is known, so a node lacks all that batchkv may need. Each has its telltale file.
ABSENT_PACKAGES = {
    "build-essential": "/usr/bin/cc",
    "python3-venv": os.path.dirname(ensurepip.__file__),
    "iptables": "/usr/sbin/iptables",
    "redis-server": "/usr/bin/redis-server",
}
# In place of PyPI: pip finds the tests' packages installed in each new virtual environment.
SITE_CUSTOMIZE = f"import sys\nif sys.prefix != sys.base_prefix: sys.path.append({sysconfig.get_path('purelib')!r})\n"


def install(node: Machine, programs: Path, shell: str) -> None:
    """A build on the node yields the files in `programs`. `shell` is the user's login shell."""
    for program in (HERE / "programs").iterdir():
        places = {"geni-get": GENI_GET, "tmcc": TMCC, "cargo": f"{STATE}/cargo"}
        node.write(places.get(program.name, f"/usr/local/bin/{program.name}"), program.read_bytes(), mode="755")
    # Through a link, Python would make virtual environments that cannot find its standard library.
    node.write("/usr/local/bin/python3", f'#!/bin/sh\nexec {shlex.quote(os.path.realpath(sys.executable))} "$@"\n', mode="755")
    node.write("/etc/sudoers", SUDOERS, mode="440")
    node.write(f"{sysconfig.get_path('stdlib')}/sitecustomize.py", SITE_CUSTOMIZE)
    node.run(f"""
        # This machine's own users may have the same names.
        sed -i -E '/^({USER}|{STARTUP_USER}|{PROJECT}):/d' /etc/passwd /etc/shadow /etc/group /etc/gshadow
        groupadd {PROJECT}
        useradd --no-log-init --gid {PROJECT} --groups root --create-home {STARTUP_USER}
        useradd --no-log-init --gid {PROJECT} --groups root --home-dir {HOME} --shell $(command -v {shell}) --password '*' {USER}
        install -d -o {USER} -g {PROJECT} {HOME} {HOME}/.ssh /mnt/nfs/{USER}
        ssh-keygen -q -t ed25519 -N '' -f {STATE}/host_key
        ln -s {shlex.quote(str(programs))} {STATE}/programs
        rm -f /usr/local/bin/{{cargo,cc}} /usr/bin/cargo
        mkdir {STATE}/absent
    """)
    for package, path in ABSENT_PACKAGES.items():
        node.run(f"tar -cPf {STATE}/absent/{package}.tar --ignore-failed-read --remove-files {shlex.quote(path)}")
