"""Pure: the outcome of a load -> a pass, a bug, or the reason that the load proves nothing.

A false accusation is worse than a missed bug. So a failure whose cause is in doubt counts as not tried.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any

from bench.launcher.common.errors import UsageError
from bench.launcher.machines.scripts import STORE_DISK_FULL
from bench.launcher.other_stores.store_files import BRIDGE_MAY_WAIT
from bench.launcher.study.engine.outcome import Outcome
from bench.launcher.supervision.supervisor import CONTRACT
from plots import violation_text
from plots.summary import READS_FAIL, RECHECK, WRITES_FAIL, WRONG_ANSWERS, Summary

PASSED, BUG, NOT_TRIED = "passed", "BUG", "not tried"
# The share of its operations that a replicated store may fail outside faults, as in an election on a busy machine.
FAILED_SHARE_MAX = 0.05
# After a longer restart, the client may have given up before the store could answer.
RESTART_SECS_MAX = 10
# An outage within this time of a fault's length covers the whole fault: the launcher needs time to begin and end a fault.
OUTAGE_TOLERANCE_SECS = 0.1
# The client and the store's runner begin the message about a broken rule with these words.
BROKEN_RULE = "The store must "
# The runner's words for a server that has not become ready in time.
NOT_READY = "(ready-secs)"
# The runner's words for a server that fails one last get, after a client has failed.
HANGS = "the store hangs"
STOPPED_ANSWERING = (HANGS, "the store no longer answers")
# The runner's words for a server that has ended by itself.
ENDED = "the store ended"
# The kernel holds a killed server's port for a minute, unless the server sets SO_REUSEADDR.
PORT_TAKEN = "address already in use"
BRIDGE_OR_STORE = "operations have failed or got no answer, and the cause may be in the bridge or in the store: see above"
BRIDGE_HINT = "the bug may be in the store, in its client library or in the bridge"
SERVER_IS_DOWN = "a server that this load killed was still down, and the store or its client library may be unable to work without it"
FULL_STORE_HINT = "if that error means that the store is full, let the bridge reply with the error 'store is full'"
# A store may free space before it ends. Then only the system's error in its own output shows the full disk.
_FULL_DISK = re.compile(f"{STORE_DISK_FULL}|no space left on device", re.IGNORECASE)
# The lines of a broken contract that show the store's reply.
_CAME = re.compile(r"^  came +(.*)", re.MULTILINE)
# An error reply begins with one of these marks.
_ERROR_REPLIES = ("-", "SERVER_ERROR", "CLIENT_ERROR")
# The client writes these words in place of a missing reply.
_NO_REPLIES = ("the end of the connection", "nothing for ", "no connection")
# The text of an error reply in the client's messages.
_QUOTED_REPLY = re.compile(r'answers "([^"]*)')
# With one of these words an error reply may mean that the store is full. That is enough to prevent the verdict BUG.
_SHORTAGE = re.compile(r"full|\boom|memory|space|nospc|room|capacity|quota|limit|too many|max\w* ?(keys|records|entries|size)")
# These phrases contain such a word, but say nothing about the store's size.
_NO_SHORTAGE = re.compile(
    r"dataset in memory|(not |success)fully|unknown namespace|queue (is )?full"
    r"|(time|retry|rate) limit|too many (retries|attempts|clients|open|pending)"
)
# A bridge also passes on its library's errors, such as "connection pool is full". So behind a bridge a full store needs these phrases.
_FULL_STORE = re.compile(
    r"(store|storage|database|server|memory|disk) ?(is )?full|(^|err ?|bridge: )(full$|oom\b)"
    r"|out ?of ?memory|no ?space( left|$)|enospc|too many keys$"
)


@dataclass(frozen=True)
class Result:
    status: str
    text: str
    # Whether each further load would fail in the same way, or wait as long.
    ends_check: bool = False
    # If set, the check must not end with a pass: the load may have hidden a bug, and the user can remove the cause.
    inconclusive_reason: str | None = None


def judge(outcome: Outcome, complaints: str, has_members: bool, may_fill: bool = False) -> Result:
    """`complaints` are the launcher's error messages. `may_fill`: the store has refused inserts in an earlier load."""
    if unsupported := outcome.failure("unsupported"):
        return Result(NOT_TRIED, unsupported["message"])
    full_disk = next((line.strip() for line in complaints.splitlines() if _FULL_DISK.search(line)), None)
    if wrong := _wrong_answer(outcome.summary or {}):
        return Result(BUG, f"{wrong}\n{full_disk}" if full_disk else wrong)
    result = _of_contract_and_failures(outcome, complaints, has_members, may_fill)
    if full_disk and result.status != PASSED:
        return Result(NOT_TRIED, full_disk, inconclusive_reason="a disk was full: see above")
    if result.status == NOT_TRIED and NOT_READY in complaints:
        unready = "a server did not become ready: it hangs or fails at its start, or needs a larger ready-secs"
        return replace(result, inconclusive_reason=unready)
    return result


def through_bridge(result: Result, outcome: Outcome, complaints: str) -> Result:
    """Corrects the `result` of `judge` for a store behind a bridge. Silence, hang-ups and errors may have either as their cause."""
    summary = outcome.summary or {}
    if result.status == BUG and _has_wrong_reply(outcome):
        return replace(result, text=f"{result.text}\n{BRIDGE_HINT}")
    if BRIDGE_MAY_WAIT in complaints:
        return Result(NOT_TRIED, complaints, inconclusive_reason=BRIDGE_OR_STORE)
    if outcome.has_failed_bridge:
        # Each further load would wait as long for a bridge that hangs.
        hangs = any(it["role"] == "bridge" and it["kind"] == "timeout" for it in outcome.failures)
        ends_check = hangs and not summary.get("events")
        return Result(NOT_TRIED, complaints, ends_check=ends_check, inconclusive_reason="a bridge has failed: see above")
    if outcome.has_failed_server or result.status == PASSED or result.inconclusive_reason:
        return result
    if _is_blamed_by_recheck(summary, result):
        return Result(BUG, f"{result.text}\n{complaints}\n{BRIDGE_HINT}", ends_check=not summary.get("events"))
    replies = _quoted_replies(" ".join(it["reason"] for it in summary.get("findings", ())))
    is_full = any(_FULL_STORE.search(reply) for reply in replies)
    # `judge` has excused such a reply, even if it came only during the wait after a fault, and so is not in `has_error_replies`.
    is_fullness_unclear = not is_full and any(map(_may_mean_full, replies))
    has_operation_failures = summary.get("has_error_replies") or summary.get("has_hang_ups") or is_fullness_unclear
    breach = outcome.failure(CONTRACT)
    has_contract_failures = breach is not None and not _is_refusal(breach["message"], has_members=False)
    if result.status == BUG or has_contract_failures or (has_operation_failures and not is_full):
        lines = [result.text]
        if _leaves_server_down(summary.get("events", ())):
            lines.append(SERVER_IS_DOWN)
        if is_fullness_unclear:
            lines.append(FULL_STORE_HINT)
        return replace(result, status=NOT_TRIED, text="\n".join(lines), inconclusive_reason=BRIDGE_OR_STORE)
    return result


def _has_wrong_reply(outcome: Outcome) -> bool:
    summary = outcome.summary or {}
    if breach := outcome.failure(CONTRACT):
        return not _has_only_failed_replies(breach["message"])
    return bool(_wrong_answer(summary) or summary.get("has_wrong_order"))


def _is_blamed_by_recheck(summary: Summary, result: Result) -> bool:
    """Whether the store failed the recheck. That proves nothing while a server is down: the client library may need every server."""
    events = summary.get("events", ())
    if _missed_event(events) or _slow_restart(events) or _leaves_server_down(events):
        return False
    recheck = summary.get("store", {}).get(RECHECK)
    # A full store refuses writes, but it answers gets.
    return recheck == READS_FAIL or (recheck == WRITES_FAIL and result.status == BUG)


def _leaves_server_down(events: Sequence[dict[str, Any]]) -> bool:
    last_actions = {it["server"]: it["action"] for it in events if it["took"] and it["action"] in ("kill", "restart")}
    return "kill" in last_actions.values()


def _of_contract_and_failures(outcome: Outcome, complaints: str, has_members: bool, may_fill: bool) -> Result:
    if breach := outcome.failure(CONTRACT):
        if has_members and ENDED in complaints:
            return Result(NOT_TRIED if _is_port_taken(complaints) else BUG, _with_advice(complaints))
        return Result(NOT_TRIED if _is_refusal(breach["message"], has_members) else BUG, breach["message"])
    summary = outcome.summary or {}
    if outcome.has_failed_server and not _has_served_until_last_get(summary, complaints):
        status = BUG if _has_server_bug(outcome, complaints) else NOT_TRIED
        return Result(status, _with_advice(complaints), ends_check=HANGS in complaints)
    if not summary or outcome.exit_code in (None, UsageError.exit_code):
        return Result(NOT_TRIED, outcome.reason)
    if missed := _missed_event(summary.get("events", ())):
        return Result(NOT_TRIED, missed)
    if failure := _reason(summary, "failed"):
        return _of_failed_client(summary, failure, may_fill)
    result = _of_whole_run(summary, has_members)
    if outcome.has_failed_server and result.status != BUG:
        return Result(NOT_TRIED, complaints)
    return result


def _of_failed_client(summary: Summary, failure: str, may_fill: bool) -> Result:
    events = summary.get("events", ())
    if slow := _slow_restart(events):
        return Result(NOT_TRIED, slow)
    if not summary.get("has_store_failed"):
        return Result(NOT_TRIED, failure)
    failures = [it["reason"] for it in summary["findings"] if it["rule"] == "failed"]
    if summary.get("has_wrong_order"):
        # The reordered pipeline need not be the first failure.
        return Result(BUG, "\n".join(dict.fromkeys(failures)), ends_check=not events)
    # After a fault the client waits until the store acknowledges a write. A full store never does, though it has recovered.
    if full := next(filter(_says_it_is_full, failures), None):
        return Result(NOT_TRIED, full)
    has_said_so_earlier = _says_it_is_full(_reason(summary, "refused", "unknown") or "")
    if has_refusals(summary) and (has_said_so_earlier or may_fill or not events):
        return Result(NOT_TRIED, _failed_operations(summary) or failure)
    return Result(BUG, failure, ends_check=not events)


def _says_it_is_full(messages: str) -> bool:
    return any(map(_may_mean_full, _quoted_replies(messages)))


def _quoted_replies(messages: str) -> list[str]:
    return _QUOTED_REPLY.findall(messages.lower().replace("_", " "))


def _may_mean_full(reply: str) -> bool:
    return bool(_SHORTAGE.search(_NO_SHORTAGE.sub("", reply)))


def has_refused_load(outcome: Outcome) -> bool:
    """Whether the store has answered with an error, before the load or during it."""
    is_refused_at_start = outcome.failure("unsupported") or outcome.failure(CONTRACT)
    return bool(is_refused_at_start) or has_refusals(outcome.summary or {})


def has_refusals(summary: Summary) -> bool:
    """Whether the store has answered an operation with an error."""
    return bool(summary.get("has_error_replies") or summary.get("errors"))


def may_be_election(outcome: Outcome, complaints: str) -> bool:
    """Whether a member has broken the contract only as a deposed leader may: by errors, hang-ups or silence."""
    if ENDED in complaints:
        return False
    breach = outcome.failure(CONTRACT)
    return breach is not None and _has_only_failed_replies(breach["message"])


def _has_only_failed_replies(breach: str) -> bool:
    """Whether each broken rule got an error, a hang-up or silence, and none a wrong reply."""
    replies = _CAME.findall(breach)
    return bool(replies) and all(it.startswith(_ERROR_REPLIES) or any(end in it for end in _NO_REPLIES) for it in replies)


def _is_refusal(breach: str, has_members: bool) -> bool:
    """Whether all broken rules got error replies. That excuses a member for any rule, and a single server for rules on values."""
    replies = _CAME.findall(breach)
    are_errors = bool(replies) and all(reply.startswith(_ERROR_REPLIES) for reply in replies)
    are_of_values = breach.count(BROKEN_RULE) == breach.count(f"{BROKEN_RULE}keep a value ")
    return are_errors and (has_members or are_of_values)


def _failed_operations(summary: Summary) -> str | None:
    failures = _reason(summary, "refused", "unknown")
    if not failures:
        return None
    seen = failures.partition("(seen: ")[2].rpartition(")")[0]
    return f"no answer was wrong, but operations failed: {seen or failures}"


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


def _has_served_until_last_get(summary: Summary, complaints: str) -> bool:
    """One slow or refused get proves nothing against a store that has served the client to the end."""
    has_stopped_answering = any(words in complaints for words in STOPPED_ANSWERING)
    has_served_to_end = bool(summary) and not summary.get("has_store_failed")
    return has_stopped_answering and has_served_to_end and ENDED not in complaints


def _has_server_bug(outcome: Outcome, complaints: str) -> bool:
    """Whether a server has crashed or hung after its start, or has broken a rule at its start."""
    if _is_port_taken(complaints):
        return False
    of_servers = [it for it in outcome.failures if it["role"] == "server" and it["kind"] != "timeout"]
    after_start = [it for it in of_servers if it["reason"] != "did not start" and " before " not in it["reason"]]
    if after_start:
        # A restarted server may be silent while it replays its log.
        return ENDED in complaints or NOT_READY not in complaints
    return BROKEN_RULE in complaints


def _is_port_taken(complaints: str) -> bool:
    return PORT_TAKEN in complaints.lower()


def _with_advice(complaints: str) -> str:
    advice = "A restarted server finds its port taken, unless it sets SO_REUSEADDR."
    return f"{complaints}\n{advice}" if _is_port_taken(complaints) else complaints


def _missed_event(events: Sequence[dict[str, Any]]) -> str | None:
    """A restart that the next kill has cut short does not count, if a later one has succeeded."""
    for place, event in enumerate(events):
        later = [(it["action"], it["server"]) for it in events[place + 1 :] if it["took"]]
        is_made_up_for = event["action"] == "restart" and ("restart", event["server"]) in later
        if not event["took"] and not is_made_up_for:
            return f"the event {event['event']!r} did not take effect: {event['detail']}"
    return None


def _slow_restart(events: Sequence[dict[str, Any]]) -> str | None:
    restarts = [event for event in events if event["action"] == "restart" and event["took"]]
    secs = max((event["end_secs"] - event["begin_secs"] for event in restarts), default=0)
    return f"a restart took {secs:.0f} s, and this load allows {RESTART_SECS_MAX} s" if secs > RESTART_SECS_MAX else None


def _of_whole_run(summary: Summary, has_members: bool) -> Result:
    """The run has reached its end without a wrong answer."""
    events = summary.get("events", ())
    if summary.get("has_partial_audit"):
        return Result(NOT_TRIED, "no answer was wrong, but the store became too slow for the audit")
    if failures := _reason(summary, "refused", "unknown"):
        has_only_hung_up = summary.get("has_hang_ups") and not has_refusals(summary)
        if has_only_hung_up and not has_members and not events:
            return Result(BUG, failures)
        if not has_members or summary.get("failed_share", 0) > FAILED_SHARE_MAX:
            return Result(NOT_TRIED, _failed_operations(summary) or failures)
    if nothing := _reason(summary, "nothing-measured"):
        return Result(NOT_TRIED, nothing)
    said = [f"{summary['verified']:,} values checked, {summary['audit']['acknowledged']:,} writes audited"]
    if failed := summary["errors"] + summary["unknown_ops"]:
        said.append(f"refused or of unknown outcome: {failed:,}")
    return Result(PASSED, "; ".join([*said, *_outages(events)]))


def _outages(events: Sequence[dict[str, Any]]) -> list[str]:
    measured = [event for event in events if event.get("outage_secs") is not None]
    if not measured:
        return []
    said = [f"longest outage {max(event['outage_secs'] for event in measured):.1f} s"]
    lasting = [event for event in measured if event["action"] in ("pause", "cut")]
    if any(event["outage_secs"] + OUTAGE_TOLERANCE_SECS >= event["end_secs"] - event["begin_secs"] for event in lasting):
        said.append("no new leader served during a fault, so a deposed one may be untested")
    return said
