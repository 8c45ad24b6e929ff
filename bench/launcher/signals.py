"""Keeps signals out of code that an exception must not cut in two.

A signal's handler raises wherever the main thread is. Inside `Thread.start` that leaves a thread which cannot be joined, or one
that waits for a lock forever; after `Popen` it leaves a process that is never stopped.
"""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager

# The signals that end a run; the last is a study's time limit.
ENDING = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGALRM)


@contextmanager
def postponed() -> Iterator[None]:
    """Delays the handlers of signals until the end of the block, which must be short. Only the main thread has handlers."""
    is_main = threading.current_thread() is threading.main_thread()
    handled = [number for number in ENDING if is_main and callable(signal.getsignal(number))]
    came: list[int] = []
    before = {number: signal.signal(number, lambda number, _frame: came.append(number)) for number in handled}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
        for late in came:
            signal.raise_signal(late)
