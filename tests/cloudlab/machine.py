"""A machine of the stand-in. Its users, files, processes and network end with it, and no route leads out of it."""

from __future__ import annotations

import subprocess
from collections.abc import Iterable
from pathlib import Path

from support import RUN_SECS_MAX, children

HERE = Path(__file__).resolve().parent
NAMESPACES = ("--mount", "--net", "--pid", "--uts", "--ipc")
# Nothing of this process' environment gets in, such as the address of its ssh agent.
ENVIRONMENT = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root", "TERM": "dumb"}


class Namespaces:
    """New namespaces, and their first process. That prints `up`, and then waits for the end of its input."""

    def __init__(self, kinds: Iterable[str], command: Iterable[str | Path], prefix: Iterable[str] = ()) -> None:
        words = [*prefix, "unshare", *kinds, "--propagation", "private", "--fork", "--kill-child", *command]
        self._unshare = subprocess.Popen(
            words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=ENVIRONMENT, start_new_session=True, umask=0o022
        )
        assert self._unshare.stdout.readline() == b"up\n", f"{words} failed"
        (self.pid,) = children(self._unshare.pid)

    def close(self) -> None:
        """Kills all their processes."""
        self._unshare.stdin.close()
        self._unshare.wait(RUN_SECS_MAX)
        self._unshare.stdout.close()


class Machine:
    def __init__(self, name: str, host_name: str, shared: Path, visible: Iterable[Path]) -> None:
        """Boots the machine. It has a copy of the `visible` directories, even of those in a home or in /tmp."""
        self.name = name
        self._host_name = host_name
        self._disk = Namespaces(("--mount", "--pid"), [HERE / "disk.sh", shared, *visible])
        self._kernel = self._boot()

    def _boot(self) -> Namespaces:
        on_disk = ("nsenter", "--target", str(self._disk.pid), "--mount")
        return Namespaces(NAMESPACES, ["bash", "-c", (HERE / "boot.sh").read_text(), "boot.sh", self._host_name], on_disk)

    @property
    def pid(self) -> int:
        return self._kernel.pid

    def reset(self) -> None:
        """Kills all processes, and boots with the same files and a new network."""
        self._kernel.close()
        self._kernel = self._boot()

    def close(self) -> None:
        self._kernel.close()
        self._disk.close()

    def command(self, script: str) -> list[str]:
        """A command line that runs a bash script there as root."""
        variables = [f"{name}={value}" for name, value in ENVIRONMENT.items()]
        return ["nsenter", "--target", str(self.pid), *NAMESPACES, "env", "-i", *variables, "bash", "-ec", script]

    def attempt(self, script: str, given: bytes = b"") -> tuple[int, str]:
        """The exit code and the output of a script, with `given` as its input."""
        done = subprocess.run(
            self.command(script), input=given, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=RUN_SECS_MAX, check=False
        )
        return done.returncode, done.stdout.decode(errors="replace")

    def run(self, script: str, given: bytes = b"") -> str:
        """The output of a script that must succeed."""
        code, output = self.attempt(script, given)
        assert code == 0, f"{self.name}: {script}: exit code {code}: {output}"
        return output

    def succeeds(self, script: str) -> bool:
        return self.attempt(script)[0] == 0

    def write(self, path: str, content: str | bytes, mode: str = "644") -> None:
        self.run(f"install -D -m {mode} /dev/stdin {path}", content.encode() if isinstance(content, str) else content)
