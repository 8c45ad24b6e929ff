"""The directory on each node that gets a run's copied programs, its results and a store's files."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager

from bench.launcher.common.errors import ScriptFailed, SshFailed, UsageError

# Not TMPDIR, which often names a directory that only this machine or this login has.
VARIABLE = "BATCHKV_TMPDIR"
DEFAULT = "/tmp"


def path() -> str:
    check()
    return os.path.normpath(os.environ.get(VARIABLE) or DEFAULT)


def check() -> None:
    """Raises a UsageError for a relative path, whose meaning would differ between the nodes."""
    directory = os.environ.get(VARIABLE)
    if directory and not os.path.isabs(directory):
        raise UsageError(f"{VARIABLE} is {directory!r}, but must be an absolute path, like /var/tmp")


def cure() -> str:
    return (
        f"{path()} must be writable, have free space and allow programs to run (no `noexec`). "
        f"To use another directory on all nodes, set the environment variable {VARIABLE}."
    )


@contextmanager
def advising(advice: str, exit_code: int | None = None) -> Iterator[None]:
    """Adds the advice to the error of a script that fails with this exit code, by default with any."""
    try:
        yield
    except ScriptFailed as error:
        if isinstance(error, SshFailed) or exit_code not in (None, error.code):
            raise
        raise ScriptFailed(f"{error}\n{advice}", error.code) from None
