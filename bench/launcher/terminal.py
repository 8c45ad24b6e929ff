"""Output for people. A closed terminal or a full disk never ends a run."""

from __future__ import annotations

import os
import sys
from typing import TextIO

NAME = "run-cluster.sh"


def say(text: str) -> None:
    """Prints a line at once."""
    _print(text, sys.stdout)


def note(text: str) -> None:
    """Prints a line next to cargo's progress messages."""
    _print(text, sys.stderr)


def warn(text: str, name: str = NAME) -> None:
    """Prints an error message of the script with this name."""
    _print(f"{name}: {text}", sys.stderr)


def _print(text: str, stream: TextIO) -> None:
    try:
        print(text, file=stream, flush=True)
    except OSError:
        # Buffered output must not fail again when Python flushes it at its end.
        os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())
