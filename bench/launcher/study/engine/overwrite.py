"""Decides whether a study may overwrite the values that a running store holds. The launcher's clients cannot ask the user."""

from __future__ import annotations

import os
import re
import sys
from contextlib import nullcontext

from bench.launcher.common import installation
from bench.launcher.common.terminal import set_status, warn

# The messages of bench/driver/src/run/overwrite_guard.rs. A refusal has the finding and the cure.
REFUSAL = re.compile(r"batchkv-client: (.* that no benchmark wrote.*)\. The benchmark did not start.*\n\s*(.*)")
WARNING = re.compile(r"^warning: .* that no benchmark wrote.*", re.MULTILINE)


def confirm(finding: str, cure: str) -> None:
    """Asks at a terminal, and else warns. Any answer but yes ends the whole study, whose next run would ask again."""
    if not _is_in_foreground():
        warn(f"warning: {finding}. The run overwrites such values. {cure}", installation.STUDY_NAME)
        return
    set_status("")
    with nullcontext(sys.stderr) if sys.stderr.isatty() else open("/dev/tty", "w", encoding="utf-8") as terminal:
        print(f"{finding}.\n{cure}\nOverwrite? [y/N] ", end="", file=terminal, flush=True)
    if sys.stdin.readline().strip().lower() not in ("y", "yes"):
        raise KeyboardInterrupt


def _is_in_foreground() -> bool:
    """Reading the terminal would stop a job in the background."""
    try:
        return os.tcgetpgrp(0) == os.getpgrp()
    except OSError:  # the input is not the controlling terminal
        return os.isatty(0) and sys.stderr.isatty()
