#!/usr/bin/env python3
"""Random schedules of combined faults against real clusters, while clients write to few keys in small batches.

    sudo tests/nemesis.py --seeds 1..30                    # a quarter of an hour: two clusters a minute
    sudo tests/nemesis.py --seeds 17..18 --servers 5       # one seed; a failed seed prints this command

Each seed is a run of run-cluster.sh with --isolate. Its faults are:

- servers that are killed or stopped, and restarted
- pauses, slow links, and leadership transfers
- cuts in both directions or one, sometimes with a client on a server's side
- if libfaketime is installed (apt-get install faketime), servers' system clocks that jump by up to an hour

At the end, all faults are healed. The client checks every history and reads back all acknowledged writes, and the
cluster must be complete again QUIET_SECS later. Operations of unknown outcome are counted, but are no error: combined
faults may leave a partition without a majority for longer than clients wait. At most one server in a run loses its
data, so that a majority of every group keeps it, including the directory's.

Meanwhile Redis clients get and set keys of their own at random members, including those that are cut off from their
peers. Each key's history must be linearizable, and every member must have answered. The run's directory keeps that
history as redis-history.csv.

With programs that contain a deliberate error (`cargo build --workspace --features batchkv-server/mutants`, --bin-dir
target/debug), --mutant NAME measures how long it takes to detect that error: EarlyAcknowledgement, SequencesIgnored,
UnconfirmedRead, ReadBeforeApplied, ImageWithoutStreams, EarlierConfirmation, CommitOfOlderTerm,
FollowerReadBeforeApplied.
"""

from __future__ import annotations

import argparse
import csv
import json
import os
import random
import shlex
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import astuple, dataclass, fields
from pathlib import Path

import false_clocks
from nemesis_redis import judge_history, redis_clients
from register_history import Operation

CHECKOUT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(CHECKOUT))

from bench.launcher.deployments.cluster import STATUS_BEGIN, STATUS_END  # noqa: E402
from bench.launcher.deployments.cluster_admin import missing  # noqa: E402
from bench.launcher.programs.names import ADMIN_BINARY, CLIENT_BINARY, SERVER_BINARY  # noqa: E402
from bench.launcher.programs.tools import build  # noqa: E402

REPLICAS = 3
FAULT_SECS = 9
# The time limit from the last heal until the cluster must be complete.
QUIET_SECS = 10
NOT_WHOLE = "not whole"
NOT_STARTED = "the cluster did not start"
LASTS_SECS = (0.3, 3.0)
PAUSE_BETWEEN_SECS = (0.1, 1.2)
TARGETS = ("leader", "follower", "directory", "random")
# These rules do not point to an error of the store if a partition had no majority for a while.
UNDECIDED = ("unknown", "refused")
# These rules assume that the servers have no other client than the benchmark.
INAPPLICABLE = ("served-otherwise", "files-do-not-fit")
# A server's system clock follows a file of its own in this directory; its monotonic clock is unchanged.
ON_FALSE_TIME = """#!/bin/sh
echo +0 >{directory}/clock-$$
export LD_PRELOAD={library} FAKETIME_DONT_FAKE_MONOTONIC=1 FAKETIME_CACHE_DURATION=1
export FAKETIME_TIMESTAMP_FILE={directory}/clock-$$
exec {program} "$@"
"""
CLOCK_STEP_SECS = 3600
# Each server has its own network namespace, where this port is free.
REDIS_PORT = 6379
POLL_SECS = 0.1
LOAD = (
    "--clients 2 --records 64 --chooser uniform --mix read=0.5,update=0.4,rmw=0.1 --batch-size 6 --tasks 12 --threads 1 "
    "--value-bytes 16..64 --warmup-secs 1 --check-linearizability 1 --partitions 8"
)


def schedule(seed: int, servers: int) -> list[str]:
    """The events of a seed, in the form of --event."""
    draw = random.Random(f"nemesis {seed} {servers}")
    events = []
    forgets = draw.choice(("kill", "kill", "stop", None))
    if forgets:
        at = draw.uniform(1, FAULT_SECS - 4)
        events.append((at, f"{forgets} {draw.choice(TARGETS)}"))
        events.append((at + draw.uniform(0.2, 3), "restart"))
    at = 0.5
    while (at := at + draw.uniform(*PAUSE_BETWEEN_SECS)) < FAULT_SECS - LASTS_SECS[0]:
        secs = min(draw.uniform(*LASTS_SECS), FAULT_SECS - at)
        events.append((at, _fault(draw, servers, secs)))
    events.append((FAULT_SECS, "heal"))
    return [f"{at:.2f}s {what}" for at, what in sorted(events)]


def _fault(draw: random.Random, servers: int, secs: float) -> str:
    kind = draw.choice(("pause", "cut", "cut", "cut one way", "slow", "transfer", "transfer"))
    if kind == "pause":
        return f"pause {draw.choice(TARGETS)} {secs:.2f}s"
    if kind == "slow":
        return f"slow {draw.randrange(servers)} {draw.choice((20_000, 100_000, 500_000))}"
    if kind == "transfer":
        return kind
    numbers = [str(number) for number in range(servers)]
    draw.shuffle(numbers)
    some = draw.randrange(1, servers)
    link = ">" if kind == "cut one way" else "|"
    # A client that is cut off with an old leader does not learn of the new one.
    beside = draw.choice(("", "", ",client1"))
    return f"cut {','.join(numbers[:some])}{beside}{link}{','.join(numbers[some:])} {secs:.2f}s"


@dataclass
class Verdict:
    """The result of a run."""

    faults: list[str]
    words: str


def judge(run_dir: Path, servers: int) -> Verdict:
    """The store's errors in a run, and further remarks about it."""
    try:
        summary = json.loads((run_dir / "summary.json").read_text())
        status = json.loads((run_dir / STATUS_END).read_text())
    except (OSError, ValueError) as error:
        return Verdict([f"no results: {error}"], "no results")
    faults = [
        f"{finding['rule']}: {finding['reason']}"
        for finding in summary["findings"]
        if _is_invalid(finding["rule"], summary) and finding["rule"] not in UNDECIDED + INAPPLICABLE
    ]
    faults += [f"{NOT_WHOLE} {QUIET_SECS} s after the last heal: {fault}" for fault in missing(status, servers, REPLICAS)]
    retries, audit = summary["cluster"]["retries"], summary["audit"]
    checked = summary["linearizability"]["window"] or {"operations": 0}
    words = (
        f"{checked['operations']:,} operations in histories, {audit['covered']:,} writes audited, {summary['unknown_ops']} "
        f"unknown, {summary['errors']} refused, {retries['resent']:,} resent, longest pause "
        f"{retries['longest_pause_secs']:.2f} s"
    )
    return Verdict(faults, words)


def _is_invalid(rule: str, summary: dict) -> bool:
    """Whether a rule makes a run INVALID: those rules come before the first one that only qualifies a run."""
    rules = [checked["rule"] for checked in summary["checked"]]
    return rule not in rules or rules.index(rule) < rules.index("crowded")


@contextmanager
def false_time(programs: Path, seed: int) -> Iterator[Path]:
    """The programs, with servers whose system clocks jump, one at a time; without libfaketime, the programs are
    unchanged.
    """
    library = false_clocks.find_library("libfaketime.so.1")
    if library is None:
        yield programs
        return
    over, draw = threading.Event(), random.Random(f"clocks {seed}")

    def step(directory: Path) -> None:
        while not over.wait(draw.uniform(0.2, 2)):
            if clocks := sorted(directory.glob("clock-*")):
                offset = draw.randint(-CLOCK_STEP_SECS, CLOCK_STEP_SECS)
                draw.choice(clocks).write_text(f"{offset:+d}\n")

    with tempfile.TemporaryDirectory(prefix="batchkv-nemesis-") as name:
        directory = Path(name)
        for program in ("batchkv-client", "batchkv-admin"):
            (directory / program).symlink_to(programs / program)
        server = directory / "batchkv-server"
        script = ON_FALSE_TIME.format(directory=directory, library=library, program=programs / server.name)
        server.write_text(script)
        server.chmod(0o755)
        stepping = threading.Thread(target=step, args=(directory,))
        stepping.start()
        try:
            yield directory
        finally:
            over.set()
            stepping.join()
            for clock in directory.glob("clock-*"):
                pid = clock.name.removeprefix("clock-")
                # Another process may have got the id of a server that has ended.
                if not Path("/proc", pid).exists():
                    false_clocks.remove_leftovers(int(pid))


def check_redis(latest: Path, seed: int, has_ended: Callable[[], bool]) -> Verdict:
    """Runs Redis clients for as long as the benchmark's clients run, and judges their history."""

    def appears(name: str) -> bool:
        while not has_ended() and not (latest / name).exists():
            time.sleep(POLL_SECS)
        return not has_ended()

    if not appears(STATUS_BEGIN):
        return Verdict([NOT_STARTED], "no Redis operations")
    status = json.loads((latest / STATUS_BEGIN).read_text())
    members = [server["address"].rpartition(":")[0] for server in status["servers"]]
    with redis_clients([(member, REDIS_PORT) for member in members], seed) as (history, errors):
        appears(STATUS_END)
    with (latest / "redis-history.csv").open("w", newline="") as file:
        table = csv.writer(file)
        table.writerow(field.name for field in fields(Operation))
        table.writerows(map(astuple, sorted(history, key=lambda operation: operation.begin)))
    faults, words = judge_history(history, members)
    return Verdict(errors + faults, words)


def run(seed: int, servers: int, logs: Path, programs: Path, mutant: str | None) -> Verdict:
    """Executes one seed."""
    reads = random.Random(f"reads {seed}").choice(("confirm", "lease"))
    words = ["--servers", str(servers), "--replicas", str(REPLICAS), "--local", "--isolate", "--no-plots"]
    words += ["--logs", str(logs), "--secs", str(FAULT_SECS + QUIET_SECS), "--seed", str(seed)]
    words += ["--server-args", f"--reads {reads} --dead-secs 5 --resp-listen 0.0.0.0:{REDIS_PORT}", *LOAD.split()]
    for event in schedule(seed, servers):
        words += ["--event", event]
    environment = os.environ | ({"BATCHKV_MUTANT": mutant} if mutant else {})
    latest = logs / "latest"
    if latest.is_symlink():  # It would give the Redis clients the addresses of the previous run.
        latest.unlink()
    with false_time(programs, seed) as directory, ThreadPoolExecutor(1) as pool:
        command = [str(CHECKOUT / "run-cluster.sh"), *words, "--bin-dir", str(directory)]
        launch = pool.submit(subprocess.run, command, capture_output=True, text=True, check=False, env=environment)
        redis = check_redis(latest, seed, launch.done)
    if NOT_STARTED in redis.faults:
        return Verdict([NOT_STARTED, launch.result().stderr], shlex.join(words))
    native = judge(latest, servers)
    return Verdict(native.faults + redis.faults, f"{native.words}; {redis.words}")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seeds", default="1..3", help="FIRST..BEHIND")
    parser.add_argument("--servers", default="3,5", help="sizes of clusters, with commas")
    parser.add_argument("--bin-dir", type=Path, help="programs that are not to be built")
    parser.add_argument("--logs", default="logs/nemesis", type=Path, help="where results go")
    parser.add_argument("--mutant", help="a fault that the server was built with; ends when it is found")
    args = parser.parse_args()
    first, _, behind = args.seeds.partition("..")
    programs = (args.bin_dir or build((SERVER_BINARY, CLIENT_BINARY, ADMIN_BINARY))).resolve()
    began, failed = time.monotonic(), 0
    for seed in range(int(first), int(behind)):
        for servers in map(int, args.servers.split(",")):
            verdict = run(seed, servers, CHECKOUT / args.logs, programs, args.mutant)
            print(f"seed {seed}, {servers} servers: {verdict.words}", flush=True)
            for fault in verdict.faults:
                print(f"  FAILED: {fault}")
            if not verdict.faults:
                continue
            failed += 1
            print(f"  again: sudo tests/nemesis.py --seeds {seed}..{seed + 1} --servers {servers}", flush=True)
            if args.mutant and NOT_STARTED not in verdict.faults:
                print(f"{args.mutant} was found after {time.monotonic() - began:.0f} s")
                return 0
    return 1 if failed or args.mutant else 0


if __name__ == "__main__":
    sys.exit(main())
