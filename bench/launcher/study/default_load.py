"""Pure: the load that a client chooses if no flag names one. It depends on the client's version, threads and servers."""

from __future__ import annotations

from collections.abc import Sequence

from bench.launcher.study.description import label_of
from bench.launcher.study.measurement import Summary

SETTINGS = ("tasks", "batch-size")
# Files and properties can name a load too.
INDIRECT = ("config", "P", "p")


def applies(flags: Sequence[str]) -> bool:
    """Whether a run with these flags leaves its load to the client."""
    return not label_of(flags).keys() & {*SETTINGS, *INDIRECT}


def flags_of(summary: Summary) -> list[str]:
    """The flags that give another run the load of this one."""
    return [word for name in SETTINGS for word in (f"--{name}", summary["flags"][name])]
