"""Interrupts an action at its time limit or at a signal from the user, and lets it clean up."""

from __future__ import annotations

import signal
from collections.abc import Callable
from types import FrameType

INTERRUPTING = (signal.SIGINT, signal.SIGTERM, signal.SIGALRM)


def run_within(action: Callable[[], None], limit_secs: float, idle_secs: Callable[[], float] | None = None) -> bool:
    """Executes an action, and returns whether it kept the limit. It gets at most one KeyboardInterrupt.

    With `idle_secs` the limit is for that time, and not for the whole. The user's signal is raised again at the end.
    """
    received: list[int] = []
    is_running = True

    def handle(number: int, _frame: FrameType | None) -> None:
        if number == signal.SIGALRM and idle_secs and (left_secs := limit_secs - idle_secs()) > 0:
            signal.setitimer(signal.ITIMER_REAL, left_secs)
            return
        received.append(number)
        if is_running and len(received) == 1:
            raise KeyboardInterrupt

    before = {number: signal.getsignal(number) for number in INTERRUPTING}
    try:
        for number in INTERRUPTING:
            signal.signal(number, handle)
        signal.setitimer(signal.ITIMER_REAL, limit_secs)
        action()
        is_running = False
    except KeyboardInterrupt:
        pass  # `received` has its cause
    finally:
        is_running = False
        signal.setitimer(signal.ITIMER_REAL, 0)
        for number, handler in before.items():
            signal.signal(number, handler)
    for cause in received:
        if cause != signal.SIGALRM:
            raise Terminated if cause == signal.SIGTERM else KeyboardInterrupt
    return not received


class Terminated(KeyboardInterrupt):
    """SIGTERM, which ends a study as Ctrl-C does."""


def raise_terminated(_number: int, _frame: FrameType | None) -> None:
    raise Terminated
