"""Ctrl-C while charts are drawn."""

from __future__ import annotations

import signal


def end_quietly() -> None:
    """Lets Ctrl-C end this process at once, without a traceback. The launcher gets the signal too, and prints the one message.

    Catching KeyboardInterrupt would not do: matplotlib's imports and callbacks print it, or turn it into other errors.
    """
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)
