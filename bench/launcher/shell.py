"""A bash on a node, on this machine or over ssh. The launcher does everything on nodes through one."""

from __future__ import annotations

import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import TypeVar

from bench.launcher import scripts
from bench.launcher.errors import LaunchError, UsageError, reason
from bench.launcher.nodes import Host, Node
from bench.launcher.signals import postponed

CONNECT_SECS = 10
SCRIPT_SECS = 30
COPY_SECS = 300
SSH_FAILED = 255

BEGIN = f"\n{scripts.BEGIN}\n".encode()
NOT_BEGUN = (
    "the remote shell ran no command: check its login scripts (~/.bashrc) for a line that exits "
    "or reads input, and limit that line to interactive shells (`[[ $- == *i* ]]`)"
)
HELD_OPEN = ", although the command started: does a login script start a program that keeps the output open?"

T = TypeVar("T")


class ScriptFailed(LaunchError):
    """A script ended with an exit code other than 0; `code` is 255 if ssh itself failed."""

    def __init__(self, message: str, code: int) -> None:
        super().__init__(message)
        self.code = code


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
            cause = HELD_OPEN if BEGIN in (late.stdout or b"") else ""
            raise LaunchError(f"{self.node.label}: no answer within {timeout_secs} s{cause}") from None
        complaint = done.stderr.decode(errors="replace").strip()
        _, begun, output = done.stdout.partition(BEGIN)
        if not begun and done.returncode != SSH_FAILED:
            raise LaunchError(f"{self.node.label}: {NOT_BEGUN}; its output: {complaint or 'nothing'}")
        if done.returncode != 0:
            raise ScriptFailed(self._explain(done.returncode, complaint), done.returncode)
        return output

    def _explain(self, code: int, complaint: str) -> str:
        if code == SSH_FAILED and self.node.host:
            return f"{self.node.label}: ssh failed: {complaint or 'no reason given'}\n{_ssh_cure(self.node.host, complaint)}"
        return f"{self.node.label}: {complaint or f'a command ended with exit code {code}'}"


def _ssh_cure(host: Host, complaint: str) -> str:
    """What to do about this error output of ssh."""
    command = f"`ssh {host.login}`" if host.ssh_port is None else f"`ssh -p {host.ssh_port} {host.login}`"
    if "IDENTIFICATION HAS CHANGED" in complaint:
        known = host.name if host.ssh_port in (None, 22) else f"'[{host.name}]:{host.ssh_port}'"
        return f"The node's host key has changed. If the node was installed anew, remove the old key: `ssh-keygen -R {known}`."
    if "Host key verification failed" in complaint:
        return f"The node's host key is not known: check and accept it with {command}."
    if "Permission denied" in complaint:
        return (
            f"{command} must work without a password. On CloudLab the usual cause is a login without agent forwarding: "
            "log in again with `ssh -A`."
        )
    return f"{command} must work: check the node's name and ssh port, and that it is up."


def shell_for(node: Node, ssh_options: tuple[str, ...]) -> Shell:
    """A shell on the node: bash on this machine, bash over ssh on others."""
    if node.host is None:
        return Shell(node, ("bash", "-s"))
    return Shell(node, ("ssh", *_ssh_flags(node.host, ssh_options), node.host.login, "bash -s"))


def _ssh_flags(host: Host, ssh_options: tuple[str, ...]) -> list[str]:
    # ssh uses the first value of an option, so the user's options come first.
    options = [
        *ssh_options,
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


def attempt_on_all(shells: list[Shell], action: Callable[[Shell], T]) -> list[T | LaunchError]:
    """Executes the same action on all nodes at once. Returns the result or the error of each node."""

    def attempt(shell: Shell) -> T | LaunchError:
        try:
            return action(shell)
        except LaunchError as error:
            return error
        except OSError as error:
            return LaunchError(f"{shell.node.label}: {reason(error)}")

    with ThreadPoolExecutor(max_workers=max(1, len(shells))) as pool:
        with postponed():
            outcomes = pool.map(attempt, shells)
        return list(outcomes)


def on_all(shells: list[Shell], action: Callable[[Shell], T]) -> list[T]:
    """Like `attempt_on_all`, but raises one LaunchError that names every failed node."""
    outcomes = attempt_on_all(shells, action)
    failures = [outcome for outcome in outcomes if isinstance(outcome, LaunchError)]
    if failures:
        usage = any(isinstance(failure, UsageError) for failure in failures)
        message = "\n".join(dict.fromkeys(str(failure) for failure in failures))
        raise UsageError(message) if usage else LaunchError(message)
    return outcomes  # type: ignore[return-value]
