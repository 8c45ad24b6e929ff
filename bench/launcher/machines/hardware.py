"""The memory and the link speed of a node, which a report names. `hardware` in summary.json has them for each node."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from dataclasses import dataclass

BITS = {"": 1, "K": 1e3, "M": 1e6, "G": 1e9}


@dataclass(frozen=True)
class Hardware:
    """None: not known."""

    memory_bytes: int | None = None
    link_bits_per_sec: float | None = None  # of the data address: the driver's speed, or the lower rate of a qdisc


def here() -> Hardware:
    """For nodes on this machine, which use none of its links."""
    return Hardware(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"))


def of_answers(said: Mapping[str, str]) -> Hardware:
    """From the answers of `scripts.preflight`."""
    kibibytes = re.search(r"\d+", said.get("memory", ""))
    shaped = re.findall(r"\b(?:rate|ceil|bandwidth) (\d+)([KMG]?)bit", said.get("shaping", ""))
    # Of several classes the fastest counts.
    rates = [max((int(number) * BITS[prefix] for number, prefix in shaped), default=0)]
    if said.get("megabits", "").isdigit():
        rates.append(int(said["megabits"]) * BITS["M"])
    return Hardware(int(kibibytes[0]) << 10 if kibibytes else None, min(filter(None, rates), default=None))
