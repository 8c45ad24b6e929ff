"""Measures batchkv with and without replication, and replicated Redis and etcd, in turns on this machine.

All stores keep their data in memory. Redis has two replicas, and each batch with a write waits for one of them (WAIT 1).
Three members of etcd execute each batch as one transaction over HTTP. These two are compared with a cluster that has the same
operations in flight; `stores` also searches each one's best form. Two more measurements follow: the latency of a single put at
low load, and the cost of an idle cluster of three.
"""

from __future__ import annotations

from functools import partial
from pathlib import Path
from statistics import median

from bench.launcher.common.errors import LaunchError
from bench.launcher.common.terminal import say
from bench.launcher.other_stores.known_stores import BATCHKV
from bench.launcher.study.cluster_studies import idle
from bench.launcher.study.engine import logout, measurement, progress, time_estimate
from bench.launcher.study.engine.measurement import Summary
from bench.launcher.study.stores_study import servers
from bench.launcher.study.stores_study.store_catalog import STORES

STANDARD_JOB = "--tasks 128 --batch-size 8192 --warmup-secs 2"
EQUAL_JOB = "--batch-size 512 --tasks 32 --in-flight 16384 --records 100000 --warmup-secs 1"
# Each row's other store, and its flags of run-cluster.sh.
ROWS: dict[str, tuple[str | None, str]] = {"one server, 1 replica, B": (None, f"--servers 1 --replicas 1 {STANDARD_JOB}")} | {
    f"{name}, {workload}": (store, f"{flags} --workload {workload}")
    for workload in "BA"
    for name, store, flags in (
        ("static", None, STANDARD_JOB),
        ("3 servers, 3 replicas", None, f"--servers 3 --replicas 3 {STANDARD_JOB}"),
        ("3 replicas, equal load", None, f"--servers 3 --replicas 3 {EQUAL_JOB} --tasks 1"),
        ("redis, WAIT 1", "redis-replicated", f"{EQUAL_JOB} --target-options wait=1,multi"),
        ("etcd", "etcd-replicated", EQUAL_JOB),
    )
}
# A row, and the row that it is divided by.
RATIOS = [("one server, 1 replica, B", "static, B")] + [
    (f"{name}, {workload}", f"{base}, {workload}")
    for name, base in (("3 servers, 3 replicas", "static"), ("3 replicas, equal load", "redis, WAIT 1"), ("3 replicas, equal load", "etcd"))
    for workload in "BA"
]
LOW_LOAD = "--replicas 3 --mix update=1 --records 100000 --batch-size 1 --tasks 4 --rate 500"


def main(argv: list[str]) -> int:
    parser = measurement.parser("replication-cost", __doc__ or "", "--programs")
    parser.add_argument("--rounds", type=int, default=3, help="runs of each (3)")
    parser.add_argument("--secs", type=int, default=5, help="measured seconds of a run (5)")
    typed = parser.parse_args(argv)
    for store, package in (("redis-replicated", "redis-server"), ("etcd-replicated", "etcd-server")):
        if not servers.installed(store):
            raise LaunchError(f"{STORES[store].program} is missing: sudo apt-get install {package}")
    round_secs = sum(time_estimate.of_run([*flags.split(), "--secs", str(typed.secs)]) for _, flags in ROWS.values())
    logout.announce(progress.duration(typed.rounds * round_secs + typed.secs + idle.IDLE_SECS))
    programs, files = measurement.programs(typed), typed.studies.absolute() / "replication-cost"
    turns = {name: partial(run, programs, store, f"{flags} --secs {typed.secs}") for name, (store, flags) in ROWS.items()}
    runs = measurement.in_turns(typed.rounds, turns, files, lambda run: f"{run['in_progress_mean']:,.0f} in flight  {run['verdict']}")
    say(f"\nmedians of {typed.rounds} rounds")
    for line in ratios(runs):
        say(line)
    latency = run(programs, None, f"{LOW_LOAD} --secs {typed.secs}", files / "low-load")["latency_us"]
    say(f"one put at 500 per second: p50 {latency['p50'] / 1e3:.2f} ms, p99 {latency['p99'] / 1e3:.2f} ms")
    say(idle.measure(programs, servers=3, replicas=3))
    # Other stores may lose operations under overload; batchkv may not.
    return int(any(len(runs[name]) < typed.rounds for name, (store, _) in ROWS.items() if store is None))


def run(programs: Path, store: str | None, flags: str, files: Path) -> Summary:
    return measurement.run_programs(programs, ["--local", "--store", store or BATCHKV, *flags.split()], files)


def ratios(runs: dict[str, list[Summary]]) -> list[str]:
    """The ratios of the median throughputs, except those of a row without a run."""
    rates = {name: median(summary["ops_per_sec"] for summary in summaries) for name, summaries in runs.items() if summaries}
    return [f"{name:<26} {rates[name] / rates[base]:>9.3f} times {base}" for name, base in RATIOS if {name, base} <= rates.keys()]
