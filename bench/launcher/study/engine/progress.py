"""Shows a study's progress: on a terminal a bar with the time left, elsewhere plain lines."""

from __future__ import annotations

import shutil
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager

from bench.launcher.common.terminal import CLEAR, draw, say

BAR_LETTERS = 30


class Progress:
    """The progress of a study with about `total` runs, of which `done` have a result already."""

    def __init__(self, total: int, done: int) -> None:
        self._total = total
        self._done = self._done_before = done
        self._began = time.monotonic()

    @contextmanager
    def running(self, label: str, runs: int) -> Iterator[None]:
        """Shows the bar while the block executes this many runs."""
        if self._done == self._done_before:  # the build says nothing about the time of a run
            self._began = time.monotonic()
        self._total = max(self._total, self._done + runs)
        bar = ("#" * (BAR_LETTERS * self._done // self._total)).ljust(BAR_LETTERS, "-")
        draw(f"{bar} {self._done}/{self._total}  {label}{self._time_left()}"[: shutil.get_terminal_size().columns - 1])
        try:
            yield
        finally:
            draw(CLEAR)
        self._done += runs

    def add(self, runs: int) -> None:
        """Counts runs that were not planned."""
        self._total += runs

    def skip(self, runs: int) -> None:
        """Counts runs of an earlier session."""
        self._done += runs
        self._done_before += runs

    def say(self, result: str) -> None:
        """Prints the result of the last run."""
        line = f"[{self._done:>3}/{self._total}] {result}"
        say(line if sys.stdout.isatty() else line + self._time_left())

    def _time_left(self) -> str:
        """An estimate from the mean time of this session's runs, with pauses; unknown until the first run has ended."""
        measured, left = self._done - self._done_before, self._total - self._done
        return f"; {duration((time.monotonic() - self._began) / measured * left)} left" if measured and left else ""


def duration(secs: float) -> str:
    """A duration for people: `2 minutes`."""
    unit, size = next(((unit, size) for unit, size in (("hour", 3600), ("minute", 60)) if secs >= 1.5 * size), ("second", 1))
    count = round(secs / size, 1 if unit == "hour" else 0)
    return f"{count:g} {unit}{'s' * (count != 1)}"
