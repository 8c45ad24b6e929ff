"""A user's terminal on a node."""

from __future__ import annotations

import os
import re
import select
import subprocess

from support import RUN_SECS_MAX


class Login:
    def __init__(self, command: list[str]) -> None:
        """`command` starts an ssh with a terminal."""
        self._ssh = subprocess.Popen(command, bufsize=0, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
        self._unread = ""
        # Each of bash and tcsh ignores the other's way to remove the prompt.
        self.run("unset edit; stty -echo; set prompt=''; unset PS1")

    def type(self, line: str) -> None:
        self._ssh.stdin.write(f"{line}\n".encode())

    def read_until(self, pattern: str) -> str:
        """The terminal's output up to the end of the pattern."""
        while not (found := re.search(pattern, self._unread)):
            is_readable = select.select([self._ssh.stdout], [], [], RUN_SECS_MAX)[0]
            more = os.read(self._ssh.stdout.fileno(), 1 << 16) if is_readable else b""
            assert more, f"the terminal did not show {pattern!r}, but: {self._unread}"
            self._unread += more.decode(errors="replace").replace("\r", "")
        shown, self._unread = self._unread[: found.end()], self._unread[found.end() :]
        return shown

    def run(self, line: str, code: int = 0) -> str:
        """Types a command, waits for its end, and returns its output."""
        self.type(f"{line}; echo exit-code=$?")
        output, _, ended = self.read_until(r"exit-code=\d+\n").rpartition("exit-code=")
        assert int(ended) == code, f"{line}: exit code {ended}{output}"
        return output

    def log_out(self) -> None:
        self._ssh.communicate(b"logout\n", timeout=RUN_SECS_MAX)

    def disconnect(self) -> None:
        """Drops the connection by ssh's escape sequence, as a closed window does."""
        self._ssh.communicate(b"\n~.", timeout=RUN_SECS_MAX)
