"""A measurement ends every process that it has started."""

from __future__ import annotations

import signal
import sys

SIGNALS = (signal.SIGTERM, signal.SIGHUP)


def by_signals() -> None:
    """Turns the signals that end a program into an exception, as Ctrl-C is one."""
    for number in SIGNALS:
        signal.signal(number, lambda number, _frame: sys.exit(128 + number))
