"""A control group and a disk for one server, with their peak use. Needs root."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import tempfile
import threading
from contextlib import ExitStack, suppress
from pathlib import Path

MIB = 1 << 20
GROUPS = Path("/sys/fs/cgroup/memory")
SAMPLE_SECS = 0.02


def why_not() -> str | None:
    if os.geteuid() != 0 or not Path("/dev/loop-control").exists() or not shutil.which("mkfs.ext4"):
        return "a disk of its own needs root, loop devices and e2fsprogs"
    return None


class Confinement(ExitStack):
    """The disk is ext4 in a file, because the pages of a tmpfs would count as the server's memory."""

    def __init__(self, directory: Path, memory_mib: int, disk_mib: int) -> None:
        super().__init__()
        self.peak_disk_mib = 0
        with ExitStack() as setup:
            self.group = _control_group(setup, memory_mib)
            self.disk = _disk(setup, directory, disk_mib)
            self.data = self.disk / "data"
            over = threading.Event()
            sampler = threading.Thread(target=self._sample, args=(over,))
            sampler.start()
            setup.callback(sampler.join)
            setup.callback(over.set)
            self.push(setup.pop_all())

    def wrapper(self) -> list[str]:
        """The words that start a command inside the control group."""
        return ["sh", "-c", 'echo 0 > "$0/cgroup.procs" && exec "$@"', str(self.group)] if self.group else []

    def fill_disk(self) -> Path:
        """Returns the file that takes all free space."""
        filler = self.disk / "filler"
        with filler.open("wb") as file, suppress(OSError):
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(self.disk).total)
        return filler

    def _sample(self, over: threading.Event) -> None:
        while not over.wait(SAMPLE_SECS):
            with suppress(FileNotFoundError):
                used_mib = sum(file.stat().st_blocks for file in self.data.rglob("*")) * 512 // MIB
                self.peak_disk_mib = max(self.peak_disk_mib, used_mib)


def own_control_group() -> Path | None:
    """This process's memory group, if it is writable and of version 1. In version 2 its children could have no limit."""
    own = re.search(r":memory:/(.*)", Path("/proc/self/cgroup").read_text())
    return GROUPS / own[1] if own and os.access(GROUPS / own[1], os.W_OK) else None


def _control_group(stack: ExitStack, memory_mib: int) -> Path | None:
    parent = own_control_group()
    if not parent:
        return None
    group = Path(tempfile.mkdtemp(prefix="batchkv-", dir=parent))
    stack.callback(group.rmdir)
    (group / "memory.limit_in_bytes").write_text(f"{memory_mib}M")
    (group / "memory.swappiness").write_text("0")
    return group


def _disk(stack: ExitStack, directory: Path, size_mib: int) -> Path:
    """It is mounted in a namespace that ends with this process."""
    directory.mkdir()
    script = """
        mkfs.ext4 -q -m 0 -T largefile -J size=16 "$0.img" "$1" >/dev/null && mount -o loop "$0.img" "$0" && rm "$0.img" &&
        echo mounted && exec cat
    """
    command = ["unshare", "--mount", "sh", "-c", script, str(directory), f"{size_mib}M"]
    holder = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
    assert holder.stdout.readline() == "mounted\n"
    return Path(f"/proc/{holder.pid}/root{directory}")
