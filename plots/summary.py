"""The keys of a run's summary.json that Python reads. bench/report/src/formats/summary.rs defines the file."""

from __future__ import annotations

from typing import Any, TypedDict

# The rules of the verdict that no overload excuses.
WRONG_ANSWERS = {
    "wrong-values", "stale-reads", "misses", "lost-writes", "not-linearizable", "stale-members", "wrong-counters",
    "not-atomic",
}  # fmt: skip

# The key of `store` that has the number of the first leader, if the members tell their roles.
FIRST_LEADER = "first_leader"
# The key of `store` that has the number of members, if the store is replicated.
MEMBERS = "members"
# The key of `store` that has the result of trying the store through a new bridge, and its two values for a store that fails.
RECHECK = "recheck"
READS_FAIL, WRITES_FAIL = "reads-fail", "writes-fail"


class Finding(TypedDict, total=False):
    rule: str
    reason: str
    kind: str  # fault, doubt, setting or note
    figure: str  # of a doubt


class Summary(TypedDict, total=False):
    """Older programs, and runs that ended early, leave keys out. docs/results.md explains them."""

    verdict: str
    reasons: list[str]
    findings: list[Finding]
    checked: list[dict[str, str]]
    bottleneck: dict[str, str]
    connection_advice: dict[str, Any]
    busiest_threads: list[dict[str, Any]]
    server_cpu: list[dict[str, Any]]
    bridge_cpu: list[dict[str, Any]]
    flags: dict[str, str]
    workload: dict[str, str]
    commit: str
    host: dict[str, Any]
    clients: int
    measured_secs: float
    ops_per_sec: float
    reads_per_sec: float
    writes_per_sec: float
    in_progress_mean: float
    hit_rate: float
    errors: int
    unknown_ops: int
    failed_share: float
    verified: int
    verify_failures: int
    bytes_sent: int
    bytes_received: int
    counts: dict[str, int]
    latency_us: dict[str, float]
    latency_parts_us: dict[str, dict[str, float]]
    latency_by_kind_us: dict[str, dict[str, float]]
    per_server: list[dict[str, Any]]
    nodes: list[dict[str, Any]]
    offered: dict[str, Any] | None
    cluster: dict[str, Any]
    audit: dict[str, Any]
    deployment: dict[str, Any]
    violation: dict[str, Any]
    member_reads: dict[str, Any]
    pauses: list[list[float]]
    has_hang_ups: bool
    has_error_replies: bool
    has_store_failed: bool
    has_wrong_order: bool
    has_partial_audit: bool
    # The launcher adds these.
    events: list[dict[str, Any]]
    hardware: dict[str, dict[str, Any]]
    store: dict[str, str]
    server_args: list[str]
    projection: dict[str, Any]
    programs: dict[str, str]


def is_before_0_1_2(summary: Summary) -> bool:
    """Whether the summary is from a client that overstates the total latency."""
    return "latency_by_kind_us" not in summary


def has_missed_rate(summary: Summary) -> bool:
    """Whether an open loop did not reach its offered rate. A failed operation counts as missed."""
    if "rate" in summary.get("flags", {}) and summary.get("failed_share"):
        return True
    return any(finding["rule"] == "rate-missed" for finding in summary.get("findings", ()))
