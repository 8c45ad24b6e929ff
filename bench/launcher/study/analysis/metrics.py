"""Pure: the figures that a study reads from a run's summary. A new one is a line of METRICS."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Literal

from plots import deployment
from plots.summary import Summary
from plots.workload import KINDS

# The course record as published: its rate, its nodes (m510), and its workload in the words of a summary.
RECORD_OPS_PER_SEC = 31.3e6
RECORD_NODES = 8
RECORD_WORKLOAD = {
    "mix": "read=0.95,update=0.05", "chooser": "zipf", "theta": "0.99", "records": "1000000", "value_bytes": "128",
    "key_style": "decimal", "scatter": "false",
}  # fmt: skip
RECORD_FLAGS = {"load": "true", "verify": "true"}
# The only other settings that a run with a ratio to the record may have. None of them changes the operations or their results.
RECORD_MAY_DIFFER = {
    "name", "line", "fingerprint", "value_check", "hosts", "seed", "secs", "warmup-secs", "operations", "shares-machine",
    "default-load", "cluster-load", "rate-load", "tasks", "batch-size", "window", "in-flight", "connections", "threads", "dedup-answers",
    "audit", "check-linearizability", "server-time", "reduced-load",
}  # fmt: skip


@dataclass(frozen=True)
class Metric:
    """A figure of a run."""

    read: Callable[[Summary], Any]  # None, or an error, if the summary lacks it
    # Whether INVALID runs count too: without them a failure rate would always be 0, and faults would cost nothing.
    of_invalid: bool = False

    def of(self, summary: Summary | None) -> float | None:
        try:
            found = None if summary is None else self.read(summary)
        except (KeyError, TypeError, ValueError, ZeroDivisionError):
            return None
        return float(found) if isinstance(found, (int, float)) else None


def _latency(name: str) -> Metric:
    return Metric(lambda run: run["latency_us"][name])


def _percentiles(key: Literal["latency_parts_us", "latency_by_kind_us"], name: str) -> dict[str, Metric]:
    """Of a part of the latency, or of a kind of operation."""
    return {f"{name}_p50_us": Metric(lambda run: run[key][name]["p50"]), f"{name}_p99_us": Metric(lambda run: run[key][name]["p99"])}


def _with_events(read: Callable[[Summary], Any]) -> Metric:
    """A figure of runs that had events."""
    return Metric(lambda run: read(run) if run["events"] else None, of_invalid=True)


def _measured_ops(run: Summary) -> float:
    return run["ops_per_sec"] * run["measured_secs"]


def _cpu_ns_per_op(run: Summary) -> float | None:
    """CPU time of all programs."""
    nodes = run["nodes"]
    if not nodes:
        return None
    bridge_secs = deployment.bridge_cores(run) * run["measured_secs"]
    return (sum(node["usage"]["process_cpu_secs"] for node in nodes) + bridge_secs) * 1e9 / _measured_ops(run)


def _failure_rate(run: Summary) -> float:
    """The share of operations that were refused, lost or answered wrongly.

    It is that of the whole run, but another store's refusals and losses count only in the measured window.
    """
    answered = sum(server["answered"][kind] for server in run["per_server"] for kind in ("gets", "puts", "deletes"))
    lost = run["errors"] + run["unknown_ops"]
    lost_share = run.get("failed_share", lost / (lost + answered))
    return lost_share + run["verify_failures"] / (lost + answered)


def _shares(run: Summary, key: str) -> list[float]:
    """Empty behind a bridge, which hides each server's operations."""
    return [] if deployment.bridged_servers(run) else [server[key] for server in run["per_server"]]


def _record_ratio(run: Summary) -> float | None:
    """None unless the run is the record's workload on as many nodes."""
    settings = {name: value for name, value in (run["workload"] | run["flags"]).items() if name not in RECORD_MAY_DIFFER}
    has_same_work = RECORD_FLAGS | settings == RECORD_FLAGS | RECORD_WORKLOAD and run.get("hit_rate", 1) == 1
    if not has_same_work or deployment.node_count(run) != RECORD_NODES:
        return None
    if deployment.scale(run):
        projected = deployment.projected_rate(run)
        return projected and projected / RECORD_OPS_PER_SEC
    return None if _is_one_machine(run) else run["ops_per_sec"] / RECORD_OPS_PER_SEC


def _is_one_machine(run: Summary) -> bool:
    shares_machine = any((server.get("told") or {}).get("on_client_machine") for server in run["per_server"])
    return deployment.on_loopback(run) or (shares_machine and not deployment.of(run).get("colocated"))


# Times are microseconds unless the name says otherwise.
METRICS = {
    "throughput": Metric(lambda run: run["ops_per_sec"]),
    "latency_mean_us": _latency("mean"),
    "latency_p50_us": _latency("p50"),
    "latency_p95_us": _latency("p95"),
    "latency_p99_us": _latency("p99"),
    "latency_p999_us": _latency("p999"),
    "hit_rate": Metric(lambda run: run["hit_rate"]),
    "hottest_server_share": Metric(lambda run: max(_shares(run, "share"))),
    "hottest_server_expected_share": Metric(lambda run: max(_shares(run, "expected_share"))),
    # Of the measured window, in both directions.
    "bytes_per_op": Metric(lambda run: (run["bytes_sent"] + run["bytes_received"]) / _measured_ops(run)),
    "cpu_ns_per_op": Metric(_cpu_ns_per_op),
    "failure_rate": Metric(_failure_rate, of_invalid=True),
    "longest_pause_secs": Metric(lambda run: run["cluster"]["retries"]["longest_pause_secs"], of_invalid=True),
    # The longest recovery of the throughput after an event; none if it did not recover.
    "recovery_secs": _with_events(lambda run: max(event["recovery_secs"] for event in run["events"])),
    "failed_ops": _with_events(lambda run: run["errors"]),
    "unknown_ops": _with_events(lambda run: run["unknown_ops"]),
    "lost_writes": _with_events(lambda run: run["audit"]["lost"]),
    "wrong_values": _with_events(lambda run: run["verify_failures"]),
    # Only on a testbed: the projected rate.
    "scaled_throughput": Metric(deployment.projected_rate),
    "record_ratio": Metric(_record_ratio),
    # Over the mean of all servers.
    "hottest_server_load": Metric(lambda run: max(_shares(run, "share")) * len(run["per_server"])),
    # The launcher chooses a count that the point leaves open.
    "servers_used": Metric(lambda run: deployment.counts(run)["servers"], of_invalid=True),
    "clients_used": Metric(lambda run: deployment.counts(run)["clients"], of_invalid=True),
    # Operations in flight, as measured.
    "in_progress_mean": Metric(lambda run: run["in_progress_mean"]),
    "latency_p90_us": _latency("p90"),
    # The time on the wire and in the server, and with --server-time the server's part of it.
    **_percentiles("latency_parts_us", "service"),
    **_percentiles("latency_parts_us", "server"),
    **{name: metric for kind in KINDS for name, metric in _percentiles("latency_by_kind_us", kind).items()},
}
