"""A bash on a node, on this machine or over ssh. The launcher does everything on nodes through one."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from bench.launcher.common.errors import (
    SSH_FAILURE,
    LaunchError,
    PortInUse,
    ScriptFailed,
    SshFailed,
    UsageError,
    reason,
)
from bench.launcher.common.signals import postponed
from bench.launcher.machines import causes, scripts
from bench.launcher.machines.nodes import Host, Node

CONNECT_SECS = 10
SCRIPT_SECS = 30
COPY_SECS = 300
# By default sshd drops connections while 10 logins are unfinished (MaxStartups), and all nodes may share a jump host.
LOGINS_MAX = 8
SSH_FAILED = SshFailed.CODE
# The environment variable with the sockets of `ssh_masters`, while these are open.
CONTROL_PATH = "BATCHKV_SSH_CONTROL_PATH"

BEGIN = f"\n{scripts.BEGIN}\n".encode()
NOT_BEGUN = (
    "the remote shell ran no command: check its login scripts (~/.bashrc) for a line that exits "
    "or reads input, and limit that line to interactive shells (`[[ $- == *i* ]]`)"
)
HELD_OPEN = ", although the command started: does a login script start a program that keeps the output open?"
# Parts of ssh's error output.
NEW_HOST_KEY = "Warning: Permanently added"
CHANGED_HOST_KEY = "IDENTIFICATION HAS CHANGED"

T = TypeVar("T")


@dataclass(frozen=True)
class Shell:
    """Runs bash scripts on one node."""

    node: Node
    argv: tuple[str, ...]

    def run(self, script: str, payload: bytes = b"", timeout_secs: int = SCRIPT_SECS) -> bytes:
        """Runs a script with `payload` as its input and returns its output; raises LaunchError."""
        try:
            done = subprocess.run(
                self.argv,
                input=script.encode() + payload,
                capture_output=True,
                timeout=timeout_secs,
                check=False,
            )
        except OSError as error:
            raise LaunchError(f"{self.node.label}: {self.argv[0]}: {reason(error)}") from None
        except subprocess.TimeoutExpired as late:
            raise self.timeout_error(timeout_secs, has_begun=BEGIN in (late.stdout or b"")) from None
        _, begun, output = done.stdout.partition(BEGIN)
        if done.returncode != 0 or not begun:
            raise self.exit_error(done.returncode, done.stderr, has_begun=bool(begun))
        return output

    def timeout_error(self, timeout_secs: int, has_begun: bool) -> LaunchError:
        """The error for a script that did not end in time."""
        cause = f"no answer within {timeout_secs} s"
        if self.node.host and not has_begun:
            return self._ssh_error(self.node.host, cause)
        return LaunchError(f"{self.node.label}: {cause}{HELD_OPEN if has_begun else ''}")

    def exit_error(self, code: int, error_output: bytes, has_begun: bool) -> LaunchError:
        """The error for a script that failed or never began."""
        lines = error_output.decode(errors="replace").strip().splitlines()
        complaint = "\n".join(line for line in lines if not line.startswith(NEW_HOST_KEY))
        if code == SSH_FAILED and self.node.host:
            return self._ssh_error(self.node.host, complaint or "the connection was lost")
        if not has_begun:
            return LaunchError(f"{self.node.label}: {NOT_BEGUN}; its output: {complaint or 'nothing'}")
        return ScriptFailed(f"{self.node.label}: {complaint or f'a command ended with exit code {code}'}", code)

    def _ssh_error(self, host: Host, complaint: str) -> SshFailed:
        # The cure says in one line what ssh's warning about a changed key says in a dozen.
        cause = complaint.splitlines()[-1] if CHANGED_HOST_KEY in complaint else complaint
        return SshFailed(f"{self.node.label}: {SSH_FAILURE}: {cause}\n{_ssh_cure(host, complaint)}")


def _ssh_cure(host: Host, complaint: str) -> str:
    """What to do about this error output of ssh."""
    command = f"`ssh {host.login}`" if host.ssh_port is None else f"`ssh -p {host.ssh_port} {host.login}`"
    if CHANGED_HOST_KEY in complaint:
        known = host.name if host.ssh_port in (None, 22) else f"'[{host.name}]:{host.ssh_port}'"
        return f"The node's host key has changed. If the node was installed anew, remove the old key: `ssh-keygen -R {known}`."
    if "Host key verification failed" in complaint:
        return f"The host key of the node or its jump host is not known: check and accept it with {command}."
    if "Permission denied" in complaint and os.geteuid() == 0 and "SUDO_UID" in os.environ:
        return f"{command} must work without a password, but sudo hides your keys. Run the command without sudo."
    if "Permission denied" in complaint:
        return (
            f"{command} must work without a password. On CloudLab the usual cause is a login without agent forwarding: "
            "log in again with `ssh -A`."
        )
    if "kex_exchange_identification" in complaint:
        return f"{command} must work: check that the node and any jump host are up, and `MaxStartups` of their sshd."
    return f"{command} must work: check the node's name and ssh port, and that it is up."


def shell_for(node: Node, ssh_options: tuple[str, ...]) -> Shell:
    """A shell on the node: bash on this machine, bash over ssh on others."""
    if node.host is None:
        return Shell(node, ("bash", "-s"))
    return Shell(node, ("ssh", *_ssh_flags(node.host, ssh_options), node.host.login, "bash -s"))


def shared_connection_options() -> list[str]:
    """The options by which ssh uses the connections of `ssh_masters`. Without a master it connects by itself."""
    return [f"ControlPath={os.environ[CONTROL_PATH]}", "ControlMaster=no"] if CONTROL_PATH in os.environ else []


def _ssh_flags(host: Host, ssh_options: tuple[str, ...]) -> list[str]:
    # ssh uses the first value of an option, so the user's options come first.
    options = [
        *ssh_options,
        *shared_connection_options(),
        "BatchMode=yes",
        "StrictHostKeyChecking=accept-new",
        f"ConnectTimeout={CONNECT_SECS}",
        "ServerAliveInterval=5",
        "ServerAliveCountMax=3",
    ]
    flags = [word for option in options for word in ("-o", option)]
    if host.ssh_port is not None:
        flags += ["-p", str(host.ssh_port)]
    return flags


def unpack(archive: bytes, target: Path) -> None:
    """Unpacks an archive of tar; raises LaunchError."""
    command = ["tar", "-C", str(target), "-xf", "-"]
    done = subprocess.run(command, input=archive, capture_output=True, check=False)
    if done.returncode != 0:
        raise LaunchError(done.stderr.decode(errors="replace").strip())


def attempt_on_all(shells: list[Shell], action: Callable[[Shell], T], is_cleanup: bool = False) -> list[T | LaunchError]:
    """Executes the same action on all nodes, LOGINS_MAX at a time. Returns the result or the error of each node.

    A signal cancels the actions that have not begun, unless they are a cleanup.
    """

    def attempt(shell: Shell) -> T | LaunchError:
        try:
            return action(shell)
        except LaunchError as error:
            return error
        except OSError as error:
            return LaunchError(f"{shell.node.label}: {reason(error)}")

    pool = ThreadPoolExecutor(max_workers=LOGINS_MAX)
    try:
        with postponed():
            attempts = [pool.submit(attempt, shell) for shell in shells]
        return [each.result() for each in attempts]
    finally:
        pool.shutdown(cancel_futures=not is_cleanup)


def on_all(shells: list[Shell], action: Callable[[Shell], T], is_cleanup: bool = False) -> list[T]:
    """Like `attempt_on_all`, but raises one LaunchError that names every failed node, and each cause once."""
    outcomes = attempt_on_all(shells, action, is_cleanup)
    failures = [outcome for outcome in outcomes if isinstance(outcome, LaunchError)]
    if failures:
        message = "\n".join(causes.once_each(failures, [shell.node for shell in shells]))
        for kind in (UsageError, SshFailed, PortInUse):
            if any(isinstance(failure, kind) for failure in failures):
                raise kind(message)
        raise LaunchError(message)
    return outcomes  # type: ignore[return-value]
