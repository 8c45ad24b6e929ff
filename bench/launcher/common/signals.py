"""Keeps signals out of code that an exception must not cut in two.

A signal's handler raises wherever the main thread is. Inside `Thread.start` that leaves a thread which cannot be joined, or one
that waits for a lock forever; after `Popen` it leaves a process that is never stopped.
"""

from __future__ import annotations

import queue
import signal
import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress

# The signals that end a run; the last is a study's time limit.
ENDING = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGALRM)
WAKE_SECS = 0.5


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


def interruptible(lines: Iterable[str]) -> Iterator[str]:
    """The lines of a pipe. If a signal comes just before a blocking read, Python runs its handler only after that read."""
    received: queue.SimpleQueue[str | None] = queue.SimpleQueue()

    def read() -> None:
        try:
            for line in lines:
                received.put(line)
        finally:
            received.put(None)

    with postponed():
        threading.Thread(target=read, daemon=True).start()
    while True:
        with suppress(queue.Empty):
            if (line := received.get(timeout=WAKE_SECS)) is None:
                return
            yield line
