"""A machine of the stand-in. Its users, files, processes and network end with it, and no route leads out of it."""

from __future__ import annotations

import subprocess
from collections.abc import Iterable
from pathlib import Path

from support import RUN_SECS_MAX, children

NAMESPACES = ("--mount", "--net", "--pid", "--uts", "--ipc")
# Nothing of this process' environment gets in, such as the address of its ssh agent.
ENVIRONMENT = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root", "TERM": "dumb"}


class Machine:
    def __init__(self, name: str, visible: Iterable[Path]) -> None:
        """Boots the machine. The `visible` directories are readable there, even those in a home or in /tmp."""
        self.name = name
        boot = Path(__file__).with_name("boot.sh")
        command = ["unshare", *NAMESPACES, "--propagation", "private", "--fork", "--kill-child", boot, name, *visible]
        self._unshare = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=ENVIRONMENT, start_new_session=True, umask=0o022
        )
        assert self._unshare.stdout.readline() == b"up\n", f"{name} did not boot"
        (self.pid,) = children(self._unshare.pid)

    def close(self) -> None:
        """Ends all its processes."""
        self._unshare.stdin.close()
        self._unshare.wait(RUN_SECS_MAX)
        self._unshare.stdout.close()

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

    def write(self, path: str, text: str) -> None:
        self.run(f"install -D -m 644 /dev/stdin {path}", text.encode())
