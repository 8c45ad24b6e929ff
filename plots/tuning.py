"""Settings that save CPU time in a process that only draws charts."""

from __future__ import annotations

import atexit
import gc
import os


def tune_process() -> None:
    """Call it before the import of matplotlib."""
    # Charts multiply only tiny matrices, and numpy's idle threads would spin on every core.
    os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")
    # matplotlib's many objects live long, so frequent collections find little.
    gc.set_threshold(100_000)
    # Python's last garbage collection, at its exit, would only take time.
    atexit.register(gc.freeze)
