"""A root shell for changes to a node's network. It undoes them when this program ends, in whatever way."""

from __future__ import annotations

import shlex
import subprocess
import threading
from collections.abc import Iterable
from contextlib import suppress

from bench.launcher.common.errors import LaunchError, reason
from bench.launcher.machines import scripts

UNDO_SECS = 30


class RootShell:
    """A bash on a node that executes commands as root. It undoes them when its input ends. If this process dies, the
    kernel ends that input.
    """

    def __init__(self, argv: tuple[str, ...], where: str, undo: Iterable[tuple[str, ...]]) -> None:
        """`argv` starts the bash; `where` is the node's name in error messages."""
        self._where = where
        # Events of several threads may use the same node at once.
        self._lock = threading.Lock()
        try:
            self._process = subprocess.Popen(
                argv,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
                start_new_session=True,  # the terminal's Ctrl-C is for the launcher alone
            )
        except OSError as error:
            raise LaunchError(f"{where}: {reason(error)}") from None
        self._send(scripts.keep(undo))

    @property
    def pid(self) -> int:
        return self._process.pid

    def do(self, *command: str) -> str:
        """Executes a command and returns its output as one line; raises a LaunchError with that output if it fails."""
        with self._lock:
            code, said = self._ask(shlex.join(command))
        if code != "0":
            raise LaunchError(f"{self._where}: `{shlex.join(command)}` failed: {said}")
        return said

    def at_end(self, *command: str) -> None:
        """Adds a command that undoes a change. The last one added is executed first."""
        with self._lock:
            self._send(f"{scripts.AT_END}{shlex.join(command)}\n")

    def try_to(self, *command: str) -> None:
        """Executes a command and ignores its failure: there may be nothing to do."""
        with self._lock:
            self._ask(shlex.join(command))

    def close(self) -> None:
        """Undoes all changes, and waits until that is done."""
        try:
            self._process.communicate(timeout=UNDO_SECS)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.communicate()

    def _ask(self, line: str) -> tuple[str, str]:
        self._send(f"{line}\n")
        for raw in self._process.stdout or ():
            words = raw.decode(errors="replace").rstrip("\n").split(" ", maxsplit=2)
            if words[0] == scripts.ANSWER:
                return words[1], words[2]
        raise LaunchError(f"{self._where}: the shell that changes its network has ended")

    def _send(self, text: str) -> None:
        assert self._process.stdin is not None  # Popen was asked for a pipe
        # A shell that has ended cannot read this: the caller that waits for its answer gets the error.
        with suppress(OSError):
            self._process.stdin.write(text.encode())
            self._process.stdin.flush()
