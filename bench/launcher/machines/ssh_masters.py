"""An ssh master connection to each node, which later ssh commands share.

Only a master authenticates. So a study goes on after a logout has removed the agent of `ssh -A`.
Each master runs a shell whose input this process holds, so it also ends if this process is killed.
"""

from __future__ import annotations

import os
import subprocess
import tempfile
import threading
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress

from bench.launcher.common.errors import LaunchError, SshFailed
from bench.launcher.common.signals import postponed
from bench.launcher.common.system_packages import install_command
from bench.launcher.common.terminal import note
from bench.launcher.machines import scripts
from bench.launcher.machines.nodes import Node
from bench.launcher.machines.shell import BEGIN, CONTROL_PATH, LOGINS_MAX, SCRIPT_SECS, Shell, on_all, shell_for

# A lost master may be irreplaceable, so it waits for a silent node four times as long as other connections do.
MASTER_OPTIONS = ("ControlMaster=yes", "ControlPersist=no", "ServerAliveCountMax=12")


@contextmanager
def opened(nodes: Iterable[Node], ssh_options: tuple[str, ...]) -> Iterator[None]:
    """Within the block, the shells of this process and of its children use the masters. Raises a LaunchError."""
    by_host: dict[str, Node] = {}
    for node in nodes:
        if node.host:
            by_host.setdefault(node.host.login_and_port, node)
    hosts = list(by_host.values())
    with ExitStack() as stack:
        try:
            if hosts:
                stack.enter_context(_masters(hosts, ssh_options))
        except SshFailed:
            # Nodes with a password or a second factor are reachable only by masters that the user has opened.
            on_all([shell_for(node, ssh_options) for node in hosts], lambda shell: shell.run(scripts.ask_programs([("true",)])))
            note("a node refuses new ssh logins, so this study uses your own connections: keep them open until it ends")
        yield


@contextmanager
def _masters(nodes: list[Node], ssh_options: tuple[str, ...]) -> Iterator[None]:
    with ExitStack() as stack:
        # Not in TMPDIR, which may be too long: the path of a socket has at most 107 bytes.
        sockets = stack.enter_context(tempfile.TemporaryDirectory(prefix="batchkv-ssh-", dir="/tmp"))
        os.environ[CONTROL_PATH] = f"{sockets}/%C"
        stack.callback(os.environ.pop, CONTROL_PATH)
        shells = [shell_for(node, (*ssh_options, *MASTER_OPTIONS)) for node in nodes]
        for first in range(0, len(shells), LOGINS_MAX):
            _log_in(shells[first : first + LOGINS_MAX], stack)
        yield


def _log_in(shells: list[Shell], stack: ExitStack) -> None:
    with postponed():
        masters = {shell: stack.enter_context(closing(_Master(shell))) for shell in shells}
    on_all(shells, lambda shell: masters[shell].await_login())


class _Master:
    def __init__(self, shell: Shell) -> None:
        self._shell = shell
        try:
            self._process = subprocess.Popen(
                shell.argv,
                bufsize=0,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                start_new_session=True,  # the clean-up after Ctrl-C still needs the connection
            )
        except FileNotFoundError:
            raise LaunchError(f"ssh is missing: {install_command('openssh-client')}") from None
        self._login_output = b""
        self._has_answered = threading.Event()
        threading.Thread(target=self._run_script, daemon=True).start()

    def _run_script(self) -> None:
        """Reads until ssh ends, because a full pipe would block all sessions of the master."""
        assert self._process.stdin and self._process.stdout  # Popen was asked for pipes
        with self._process.stdin as commands, self._process.stdout as output:
            with suppress(BrokenPipeError):  # ssh has ended, and its output says why
                commands.write(scripts.await_end_of_input().encode())
            for line in output:
                if not self._has_answered.is_set():
                    self._login_output += line
                if self._login_output.endswith(BEGIN):
                    self._has_answered.set()
        self._has_answered.set()

    def await_login(self) -> None:
        if not self._has_answered.wait(SCRIPT_SECS):
            raise self._shell.timeout_error(SCRIPT_SECS, has_begun=False)
        if not self._login_output.endswith(BEGIN):
            raise self._shell.exit_error(self._process.wait(), self._login_output, has_begun=False)

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
