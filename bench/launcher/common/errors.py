"""The errors that end a run."""

from __future__ import annotations

# In every message about a failure of ssh. A study looks for these words in the output of a launcher in another process.
SSH_FAILURE = "ssh failed"
# The exit code that shells return for SIGINT.
INTERRUPTED = 130


class LaunchError(Exception):
    """A failed run; the text is the complete message for the user."""

    exit_code = 1
    kind = "launcher"  # as in run.json


class UsageError(LaunchError):
    """An impossible command line: the text names the flag, its value and the allowed values."""

    exit_code = 2
    kind = "usage"


class OverwriteRefused(UsageError):
    """A run would overwrite values that no benchmark wrote, and the user has not agreed."""

    kind = "overwrite-refused"


class ScriptFailed(LaunchError):
    """A script on a node ended with an exit code other than 0."""

    def __init__(self, message: str, code: int) -> None:
        super().__init__(message)
        self.code = code


class SshFailed(ScriptFailed):
    """A node was not reached, which says nothing about the measured programs."""

    CODE = 255  # ssh's exit code for its own failures
    kind = "ssh"

    def __init__(self, message: str) -> None:
        super().__init__(message, self.CODE)


class PortInUse(LaunchError):
    """Another program has a server's port, which says nothing about the measured programs."""

    kind = "port-in-use"


def reason(error: OSError) -> str:
    """The system's error message, with the file that it concerns."""
    words = error.strerror or str(error)
    return f"{error.filename}: {words}" if error.filename else words


def as_launch_error(error: LaunchError | OSError) -> LaunchError:
    return error if isinstance(error, LaunchError) else LaunchError(reason(error))
