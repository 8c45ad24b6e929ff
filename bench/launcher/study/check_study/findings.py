"""Pure: the outcome of a load -> a pass, a bug, or the reason that the load proves nothing.

Only a wrong answer, a crash, a hang and a broken contract are bugs. An error reply is an open refusal.
"""

from __future__ import annotations

from dataclasses import dataclass

from bench.launcher.common.errors import UsageError
from bench.launcher.study.engine.outcome import Outcome
from bench.launcher.supervision.supervisor import CONTRACT
from plots import violation_text
from plots.summary import WRONG_ANSWERS, Summary

PASSED, BUG, NOT_TRIED = "passed", "BUG", "not tried"
# The share of its operations that a replicated store may fail outside faults, as in an election on a busy machine.
FAILED_SHARE_MAX = 0.05
# Begins the client's and the store runner's sentences about a broken rule.
BROKEN_RULE = "The store must "
# The kernel holds a killed server's port for a minute, unless the server sets SO_REUSEADDR.
PORT_TAKEN = "already in use"


@dataclass(frozen=True)
class Finding:
    status: str
    text: str
    # Whether each further load would fail in the same way, or wait as long.
    ends_check: bool = False


def judge(outcome: Outcome, complaints: str, has_members: bool) -> Finding:
    """`complaints` are the launcher's error messages."""
    summary = outcome.summary or {}
    if unsupported := outcome.failure("unsupported"):
        return Finding(NOT_TRIED, unsupported["message"])
    if outcome.exit_code == UsageError.exit_code and not outcome.has_failed_server:
        return Finding(NOT_TRIED, outcome.reason)
    if breach := outcome.failure(CONTRACT):
        return Finding(BUG, breach["message"])
    if wrong := _wrong_answer(summary):
        return Finding(BUG, wrong)
    if outcome.has_failed_server:
        return _of_failed_server(outcome, complaints)
    if failure := _reason(summary, "failed"):
        return Finding(BUG, failure, ends_check=not summary.get("events"))
    if not summary:
        status = BUG if BROKEN_RULE in complaints else NOT_TRIED
        return Finding(status, outcome.reason, ends_check=True)
    return _of_whole_run(summary, has_members)


def _reason(summary: Summary, *rules: str) -> str | None:
    """The sentence of the first finding of these rules."""
    return next((it["reason"] for it in summary.get("findings", ()) if it["rule"] in rules), None)


def _wrong_answer(summary: Summary) -> str | None:
    violation = summary.get("violation")
    if violation and (reason := _reason(summary, violation["rule"])):
        # The reasons of the other rules list the same operations again.
        if violation["rule"] != "stale-members":
            reason = f"{reason.partition(', but ')[0]}, but not so for key {violation['key']!r}:"
        return "\n".join([reason, *violation_text.lines(summary)])
    return _reason(summary, *WRONG_ANSWERS)


def _of_failed_server(outcome: Outcome, complaints: str) -> Finding:
    has_started = not any(failure["reason"] == "did not start" for failure in outcome.failures)
    if PORT_TAKEN in complaints.lower():
        return Finding(NOT_TRIED, f"a server found its port taken; a restarted one needs SO_REUSEADDR\n{complaints}")
    if has_started or BROKEN_RULE in complaints:
        return Finding(BUG, complaints, ends_check=not has_started)
    return Finding(NOT_TRIED, complaints, ends_check=True)


def _of_whole_run(summary: Summary, has_members: bool) -> Finding:
    """The run has reached its end without a wrong answer."""
    events = summary.get("events", ())
    if missed := next((event for event in events if not event["took"]), None):
        return Finding(NOT_TRIED, f"the event {missed['event']!r} did not take effect: {missed['detail']}")
    if summary.get("has_partial_audit"):
        return Finding(NOT_TRIED, "no answer was wrong, but the store became too slow for the audit")
    failures = _reason(summary, "refused", "unknown")
    if failures and summary.get("has_hang_ups") and not has_members and not events:
        return Finding(BUG, failures)
    is_tolerated = has_members and summary.get("failed_share", 0) <= FAILED_SHARE_MAX
    if failures and not is_tolerated:
        return Finding(NOT_TRIED, failures)
    if nothing := _reason(summary, "nothing-measured"):
        return Finding(NOT_TRIED, nothing)
    said = f"{summary['verified']:,} values checked, {summary['audit']['acknowledged']:,} writes audited"
    if outages := [event["outage_secs"] for event in events if event.get("outage_secs") is not None]:
        said += f"; longest outage {max(outages):.1f} s"
    if failed := summary["errors"] + summary["unknown_ops"]:
        said += f"; refused or of unknown outcome: {failed:,}"
    return Finding(PASSED, said)
