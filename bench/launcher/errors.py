"""The errors that end a run."""

from __future__ import annotations


class LaunchError(Exception):
    """A failed run; the text is the complete message for the user."""

    exit_code = 1


class UsageError(LaunchError):
    """An impossible command line: the text names the flag, its value and the allowed values."""

    exit_code = 2


def reason(error: OSError) -> str:
    """The system's error message, with the file that it concerns."""
    words = error.strerror or str(error)
    return f"{error.filename}: {words}" if error.filename else words
