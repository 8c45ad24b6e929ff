"""The interface of a section of bench/RESULTS.md: it measures once, and makes its table from the stored data."""

from __future__ import annotations

import os
import shlex
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Protocol, TextIO

from bench.launcher.common import installation
from bench.launcher.common.errors import LaunchError
from bench.results.page import Row

ROUNDS = 3
# The exit code of the study `check` after a bug.
FOUND_BUG = 1
# A section's measurements, in the types of JSON.
Data = Any


class Section(Protocol):
    @property
    def name(self) -> str:
        """That of its block in the page."""

    def commands(self) -> list[str]:
        """The lines that repeat the measurement by hand."""

    def measure(self, programs: Path, files: Path) -> Data:
        """Runs the programs of a directory, and keeps their files in another. Raises a LaunchError if any run fails."""

    def rows(self, data: Data) -> list[Row]:
        """The table."""


def as_root() -> list[str]:
    """The words before a command that needs root."""
    return [] if os.geteuid() == 0 else ["sudo"]


def run_study(words: Sequence[str], prefix: Sequence[str] = (), codes: Sequence[int] = (0,)) -> None:
    run_script([*prefix, str(installation.SOURCES / "run-study.sh"), *words], codes=codes)


def run_script(command: Sequence[str], output: TextIO | None = None, codes: Sequence[int] = (0,)) -> None:
    """Runs a script, with its output in this file or on the terminal. Raises a LaunchError unless it ends with one of the codes."""
    with subprocess.Popen(command, stdout=output) as script:
        try:
            code = script.wait()
        except BaseException as error:
            # The script must end its stores and remove their files. Ctrl-C has reached it already.
            if not isinstance(error, KeyboardInterrupt):
                script.terminate()
            script.wait()
            raise
    if code not in codes:
        raise LaunchError(f"{shlex.join(command)} ended with {code}: see {output.name if output else 'above'}")
