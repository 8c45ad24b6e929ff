"""A signal whose handler no system call of the main thread notices."""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator

import pytest

from bench.launcher.common.signals import interruptible


def test_it_still_ends_the_wait_for_a_line() -> None:
    is_over = threading.Event()

    def silent() -> Iterator[str]:
        signal.pthread_kill(threading.get_ident(), signal.SIGUSR1)
        is_over.wait(600)
        yield "too late"

    def handler(*_: object) -> None:
        assert not is_over.is_set()
        raise InterruptedError

    before = signal.signal(signal.SIGUSR1, handler)
    try:
        with pytest.raises(InterruptedError):
            next(interruptible(silent()))
    finally:
        is_over.set()
        signal.signal(signal.SIGUSR1, before)
    assert list(interruptible(["a", "b"])) == ["a", "b"]
