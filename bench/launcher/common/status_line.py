"""The last line of a terminal during a run: a bar, the time left, and the current step. A pipe gets none of it."""

from __future__ import annotations

import math
import os
import shutil
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from enum import Enum

from bench.launcher.common import terminal
from bench.launcher.common.signals import postponed

BAR_LETTERS = 20
REDRAW_SECS = 0.5


class Step(Enum):
    """In the order of a run."""

    BUILD = "building"
    NODES = "preparing the nodes"
    SERVERS = "starting the servers"
    LOAD = "loading the records"
    WARM_UP = "warming up"
    MEASURE = "measuring"
    COLLECT = "checking and collecting the results"
    CALIBRATE = "calibrating the projection"
    DRAW = "drawing the report"


class Timeline:
    """Pure: a run's steps with their expected seconds, which are infinite where nothing predicts them."""

    def __init__(self, expected_secs: dict[Step, float], now: float) -> None:
        self._expected_secs = dict.fromkeys(Step, 0.0) | expected_secs
        self._began = now
        self._step = Step.BUILD
        self._step_began = now

    def expect(self, secs: dict[Step, float]) -> None:
        self._expected_secs |= secs

    def enter(self, step: Step, secs: float | None, now: float) -> None:
        self._step = step
        self._step_began = now
        if secs is not None:
            self._expected_secs[step] = secs

    def text(self, now: float) -> str:
        steps = list(Step)
        later_secs = sum(self._expected_secs[step] for step in steps[steps.index(self._step) + 1 :])
        own_secs = self._expected_secs[self._step] - (now - self._step_began)
        left_secs = max(1, max(0, own_secs) + later_secs)
        elapsed_secs = now - self._began
        if math.isinf(left_secs):
            return f"{_clock(elapsed_secs)}  {self._step.value}"
        bar = "#" * int(BAR_LETTERS * elapsed_secs / (elapsed_secs + left_secs))
        bound = "over" if own_secs < -2 else "about"
        return f"{bar:-<{BAR_LETTERS}} {_clock(elapsed_secs)}, {bound} {_clock(left_secs)} left  {self._step.value}"


def _clock(secs: float) -> str:
    return "{}:{:02}".format(*divmod(round(secs), 60))


# Present while the line is shown. The lock guards it.
_timeline: Timeline | None = None
_lock = threading.RLock()


@contextmanager
def shown(expected_secs: dict[Step, float]) -> Iterator[None]:
    if not sys.stdout or not sys.stdout.isatty() or os.environ.get("TERM") == "dumb":
        yield
        return
    over = threading.Event()

    def keep_drawing() -> None:
        while not over.wait(REDRAW_SECS):
            _redraw()

    try:
        with postponed():
            threading.Thread(target=keep_drawing, daemon=True).start()
        with _replaced(Timeline(expected_secs, time.monotonic())):
            yield
    finally:
        over.set()


@contextmanager
def hidden() -> Iterator[None]:
    """For a program that writes to the terminal itself."""
    with _replaced(None):
        yield


def enter(step: Step, secs: float | None = None) -> None:
    """Begins a step. `secs` corrects its expected duration."""
    with _lock:
        if _timeline:
            _timeline.enter(step, secs, time.monotonic())
        _redraw()


def expect(secs: dict[Step, float]) -> None:
    """Corrects the expected durations of later steps."""
    with _lock:
        if _timeline:
            _timeline.expect(secs)


@contextmanager
def _replaced(timeline: Timeline | None) -> Iterator[None]:
    outer = _timeline
    try:
        _set(timeline)
        yield
    finally:
        _set(outer)


def _set(timeline: Timeline | None) -> None:
    global _timeline
    with _lock:
        _timeline = timeline
        _redraw()


def _redraw() -> None:
    with _lock:
        text = _timeline.text(time.monotonic()) if _timeline else ""
        terminal.set_status(text[: shutil.get_terminal_size().columns - 1])
