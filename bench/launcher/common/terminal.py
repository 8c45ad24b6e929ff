"""Output for people. A closed terminal or a full disk never ends a run."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TextIO

from bench.launcher.common import installation

NAME = installation.RUN_NAME

# Back to the start of the line, which is deleted.
CLEAR = "\r\x1b[K"

# Begins the client's advice on a run that will take long.
HINT = "hint: "

_log: Path | None = None
_hint_stream: TextIO | None = None
# The line that stays below all others on a terminal. The lock guards it, and keeps other lines out of it.
_status = ""
_writing = threading.RLock()


def say(text: str) -> None:
    """Prints a line at once."""
    _print(text, sys.stdout)


def note(text: str) -> None:
    """Prints a line next to cargo's progress messages."""
    _print(text, sys.stderr)


def warn(text: str, name: str = NAME) -> None:
    """Prints an error message of the script with this name."""
    _print(f"{name}: {text}", sys.stderr)


def draw(text: str) -> None:
    """Prints a part of a line, and only on a terminal."""
    if sys.stdout.isatty():
        _write(text, sys.stdout)


def set_status(text: str) -> None:
    """Replaces the last line of a terminal. An empty text removes it."""
    global _status
    with _writing:
        if text != _status:
            draw(CLEAR + text)
        _status = text


@contextmanager
def copied_to(log: Path | None) -> Iterator[None]:
    """Also appends the lines that the block prints to a file; with None to no file."""
    global _log
    outer = _log
    _log = log
    try:
        yield
    finally:
        _log = outer


@contextmanager
def hints_copied_to(stream: TextIO) -> Iterator[None]:
    """Also writes the hints that the block prints to a stream, for a block whose output goes to a file."""
    global _hint_stream
    _hint_stream = stream
    try:
        yield
    finally:
        _hint_stream = None


def run_shown(command: list[str], stream: TextIO, **options: Any) -> int:  # noqa: ANN401 (those of Popen)
    """Runs a program whose output is for people, and returns its exit code.

    Programs fail when they write to a closed terminal. So a process that outlives its terminal relays their output to `stream`.
    So does one with a status line, which that output would run into.
    """
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN and not _status:
        return subprocess.run(command, check=False, **options).returncode
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, errors="replace", **options) as program:
        try:
            for line in program.stdout or ():
                _print(line.rstrip("\n"), stream)
        except BaseException:
            program.kill()
            raise
    return program.returncode


def _print(text: str, stream: TextIO) -> None:
    global _log
    with _writing:
        status = _status
        set_status("")
        _write(f"{text}\n", stream)
        set_status(status)
        if _hint_stream and text.startswith(HINT):
            _write(f"{CLEAR if _hint_stream.isatty() else ''}{text}\n", _hint_stream)
    if _log is None:
        return
    try:
        with _log.open("a", encoding="utf-8", errors="replace") as file:
            file.write(f"{text}\n")
    except OSError as error:
        _write(f"{_log} is incomplete: {error.strerror}\n", sys.stderr)
        _log = None


def _write(text: str, stream: TextIO) -> None:
    try:
        print(text, end="", file=stream, flush=True)
    except OSError:
        # Buffered output must not fail again when Python flushes it at its end.
        os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())
