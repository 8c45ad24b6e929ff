"""Asks batchkv's programs for their version, whether they take flags, and which settings follow."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Sequence
from pathlib import Path

from bench.launcher.common.errors import LaunchError, UsageError
from bench.launcher.common.flag_words import Settings
from bench.launcher.common.passwords import passwords_to_environment

# With this variable a failing program prints a line that begins with the mark: see common/cli/src/failure.rs.
FAILURE_VARIABLE = "BATCHKV_PRINT_FAILURE"
FAILURE_MARK = "batchkv-failure "
# With --check, a script that stands in for the client starts no run either.
PRINT_SETTINGS = ("--print-settings", "--check")


class PartMissing(UsageError):
    """The flags need a part of the server that it was built without."""


class UnknownFlag(UsageError):
    def __init__(self, message: str, flag: str) -> None:
        super().__init__(message)
        self.flag = flag


def version_line(program: Path) -> str:
    """A program's answer to --version. Raises a LaunchError if the program does not run."""
    done = _run(program, "--version")
    if done.returncode != 0:
        cause = done.stderr.strip() or f"exit code {done.returncode}"
        raise LaunchError(f"{program} does not run: {cause}")
    return done.stdout.strip()


def check_flags(program: Path, flags: Sequence[str]) -> None:
    """Raises a UsageError with the program's own message if it does not accept these flags."""
    done = _run(program, *flags, "--check")
    # Exit code 1 says that the flags are valid and a file is not. The file may be on another node.
    if done.returncode in (0, 1):
        return
    # Some messages already begin with the program's name.
    message = f"{program.name}: {done.stderr.strip().removeprefix(f'{program.name}: ')}"
    failure = failure_of(done.stdout) or {"kind": "usage"}
    if failure["kind"] == "part-missing":
        raise PartMissing(message)
    if failure["kind"] == "unknown-flag":
        raise UnknownFlag(message, failure["flag"])
    raise UsageError(message)


def takes(program: Path, flags: Sequence[str]) -> bool:
    """Whether a program accepts these flags, or would with all its parts."""
    try:
        check_flags(program, flags)
    except UsageError as error:
        return isinstance(error, PartMissing)
    return True


def client_settings(client: Path, flags: Sequence[str]) -> Settings | None:
    """The settings of a run with these valid flags. None if the client fails before it prints them."""
    return settings_of(_run(client, *flags, *PRINT_SETTINGS).stdout)


def settings_of(output: str) -> Settings | None:
    try:
        return json.loads(output)["flags"]
    except (ValueError, KeyError):
        return None


def failure_of(line: str) -> dict[str, str] | None:
    """The data of a program's line about its failure; None for any other line."""
    if not line.startswith(FAILURE_MARK):
        return None
    try:
        return json.loads(line.removeprefix(FAILURE_MARK))
    except ValueError:  # a program that dies may cut its line off
        return None


def _run(program: Path, *words: str) -> subprocess.CompletedProcess[str]:
    public_words, variables = passwords_to_environment(words)
    environment = os.environ | variables | {FAILURE_VARIABLE: "1"}
    try:
        return subprocess.run([program, *public_words], capture_output=True, text=True, check=False, env=environment)
    except OSError as error:
        raise LaunchError(f"{program} does not run: {error}") from None
