"""Pure: the weight of a run's findings, and the sentences on setting and doubts that a page has once."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from plots import deployment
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
    "conflicts": "over 5 % of the compare-and-sets met a conflict",
    "repeated-answers": "each answer sent a repeated value only once",
}
BOTH = "throughput and latency"
# The figure that each of these rules puts in doubt, for the files of older programs. The other rules of CLAUSES are the setting.
DOUBTS = {
    **dict.fromkeys(("crowded", "cpu-quota", "client-stutters", "server-stutters", "missing-replicas", "stalled"), BOTH),
    **dict.fromkeys(("latency-does-not-fit", "client-dominates", "dropped-arrivals"), "latency"),
    "hidden-stalls": "latency percentiles",
    "rate-missed": "offered rate and latency",
}
# The rules that leave a run VALID.
NOTES = ("ended-by-hand", "few-hits", "unsteady", "client-late", "link-full")


def level(rule: str, verdict: str) -> str:
    """The weight of a finding in a run with this verdict."""
    if rule in NOTES or verdict == "VALID":
        return NOTE
    return CAVEAT if rule in CLAUSES or verdict == "QUALIFIED" else INVALID


def figure_of(finding: dict) -> str:
    """The figure that a finding puts in doubt; empty if it is no doubt."""
    return finding.get("figure") or DOUBTS.get(finding["rule"], "")


def kind(finding: dict, verdict: str) -> str:
    """As `level`, but a caveat is a DOUBT or a SETTING. The oldest files do not say which."""
    weight = level(finding["rule"], verdict)
    if weight != CAVEAT or finding["rule"] not in CLAUSES:
        return weight
    return DOUBT if figure_of(finding) else SETTING


def reasons(summary: dict) -> list[tuple[str, str]]:
    """The kind and the sentence of each finding, the most serious first."""
    found = summary.get("findings") or [{"rule": "", "reason": reason} for reason in summary["reasons"]]
    return [(kind(each, summary["verdict"]), each["reason"]) for each in found]


def doubted(summaries: Sequence[dict]) -> str:
    """The figures that are in doubt in any of these runs: `throughput, latency`."""
    figures = dict.fromkeys(name for summary in summaries for figure, _ in _caveats(summary) for name in figure.split(" and "))
    if "latency" in figures:
        figures.pop("latency percentiles", None)
    return ", ".join(filter(None, figures))


def caption(summaries: Sequence[dict]) -> str:
    """The doubts about these runs, then their setting; empty if they have neither."""
    counts = Counter(caveat for summary in summaries for caveat in _caveats(summary))
    clauses: dict[str, list[str]] = {}
    for (figure, rule), count in counts.most_common():
        runs = f" ({count} of {len(summaries)} runs)" if count < len(summaries) else ""
        clauses.setdefault(figure, []).append(CLAUSES.get(rule, rule) + runs)
    setting = clauses.pop("", None)
    said = [f"Doubt about the {figure}: {'; '.join(causes)}." for figure, causes in clauses.items()]
    if setting:
        said.append(f"Setting: {'; '.join(setting)}.")
    said += dict.fromkeys(filter(None, map(deployment.emulation, summaries)))
    if lacking := sum(deployment.lacks_projection([summary]) for summary in summaries):
        which = "" if lacking == len(summaries) else f" of {lacking} of {len(summaries)} runs"
        said.append(f"The figures{which} do not carry over to real nodes.")
    lowest = min((summary["hit_rate"] for summary in summaries if summary.get("hit_rate") is not None), default=1)
    if lowest < 1:
        said.append(f"{'Hit rate' if len(summaries) == 1 else 'Lowest hit rate'}: {hit_rate_text(lowest)}.")
    return " ".join(said)


def _has_other_store_beside_client(summary: dict) -> bool:
    return "target-options" in summary.get("flags", {}) and deployment.on_loopback(summary)


def _caveats(summary: dict) -> list[tuple[str, str]]:
    """The figure in doubt and the rule of each caveat. A setting has no figure."""
    findings = summary.get("findings", ())
    found = [(figure_of(each), each["rule"]) for each in findings if level(each["rule"], summary["verdict"]) == CAVEAT]
    if _has_other_store_beside_client(summary):  # it does not report its machine, so the rule cannot tell
        found.append(("", "shared-machine"))
    return list(dict.fromkeys(found))
