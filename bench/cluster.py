"""Measures the cost of replication for batchkv, and compares it with Redis and etcd as replicated stores, all in
turns on this machine.

All stores keep their data in memory. Redis has two replicas, and each of its batches with a write waits until one
replica has it (WAIT 1). Three members of etcd execute each batch as one transaction over HTTP. Two more measurements
follow: the duration of a single put at low load, and the cost of an idle cluster of three.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from statistics import median

from bench import cleanup, cluster_run
from bench.launcher.errors import LaunchError
from bench.launcher.signals import postponed
from bench.launcher.study import measurement, servers

# The best of 128, 512, 2048 and 8192 operations per batch, each with eight batches under way.
REDIS_JOB = ("--batch-size", "512", "--tasks", "8", "--connections", "8")
ETCD_JOB = (*REDIS_JOB, "--records", "100000")
LOW_LOAD = "--replicas 3 --mix update=1 --records 100000 --batch-size 1 --tasks 4 --rate 500"
IDLE_SECS = 10

# The comparisons: a row, and the row that it is divided by.
RATIOS = (
    ("one server, 1 replica, B", "static, B"),
    ("3 servers, 3 replicas, B", "static, B"),
    ("3 servers, 3 replicas, A", "static, A"),
    ("3 servers, 3 replicas, B", "redis, WAIT 1, B"),
    ("3 servers, 3 replicas, A", "redis, WAIT 1, A"),
    ("3 servers, 3 replicas, B", "etcd, B"),
    ("3 servers, 3 replicas, A", "etcd, A"),
)


def batchkv(args: argparse.Namespace, *words: str) -> float:
    times = ("--secs", str(args.secs), "--warmup-secs", "2")
    return cluster_run.summary([*words, *times], args.programs)["ops_per_sec"]


def other(args: argparse.Namespace, store: str, *words: str) -> float:
    """One run of another store, by the same client."""
    with tempfile.TemporaryDirectory(prefix="batchkv-bench-") as files, servers.running(store, args.programs) as server:
        flags = [*server.words, *words, "--secs", str(args.secs), "--warmup-secs", "1"]
        return measurement.run_client(args.programs, flags, Path(files))["ops_per_sec"]


def stores(args: argparse.Namespace) -> Iterator[tuple[str, Callable[[], float]]]:
    """Each row's name, with a function that does one run of it and returns operations a second."""
    one, three = ("--servers", "1", "--replicas", "1"), ("--servers", "3", "--replicas", "3")
    yield "one server, 1 replica, B", partial(batchkv, args, *one)
    for workload in "BA":
        asked = ("--workload", workload)
        yield f"static, {workload}", partial(batchkv, args, *asked)
        yield f"3 servers, 3 replicas, {workload}", partial(batchkv, args, *three, *asked)
        yield f"redis, WAIT 1, {workload}", partial(other, args, "redis-replicated", *REDIS_JOB, *asked)
        yield f"etcd, {workload}", partial(other, args, "etcd-replicated", *ETCD_JOB, *asked)


def cpu_secs(pid: int) -> float:
    """The processor time that a process has used."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return sum(map(int, fields[11:13])) / os.sysconf("SC_CLK_TCK")


@dataclass(frozen=True)
class Idle:
    """Servers without any load."""

    seed: str  # the address of the first server
    pids: list[int]

    def usage(self) -> tuple[float, float]:
        """The cores that all servers together use during IDLE_SECS, and the largest resident memory of one server, in
        MiB.
        """
        before = sum(map(cpu_secs, self.pids))
        time.sleep(IDLE_SECS)
        cores = (sum(map(cpu_secs, self.pids)) - before) / IDLE_SECS
        pages = [int(Path(f"/proc/{pid}/statm").read_text().split()[1]) for pid in self.pids]
        return cores, max(pages) * os.sysconf("SC_PAGE_SIZE") / 2**20


@contextmanager
def idle_cluster(programs: Path, servers: int = 3, founding: tuple[str, ...] = ("--replicas", "3")) -> Iterator[Idle]:
    """Starts the servers of a cluster, each ready before the next; `founding` are further flags of the first."""
    running: list[subprocess.Popen[str]] = []
    try:
        seed = ""
        for _ in range(servers):
            words = ["--join", seed] if seed else ["--bootstrap", *founding]
            command = [str(programs / "batchkv-server"), "--cluster", *words, "--listen", "127.0.0.1:0"]
            with postponed():
                running.append(subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True))
            ready = next(line for line in running[-1].stdout or () if line.startswith("ready "))
            seed = seed or ready.split()[1]
        yield Idle(seed, [process.pid for process in running])
    finally:
        for process in running:
            process.terminate()
        for process in running:
            process.communicate()


def idle(programs: Path) -> str:
    with idle_cluster(programs) as cluster:
        time.sleep(IDLE_SECS)  # partitions move to their places
        cores, resident = cluster.usage()
    return f"three idle servers take {cores:.1%} of a core, and at most {resident:.0f} MiB each"


def main() -> None:
    parser = argparse.ArgumentParser(
        prog="bench/cluster.sh", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--rounds", type=int, default=3, help="runs of each (3)")
    parser.add_argument("--secs", type=int, default=5, help="measured seconds of a run (5)")
    parser.add_argument(
        "--programs", type=Path, default=cluster_run.CHECKOUT / "target/release", help="a release build (target/release)"
    )
    args = parser.parse_args()
    cleanup.by_signals()
    rates: dict[str, list[float]] = {}
    for number in range(1, args.rounds + 1):
        for name, run in stores(args):
            try:
                rates.setdefault(name, []).append(run())
            except LaunchError as error:
                # Other stores may lose operations under overload. The medians are those of the remaining runs.
                print(f"{number:3} {name:<26} does not count: {error}", flush=True)
                continue
            print(f"{number:3} {name:<26} {rates[name][-1]:>14,.0f} ops/s", flush=True)
    print(f"\nmedians of {args.rounds} rounds")
    for name, base in RATIOS:
        if rates[name] and rates[base]:
            print(f"{name:<26} {median(rates[name]) / median(rates[base]):>9.3f} times {base}")
    latency = cluster_run.summary([*LOW_LOAD.split(), "--secs", str(args.secs)], args.programs)["latency_us"]
    print(f"one put at 500 a second: p50 {latency['p50'] / 1e3:.2f} ms, p99 {latency['p99'] / 1e3:.2f} ms")
    print(idle(args.programs))


if __name__ == "__main__":
    main()
