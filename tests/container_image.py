"""The project's container image without a registry: its Dockerfile, over this machine's own libraries and programs."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

from own_machine import OwnMachine
from support import CHECKOUT, PROGRAMS

IMAGE = "docker.io/library/batchkv:latest"
PAUSE = "localhost/pause:1"
# Where ./test.sh installs what Debian does not have, or too old: the DNS of podman 4 stops for minutes when containers restart.
INSTALLED = CHECKOUT / ".cache" / "containers"
PATH = f"{INSTALLED}/bin:{os.environ['PATH']}:/usr/sbin:/sbin"
INSTALL = "./test.sh --install-system-packages"
PODMAN = dict.fromkeys(("podman", "docker-compose", "iptables", "strip"), INSTALL)
# This machine's root may lack the right to raise limits.
CONFIGURATION = f"""[containers]
default_ulimits = []
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "runc"
helper_binaries_dir = ["{INSTALLED}/lib/podman", "{INSTALLED}/bin"]
conmon_path = ["{INSTALLED}/bin/conmon"]
[engine.runtimes]
runc = ["{INSTALLED}/bin/runc"]
[network]
firewall_driver = "iptables"
network_config_dir = "/run/podman-networks"
"""


def podman_variables(directory: Path) -> dict[str, str]:
    """The environment of a podman that keeps all its state in the directory."""
    (directory / "containers.conf").write_text(CONFIGURATION)
    storage = f'[storage]\ndriver = "overlay"\ngraphroot = "{directory}/images"\nrunroot = "/run/podman"\n'
    (directory / "storage.conf").write_text(storage)
    (directory / "tmp").mkdir()
    policy = directory / ".config" / "containers" / "policy.json"
    policy.parent.mkdir(parents=True)
    policy.write_text('{"default": [{"type": "insecureAcceptAnything"}]}')
    return {
        "HOME": str(directory),
        "PATH": PATH,
        "PODMAN_IGNORE_CGROUPSV1_WARNING": "1",
        "CONTAINERS_CONF": str(directory / "containers.conf"),
        "CONTAINERS_STORAGE_CONF": str(directory / "storage.conf"),
        "TMPDIR": str(directory / "tmp"),
    }


def build(machine: OwnMachine, directory: Path, variables: dict[str, str]) -> None:
    """Builds the Dockerfile from programs that are already built."""
    context = directory / "context"
    root = context / "files" / "root"
    (root / "usr/local/bin").mkdir(parents=True)
    (context / "files" / "data").mkdir()
    for name in ("batchkv-server", "batchkv-client", "batchkv-admin"):
        subprocess.run(["strip", "-o", root / "usr/local/bin" / name, PROGRAMS / name], check=True)
    copy_libraries(PROGRAMS / "batchkv-server", root)
    copy_libraries(shutil.which("sleep"), context / "pause")
    shutil.copy(shutil.which("sleep"), context / "pause")
    (context / "Files").write_text("FROM scratch\nCOPY files /files\n")
    (context / "Pause").write_text('FROM scratch\nCOPY pause /\nENTRYPOINT ["/sleep", "infinity"]\n')
    for tag, file in (("localhost/files", "Files"), (PAUSE, "Pause")):
        machine.run("podman", "build", "--quiet", "--tag", tag, "--file", context / file, context, **variables)
    # Only this format has health checks.
    build = ["podman", "build", "--quiet", "--format", "docker", "--tag", IMAGE, "--build-arg", "FILES=localhost/files"]
    machine.run(*build, "--file", CHECKOUT / "Dockerfile", context, **variables)


def copy_libraries(program: str | os.PathLike[str], root: Path) -> None:
    """Copies the libraries of a program into the file system of an image."""
    root.mkdir(exist_ok=True)
    subprocess.run(["cp", "--parents", *libraries(program), root], check=True)


def libraries(program: str | os.PathLike[str]) -> set[Path]:
    """The shared libraries that a program loads."""
    listed = subprocess.run(["ldd", program], capture_output=True, text=True, check=True).stdout
    return {Path(word) for word in listed.split() if word.startswith("/")}
