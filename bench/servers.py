"""Measures the cost of a server in a large cluster on this machine, unreplicated and with three replicas, and tests
the cluster.

The cluster first runs without load. Then a second cluster is loaded, and one of its servers is drained meanwhile. If
the cluster is replicated, another server is killed before that. The exit code is 1 if an operation failed or stayed
unknown, or an acknowledged write was lost.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import time
from pathlib import Path

from bench import cluster_run
from bench.cluster import idle_cluster
from bench.launcher.cluster import missing, uneven

# The time limit for a cluster to spread its partitions.
SPREAD_SECS = 120
LOAD = "--workload B --records 100000 --warmup-secs 1 --threads 1"


def spread(admin: Path, seed: str, servers: int, replicas: int) -> float:
    """Waits until all partitions are in their places; returns the seconds that this took."""
    began = time.monotonic()
    while True:
        asked = subprocess.run([admin, "--hosts", seed, "status", "--json"], capture_output=True, text=True, check=True)
        status = json.loads(asked.stdout)
        moving = missing(status, servers, replicas) or uneven(status)
        took = time.monotonic() - began
        if not moving:
            return took
        if took > SPREAD_SECS:
            raise SystemExit(f"not spread after {SPREAD_SECS} s: {moving}")
        time.sleep(0.1)


def idle(args: argparse.Namespace, replicas: int) -> str:
    began = time.monotonic()
    founding = ("--replicas", str(replicas), "--partitions", str(args.partitions))
    with idle_cluster(args.programs, args.servers, founding) as cluster:
        started = time.monotonic() - began
        moved = spread(args.programs / "batchkv-admin", cluster.seed, args.servers, replicas)
        cores, resident = cluster.usage()
    return (
        f"started in {started:.1f} s, spread {moved:.1f} s later; idle a server takes {cores / args.servers:.2%} of a core "
        f"and at most {resident:.0f} MiB"
    )


def busy(args: argparse.Namespace, replicas: int) -> tuple[str, bool]:
    """A summary of a load, and whether every operation was answered and no acknowledged write was lost."""
    events = [f"{args.secs / 2:g}s drain 1"]
    if replicas > 1:
        events.insert(0, f"{args.secs / 4:g}s kill follower")
    words = f"{LOAD} --servers {args.servers} --replicas {replicas} --partitions {args.partitions} --secs {args.secs}"
    summary = cluster_run.summary(words.split(), args.programs, events)
    lost = summary["audit"]["lost"]
    faults = (summary["errors"], summary["unknown_ops"], lost)
    told = (
        f"busy: {summary['ops_per_sec'] / 1e6:.2f} M ops/s, longest pause "
        f"{summary['cluster']['retries']['longest_pause_secs']:.2f} s; {faults[0]} refused, {faults[1]} unknown, {lost} lost"
    )
    return told, not any(faults)


def main() -> int:
    parser = argparse.ArgumentParser(
        prog="bench/servers.sh", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--servers", type=int, default=20, help="how many (20)")
    parser.add_argument("--partitions", type=int, default=64, help="of the cluster, a power of two (64)")
    parser.add_argument("--secs", type=int, default=20, help="seconds of a load (20)")
    parser.add_argument(
        "--programs", type=Path, default=cluster_run.CHECKOUT / "target/release", help="a release build (target/release)"
    )
    args = parser.parse_args()
    is_well = True
    for replicas in (1, 3):
        print(f"{args.servers} servers, {replicas} replicas: {idle(args, replicas)}", flush=True)
        told, is_answered = busy(args, replicas)
        print(f"{args.servers} servers, {replicas} replicas: {told}", flush=True)
        is_well &= is_answered
    return 0 if is_well else 1


if __name__ == "__main__":
    sys.exit(main())
