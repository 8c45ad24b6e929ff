"""A machine of its own for tests that need one: namespaces for mounts, network, processes and control groups.

Container runtimes change bridges, firewalls, mounts and control groups. Here they change only what ends with the test.
Such a test needs the mark cgroup_v1.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from types import TracebackType

from support import RUN_SECS_MAX, children

GROUPS = Path("/sys/fs/cgroup")
# As many processes of the machine are at work at a time.
PROCESSES = 6
# The first process: adopts and reaps processes whose parents have ended.
INIT = "import signal; signal.signal(signal.SIGCHLD, signal.SIG_IGN)\nwhile True: signal.pause()"
# The machine's own proc, sys and run, and its control groups as if they were all that there are.
MOUNTS = f"""set -eu
mount --make-rshared /
mount -t sysfs sysfs /sys
mount -t tmpfs -o mode=755 tmpfs /run && mkdir /run/lock
# Logs and state that the container programs write there end with the machine.
for name in lib log; do
    mkdir -p /run/var/$name/upper /run/var/$name/work
    mount -t overlay -o lowerdir=/var/$name,upperdir=/run/var/$name/upper,workdir=/run/var/$name/work overlay /var/$name
done
mount -t tmpfs -o mode=755 tmpfs {GROUPS}
for name in "$@"; do
    mkdir {GROUPS}/$name
    case $name in systemd) options=none,name=systemd ;; *) options=$name ;; esac
    mount -t cgroup -o "$options" cgroup {GROUPS}/$name
done
# No network leads to the name servers outside: asking them would take seconds.
touch /run/resolv.conf && mount --bind /run/resolv.conf /etc/resolv.conf
ip link set lo up"""


class OwnMachine:
    """Its commands see the same files, but another network, other processes and other control groups."""

    def __init__(self, name: str) -> None:
        hierarchies = [path.name for path in GROUPS.iterdir() if (path / "cgroup.procs").exists()]
        self._hierarchies = [name for name in hierarchies if name != "unified"]
        self._groups = [GROUPS / each / f"{name}-{os.getpid()}" for each in self._hierarchies]
        for group in self._groups:
            group.mkdir()
            if group.parent.name == "cpuset":
                for setting in ("cpuset.cpus", "cpuset.mems"):
                    (group / setting).write_text((group.parent / setting).read_text())
                (group / "cgroup.clone_children").write_text("1")
            if group.parent.name == "cpu":
                # Else all its processes together would get as much as one process outside.
                (group / "cpu.shares").write_text(str(1024 * PROCESSES))
        spaces = ["--mount", "--net", "--pid", "--uts", "--ipc", "--cgroup", "--propagation", "private"]
        unshare = ["unshare", *spaces, "--fork", "--kill-child=KILL", "--mount-proc", "python3", "-c", INIT]
        # It ends with this process, however that ends.
        self._unshare = subprocess.Popen([*self._in_groups(), "setpriv", "--pdeathsig", "KILL", *unshare])
        until(lambda: bool(children(self._unshare.pid)), "its first process")
        self._init = children(self._unshare.pid)[0]
        until(lambda: b"python3" in Path(f"/proc/{self._init}/cmdline").read_bytes(), "its namespaces")
        self.run("sh", "-c", MOUNTS, "sh", *self._hierarchies)

    def __enter__(self) -> OwnMachine:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, at: TracebackType | None) -> None:
        """Ends all its processes, and with them its mounts and its network."""
        self._unshare.send_signal(signal.SIGKILL)
        self._unshare.wait()
        for group in self._groups:
            until(lambda group=group: is_removed(group), f"the end of {group}")

    def _in_groups(self) -> list[str]:
        groups = " ".join(str(group) for group in self._groups)
        return ["sh", "-c", f'for group in {groups}; do echo 0 > $group/cgroup.procs; done; exec "$@"', "sh"]

    def command(self, *words: object) -> list[str]:
        """A command line that runs another one there."""
        enter = ["nsenter", "--target", str(self._init), "--mount", "--net", "--pid", "--uts", "--ipc", "--cgroup"]
        return [*self._in_groups(), *enter, *map(str, words)]

    def start(self, log: Path, *words: object, **variables: str) -> subprocess.Popen[bytes]:
        """A process that runs until the machine ends."""
        with log.open("ab") as output:
            return subprocess.Popen(
                self.command(*words), stdout=output, stderr=output, env=os.environ | variables, stdin=subprocess.DEVNULL
            )

    def run(self, *words: object, **variables: str) -> str:
        """What a command prints there; fails if the command does."""
        done = self._done(*words, **variables)
        assert done.returncode == 0, f"{words}: exit code {done.returncode}: {done.stdout}"
        return done.stdout

    def redis(self, host: str, command: str) -> str:
        """The reply of one line to a command of Redis' protocol."""
        ask = f'exec 3<>/dev/tcp/{host}/6379 && printf "%s\\r\\n" "$0" >&3 && head --lines 1 <&3'
        return self.run("bash", "-c", ask, command).strip()

    def primary(self, host: str, port: int = 6379) -> str:
        """The address that a member names in Sentinel mode; empty if it names none."""
        done = self._done("redis-cli", "-h", host, "-p", port, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "batchkv")
        return ":".join(done.stdout.split()) if done.returncode == 0 else ""

    def succeeds(self, *words: object, **variables: str) -> bool:
        """Whether a command ends with exit code 0 there."""
        return self._done(*words, **variables).returncode == 0

    def _done(self, *words: object, **variables: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            self.command(*words),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=RUN_SECS_MAX,
            env=os.environ | variables,
            check=False,
        )


def until(condition: Callable[[], bool], what: str) -> None:
    """Waits for what the machine does by itself."""
    end = time.monotonic() + RUN_SECS_MAX
    while not condition():
        assert time.monotonic() < end, f"waited in vain for {what}"
        time.sleep(0.05)


def is_removed(group: Path) -> bool:
    """Removes a control group and those in it, as far as their processes have ended."""
    for directory, _, _ in os.walk(group, topdown=False):
        try:
            os.rmdir(directory)
        except OSError:
            return False
    return True


def missing(programs: dict[str, str], path: str) -> str | None:
    """The first missing one of these programs, with the way to install it."""
    absent = next((name for name in programs if not shutil.which(name, path=path)), None)
    return absent and f"{absent} is missing: {programs[absent]}"
