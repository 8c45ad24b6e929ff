"""Pure: the weight of a run's findings, and the caveats that the caption of a chart carries."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from plots import deployment
from plots.units import hit_rate_text

INVALID, CAVEAT, NOTE = "INVALID", "CAVEAT", "NOTE"
# The rules that make a run QUALIFIED, as clauses for a caption. A finding's own reason is longer, and gives advice.
CLAUSES = {
    "crowded": "other programs competed for the CPUs",
    "cpu-quota": "the client reached its container's CPU quota",
    "client-stutters": "the client paused repeatedly",
    "server-stutters": "a server paused repeatedly",
    "missing-replicas": "replicas were missing",
    "not-checked": "some checks lacked their data",
    "not-loaded": "the run did not load the store's records itself",
    "not-verified": "values were not verified",
    "stalled": "a server stalled",
    "latency-does-not-fit": "latency and throughput disagree with Little's law",
    "rate-missed": "the offered rate was not reached",
    "dropped-arrivals": "some offered operations were never answered",
    "clock-set": "a client's system clock was changed",
    "clients-limit": "the client limited the throughput",
    "shared-machine": "clients and servers shared a machine",
    "conflicts": "over 5 % of the compare-and-sets met a conflict",
    "repeated-answers": "each answer sent a repeated value only once",
}
# The rules that leave a run VALID.
NOTES = ("ended-by-hand", "few-hits", "unsteady", "client-late", "link-full")


def level(rule: str, verdict: str) -> str:
    """The weight of a finding in a run with this verdict."""
    if rule in NOTES or verdict == "VALID":
        return NOTE
    return CAVEAT if rule in CLAUSES or verdict == "QUALIFIED" else INVALID


def reasons(summary: dict) -> list[tuple[str, str]]:
    """The level and the sentence of each finding, the most serious first."""
    found = summary.get("findings") or [{"rule": "", "reason": reason} for reason in summary["reasons"]]
    return [(level(each["rule"], summary["verdict"]), each["reason"]) for each in found]


def caption(summaries: Sequence[dict]) -> str:
    """The sentences that must accompany a chart of these runs; empty if they need none."""
    counts = Counter(rule for summary in summaries for rule in _caveat_rules(summary))
    clauses = [
        CLAUSES.get(rule, rule) + (f" ({count} of {len(summaries)} runs)" if count < len(summaries) else "")
        for rule, count in counts.most_common()
    ]
    said = list(dict.fromkeys(filter(None, map(deployment.emulation, summaries))))
    if lacking := sum(deployment.lacks_projection([summary]) for summary in summaries):
        which = "" if lacking == len(summaries) else f" of {lacking} of {len(summaries)} runs"
        said.append(f"The figures{which} do not carry over to real nodes.")
    if clauses:
        said.append(f"{'Caveat' if len(clauses) == 1 else 'Caveats'}: {'; '.join(clauses)}.")
    if "crowded" in counts and any(map(_has_other_store_beside_client, summaries)):
        said.append("Another store's own CPU time counts as that of other programs.")
    lowest = min((summary["hit_rate"] for summary in summaries if summary.get("hit_rate") is not None), default=1)
    if lowest < 1:
        said.append(f"{'Hit rate' if len(summaries) == 1 else 'Lowest hit rate'}: {hit_rate_text(lowest)}.")
    return " ".join(said)


def _has_other_store_beside_client(summary: dict) -> bool:
    return "target-options" in summary.get("flags", {}) and deployment.on_loopback(summary)


def _caveat_rules(summary: dict) -> list[str]:
    rules = [found["rule"] for found in summary.get("findings", ()) if level(found["rule"], summary["verdict"]) == CAVEAT]
    if _has_other_store_beside_client(summary):  # it does not report its machine, so the rule cannot tell
        rules.append("shared-machine")
    return list(dict.fromkeys(rules))
