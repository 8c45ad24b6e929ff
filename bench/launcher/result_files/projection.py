"""Pure: projects the rate of a rehearsal onto the real nodes, or says why it cannot.

Multiplying a rate by the testbed's scale speeds up everything, also CPUs, disks, timers and round trips. Real nodes have only
faster links. So a run has a projection only if a link limited it, and if nothing else would limit the projected rate.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass

from bench.launcher.machines.testbeds import Testbed
from plots.summary import Summary

# A server with less of its expected share may have a growing queue, which does not slow the other servers yet.
SHARE_RATIO_MIN = 0.95


@dataclass(frozen=True)
class Projection:
    """The key `projection` of summary.json. It has a rate or a reason."""

    ops_per_sec: float | None = None
    reason: str | None = None

    def text(self, testbed: Testbed) -> str:
        if self.ops_per_sec is None:
            return f"none: {self.reason}"
        return f"{self.ops_per_sec / 1e6:.3g} M ops/s on {testbed.name}, if its CPUs keep up: the measured rate x {testbed.scale}"


def obstacle(run: Summary, testbed: Testbed) -> str | None:
    """The reason that a run has no projection, whatever CPU time it needs."""
    if run["verdict"] == "INVALID":
        return "the run is INVALID"
    if "bottleneck" not in run:
        return "these programs do not report what limited the run"
    if run["bottleneck"]["kind"] != "link":
        return "no link limited the run"
    if run["cluster"] or run["offered"]:
        return "the timers of a cluster and of --rate do not scale with the links"
    if any("sync" in server["settings"] for server in run["per_server"]):
        return "disks do not scale with the links"
    if run["counts"]["misses"]:
        return "gets missed, and a higher rate would change the hit rate"
    if any(server["share"] < SHARE_RATIO_MIN * (server["expected_share"] or 0) for server in run["per_server"]):
        return "a server got less than its share, so its queue may be growing: warm up and measure longer"
    if run["latency_parts_us"]["service"]["mean"] / testbed.scale < testbed.round_trip_us:
        return f"too few operations are in flight to fill real links at a round trip of {testbed.round_trip_us / 1e3:g} ms"
    return None


def project(run: Summary, calibration: Summary, testbed: Testbed, threads_max: dict[str, int]) -> Projection:
    """The projection of a run without an `obstacle`.

    `calibration` is the same job without slow links. `threads_max` has the threads that the flags leave each role.
    """
    rate = run["ops_per_sec"] * testbed.scale
    if len(calibration["nodes"]) != len(run["per_server"]) + run["clients"] or not calibration["ops_per_sec"]:
        return Projection(reason="the calibration did not measure the CPU time of all programs")
    slowdown = testbed.thread_slowdown * rate / calibration["ops_per_sec"]
    busiest_shares = {"client": 1 / run["clients"], "server": max(server["share"] for server in run["per_server"])}
    threads_by_node: dict[str, float] = defaultdict(float)
    for program in calibration["nodes"]:
        role = program["role"]
        threads = slowdown * program["usage"]["process_cpu_secs"] / program["usage"]["secs"]
        threads = max(threads, rate * busiest_shares[role] / testbed.thread_ops_per_sec_max)
        if threads > threads_max[role]:
            return _too_slow(testbed, role, threads_max[role])
        threads_by_node[program["name"]] += threads
    if max(threads_by_node.values()) > testbed.threads:
        return _too_slow(testbed, "node", testbed.threads)
    return Projection(ops_per_sec=rate)


def _too_slow(testbed: Testbed, whose: str, threads: int) -> Projection:
    return Projection(reason=f"the CPUs of {testbed.name} could not follow: a {whose} would need more than its {threads} thread(s)")
