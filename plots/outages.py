"""Pure: the words for an event's outage, and for the client's own time limit, which is a part of it."""

from __future__ import annotations

from collections.abc import Iterable

from plots.summary import FIRST_LEADER, Summary

# The client keeps no shorter pause.
PAUSE_SECS_MIN = 0.1


def text(outage_secs: float, silence_limit_secs: float | None) -> str:
    length = f"{outage_secs:.2f} s" if outage_secs >= PAUSE_SECS_MIN else f"under {PAUSE_SECS_MIN} s"
    if silence_limit_secs is None:
        return f"{length} without an answer"
    return f"{length} without an answer; the client leaves a silent member after {silence_limit_secs:g} s"


def limit_text(summary: Summary) -> str:
    """When the client of a run with events leaves a silent server."""
    if limit := summary.get("flags", {}).get("silence-limit"):
        return f"after {float(limit):g} s"
    has_leader = summary.get("cluster") or FIRST_LEADER in summary.get("store", {})
    return "when the store names a new leader" if has_leader else "never"


def unequal_limits(summaries: Iterable[Summary]) -> list[str]:
    """A notice if compared runs with events had different limits; else nothing."""
    stores: dict[str, dict[str, None]] = {}
    for summary in summaries:
        if summary.get("events"):
            stores.setdefault(limit_text(summary), {})[summary.get("flags", {}).get("store", "batchkv")] = None
    if len(stores) < 2:
        return []
    limits = "; ".join(f"{limit} for {', '.join(names)}" for limit, names in stores.items())
    return [f"The outages include the client's own wait, which differs. It leaves a silent server {limits}."]
