"""Tells a failed bridge from a failed store: it replaces the bridge of a failed client, and tries the store through the new one."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from bench.launcher.common.errors import LaunchError, SshFailed
from bench.launcher.common.terminal import warn
from bench.launcher.machines.nodes import Node
from bench.launcher.machines.shell import Shell
from bench.launcher.supervision.program import Program
from bench.launcher.supervision.supervisor import NodeFailed, Supervisor
from plots.summary import READS_FAIL, WRITES_FAIL, Summary

SERVES, UNKNOWN = "serves", "unknown"
# The result of `run-store --recheck-store`, by its exit code. Any other code says nothing about the store.
RESULTS: dict[int | None, str] = {0: SERVES, 3: READS_FAIL, 4: WRITES_FAIL}
# The exit code of a runner whose program still ran when the launcher killed it.
KILLED = 137
KILL_SECS = 15
# Longer than STEP_TIME and ALL_STEPS_TIME of the runner's store_recheck.rs together.
RECHECK_SECS = 60
# Begins the reason of a client whose audit got only error replies for some records.
UNREADABLE_RECORDS = "Every written record must be read back"
# Each completes a sentence that begins with the bridge's name.
NOT_SERVED = "was replaced, and the store does not serve the new bridge either"
NOT_RECHECKED = "was replaced, but the new bridge could not try the store, so the cause may be in the bridge or in the store"


def choose_client(summaries: Mapping[Node, Summary]) -> Node | None:
    """The failed client whose bridge is replaced: one that has given up, or else one that got error replies."""
    given_up = [client for client, summary in summaries.items() if _has_given_up(summary)]
    with_errors = [client for client, summary in summaries.items() if summary.get("has_error_replies")]
    return next(iter([*given_up, *with_errors]), None)


def recheck(supervisor: Supervisor, shell: Shell, bridge: Program, summary: Summary, ready_secs: int) -> tuple[str, list[NodeFailed]]:
    """Replaces the old bridge with `bridge`, and tries the store through it. `summary` is that of the old bridge's client.

    Returns the result and the failures. The old bridge has failed if its client has given up and the new bridge works.
    """
    with suppress(LaunchError):  # it has just ended
        supervisor.end(bridge.node, "KILL")
    if (code := supervisor.await_end(bridge.node, KILL_SECS)) != KILLED:
        return UNKNOWN, [supervisor.ended_badly(bridge.node, code)]
    # The supervisor forgets the old bridge's last lines when the new one starts.
    old_log, old_tail = supervisor.log_and_tail(bridge.node)
    warn(f"the client on {bridge.node.name} got silence or errors, so the launcher tries the store through a new bridge")
    supervisor.start(shell, bridge)
    result = RESULTS.get(supervisor.await_end(bridge.node, ready_secs + RECHECK_SECS), UNKNOWN)
    # A new bridge that does not start may wait for a hung store, or may have a fault of its own.
    of_new = supervisor.failure(bridge.node, NOT_RECHECKED if result == UNKNOWN else NOT_SERVED)
    if of_new.kind == SshFailed.kind:
        return result, [of_new]
    if result != SERVES:
        warn(str(of_new))
        return result, []
    # Unreadable records do not prove a fault of the bridge: the store may refuse keys that the recheck has not read.
    if not _has_given_up(summary) or summary["reasons"][0].startswith(UNREADABLE_RECORDS):
        warn("the store serves the new bridge")
        return result, []
    of_old = NodeFailed(bridge.node, _stopped_text(summary), old_log, old_tail)
    of_old.kind = "timeout"
    return result, [of_old]


def _stopped_text(summary: Summary) -> str:
    """Completes a sentence that begins with the bridge's name."""
    return (
        "has stopped serving, but the store still serves a new bridge. Usually the old one hangs, or has lost its connections. "
        "It may also wait for a call that the store has left unanswered; if the store is slow, use a smaller --batch-size. "
        f"The client says: {summary['reasons'][0].partition('; look at')[0].rstrip('.')}"
    )


def _has_given_up(summary: Summary) -> bool:
    """Whether the client has ended for lack of service. A wrong order sets `has_store_failed` too, although answers came."""
    return summary.get("has_store_failed", False) and not summary.get("has_wrong_order", False)
