"""Pure: the weight of a run's findings, and the sentences on setting and doubts that a page has once."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from plots import deployment
from plots.summary import Finding, Summary
from plots.units import hit_rate_text

INVALID, CAVEAT, NOTE = "INVALID", "CAVEAT", "NOTE"
# The two kinds of a caveat.
DOUBT, SETTING = "DOUBT", "SETTING"
# The rules that make a run QUALIFIED, as clauses. A finding's own reason is longer, and gives advice.
CLAUSES = {
    "crowded": "other programs competed for the CPUs",
    "cpu-quota": "the client reached its container's CPU quota",
    "client-stutters": "the client paused repeatedly",
    "server-stutters": "a server paused repeatedly",
    "missing-replicas": "replicas were missing",
    "not-checked": "some checks lacked their data",
    "planned-faults": "operations failed during the planned faults",
    "not-loaded": "the run did not load the store's records itself",
    "not-verified": "values were not verified",
    "stalled": "a server stalled",
    "hidden-stalls": "a closed loop omitted stalls",
    "latency-does-not-fit": "latency and throughput disagree with Little's law",
    "rate-missed": "the offered rate was not reached",
    "client-dominates": "most of it was the client's own lateness",
    "dropped-arrivals": "some offered operations were never answered",
    "clock-set": "a client's system clock was changed",
    "clients-limit": "the client limited the throughput",
    "shared-machine": "clients and servers shared a machine",
    "bridge": "rates and latencies include a bridge",
    "conflicts": "over 5 % of the compare-and-sets met a conflict",
    "repeated-answers": "each answer sent a repeated value only once",
}
# By the `kind` of a finding.
KINDS = {"fault": INVALID, "doubt": DOUBT, "setting": SETTING, "note": NOTE}
# A finding before 0.1.2 has no `kind`, so the verdict of its run decides.
KINDS_BY_VERDICT = {"VALID": NOTE, "QUALIFIED": CAVEAT}


def kind(finding: Finding, verdict: str) -> str:
    """The weight of a finding in a run with this verdict."""
    return KINDS[finding["kind"]] if "kind" in finding else KINDS_BY_VERDICT.get(verdict, INVALID)


def reasons(summary: Summary) -> list[tuple[str, str]]:
    """The kind and the sentence of each finding, the most serious first."""
    found = summary.get("findings") or [{"rule": "", "reason": reason} for reason in summary["reasons"]]
    return [(kind(each, summary["verdict"]), each["reason"]) for each in found]


def doubted(summaries: Sequence[Summary]) -> str:
    """The figures that are in doubt in any of these runs: `throughput, latency`."""
    doubts = [finding for summary in summaries for finding in _findings(summary, DOUBT)]
    figures = dict.fromkeys(name for doubt in doubts for name in doubt["figure"].split(" and "))
    if "latency" in figures:
        figures.pop("latency percentiles", None)
    return ", ".join(figures)


def caption(summaries: Sequence[Summary]) -> str:
    """The doubts about these runs, then their setting; empty if they have neither."""
    said = [sentence for weight in (DOUBT, CAVEAT, SETTING) for sentence in _sentences(summaries, weight)]
    said += dict.fromkeys(filter(None, map(deployment.emulation, summaries)))
    if lacking := sum(deployment.lacks_projection([summary]) for summary in summaries):
        which = "" if lacking == len(summaries) else f" of {lacking} of {len(summaries)} runs"
        said.append(f"The figures{which} do not carry over to real nodes.")
    lowest = min((summary["hit_rate"] for summary in summaries if summary.get("hit_rate") is not None), default=1)
    if lowest < 1:
        said.append(f"{'Hit rate' if len(summaries) == 1 else 'Lowest hit rate'}: {hit_rate_text(lowest)}.")
    return " ".join(said)


def _sentences(summaries: Sequence[Summary], weight: str) -> list[str]:
    """The findings of one kind, with a sentence for each figure in doubt. The most frequent rule comes first."""
    counts: Counter[tuple[str, str]] = Counter()
    for summary in summaries:
        found = [(finding.get("figure", ""), finding["rule"]) for finding in _findings(summary, weight)]
        # A run counts once, even if several of its servers have the finding.
        counts.update(dict.fromkeys(found, 1))
    clauses: dict[str, list[str]] = {}
    for (figure, rule), count in counts.most_common():
        heading = f"Doubt about the {figure}" if weight == DOUBT else weight.capitalize()
        runs = f" ({count} of {len(summaries)} runs)" if count < len(summaries) else ""
        clauses.setdefault(heading, []).append(CLAUSES.get(rule, rule) + runs)
    return [f"{heading}: {'; '.join(causes)}." for heading, causes in clauses.items()]


def _findings(summary: Summary, weight: str) -> list[Finding]:
    return [finding for finding in summary.get("findings", ()) if kind(finding, summary["verdict"]) == weight]
