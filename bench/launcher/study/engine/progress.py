"""Shows a study's progress: on a terminal a bar with the time left, elsewhere plain lines."""

from __future__ import annotations

import shutil
import sys
import time
from typing import Any

from bench.launcher.common.terminal import CLEAR, draw, say
from bench.launcher.study.analysis.metrics import METRICS
from bench.launcher.study.engine.outcome import COUNTED
from bench.launcher.study.grid_studies.axes import Point, text_of
from bench.launcher.study.grid_studies.plan import Run
from plots import caveats, deployment

BAR_LETTERS = 30


class Progress:
    """The progress of a study with `total` runs, of which `done` have a result already."""

    def __init__(self, total: int, done: int) -> None:
        self._total = total
        self._done = self._done_before = done
        self._began = time.monotonic()

    def begin(self, run: Run) -> None:
        """Shows that a run begins."""
        bar = ("#" * (BAR_LETTERS * self._done // self._total)).ljust(BAR_LETTERS, "-")
        line = f"{bar} {self._done}/{self._total}  {label(run.point, run.repetition)}{self._time_left()}"
        draw(line[: shutil.get_terminal_size().columns - 1])

    def done(self, row: dict[str, Any]) -> None:
        """Shows a run's result."""
        self._done += 1
        line = f"[{self._done:>3}/{self._total}] {result(row)}"
        self.clear()
        say(line if sys.stdout.isatty() else line + self._time_left())

    def clear(self) -> None:
        """Removes the bar."""
        draw(CLEAR)

    def _time_left(self) -> str:
        """An estimate from the mean time of this session's runs, with pauses; unknown until the first run has ended."""
        measured, left = self._done - self._done_before, self._total - self._done
        return f"; {duration((time.monotonic() - self._began) / measured * left)} left" if measured and left else ""


def duration(secs: float) -> str:
    """A duration for people: `2 minutes`."""
    unit, size = next(((unit, size) for unit, size in (("hour", 3600), ("minute", 60)) if secs >= 1.5 * size), ("second", 1))
    count = round(secs / size, 1 if unit == "hour" else 0)
    return f"{count:g} {unit}{'s' * (count != 1)}"


def describe(point: Point) -> str:
    """Describes a point: `batch-size 64, tasks 8`."""
    return ", ".join(f"{name} {text_of(value)}" for name, value in point.items())


def label(point: Point, repetition: int) -> str:
    """Describes a run: `batch-size 64, tasks 8, repetition 1`."""
    return f"{describe(point)}, repetition {repetition + 1}"


def result(row: dict[str, Any]) -> str:
    ops = METRICS["throughput"].of(row["summary"]) if row["verdict"] in COUNTED else None
    figure = "" if ops is None else f" {ops / 1e6:.3f} M ops/s"
    if ops and ops < 1000:
        figure = f" {ops:.0f} ops/s"
    if figure and (projected := METRICS["scaled_throughput"].of(row["summary"])):
        figure += f", projected {projected / 1e6:.1f} M"
    if figure and (doubted := caveats.doubted([row["summary"]])):
        figure += f", in doubt: {doubted}"
    elif figure and row["verdict"] == "QUALIFIED":
        figure += ", sound"
    failure = f": {row['failure']}" if row["failure"] else ""
    if row["verdict"] == "INVALID" and row["reasons"]:
        failure = f": {row['reasons'][0]}"
    point = row["point"]
    # The launcher chooses the other count.
    if point.keys() & {"servers", "clients"}:
        point = point | deployment.counts(row["summary"] or {}) | point
    return f"{label(point, row['repetition'])}: {row['verdict']}{figure}{failure}"
