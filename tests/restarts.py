#!/usr/bin/env python3
"""Restarts the servers of a cluster under load, as operators and supervisors do, and checks that no data is lost.

    tests/restarts.py --secs 600
    tests/restarts.py --secs 60 --sync interval:100ms --servers 5 --seed 7

Every start of a server uses the same command line. While a client writes, the script ends the servers by SIGTERM or
by SIGKILL. It ends them one after the other, each when `batchkv-admin status --wait` says that it may be stopped, or
all at once. At the end, the client reads back all its writes, and the script compares the replicas.
"""

from __future__ import annotations

import argparse
import json
import random
import signal
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(CHECKOUT))

from bench.launcher.machines.preflight import local_ports  # noqa: E402 (found by the line above)

WAIT_SECS = 300
# A server that is asked to end may wait for others that are being copied to.
END_SECS = 120
LOAD = "--workload A --records 5000 --tasks 8 --batch-size 64 --threads 1 --warmup-secs 1 --audit"


# How all servers were restarted, so that the cluster began anew.
ANEW = "all at once"


class Failed(Exception):
    """A violated guarantee, or a step that did not end in time."""


@dataclass
class Cluster:
    """Servers under a supervisor."""

    programs: Path
    directory: Path
    servers: int
    flags: list[str]
    # The flags with which clients and batchkv-admin connect.
    access: list[str] = field(default_factory=list)
    processes: dict[int, subprocess.Popen[bytes]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.hosts = [f"127.0.0.1:{port}" for port in local_ports(self.servers)]

    def start(self, number: int) -> None:
        """Starts a server, always with the same command line."""
        host = self.hosts[number]
        line = ["--cluster", "--join", ",".join(self.hosts), "--replicas", "3", "--advertise", host, "--listen", host]
        line += ["--data-dir", str(self.directory / f"server{number}"), "--threads", "1", *self.flags]
        with (self.directory / f"server{number}.log").open("ab") as log:
            command = [self.programs / "batchkv-server", *line]
            self.processes[number] = subprocess.Popen(command, stdout=log, stderr=log)

    def end(self, numbers: list[int], how: signal.Signals) -> None:
        """Ends servers at the same time."""
        for number in numbers:
            process = self.processes[number]
            if process.poll() is not None:
                raise Failed(f"server {number} had ended by itself with exit code {process.returncode}: {self.last_words(number)}")
            process.send_signal(how)
        for number in numbers:
            self.processes[number].wait(END_SECS)

    def last_words(self, number: int) -> str:
        lines = (self.directory / f"server{number}.log").read_text(errors="replace").splitlines()
        return " | ".join(lines[-3:])

    def admin(self, *words: str) -> str:
        command = [self.programs / "batchkv-admin", "--hosts", ",".join(self.hosts), *self.access, *words]
        done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=2 * WAIT_SECS)
        if done.returncode != 0:
            logs = "\n".join(f"server {number}: {self.last_words(number)}" for number in self.processes)
            raise Failed(f"{' '.join(words)}: exit code {done.returncode}: {done.stdout}{done.stderr}\n{logs}")
        return done.stdout

    def wait(self) -> None:
        """Waits until the next server may be stopped."""
        self.admin("status", "--wait", str(WAIT_SECS))

    def kill(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()


def restart(cluster: Cluster, draw: random.Random) -> str:
    """One round of restarts; returns its description."""
    how = draw.choice((signal.SIGTERM, signal.SIGKILL))
    order = draw.sample(range(cluster.servers), cluster.servers)
    if draw.random() < 0.3:
        cluster.end(order, how)
        for number in draw.sample(order, len(order)):
            cluster.start(number)
            time.sleep(draw.uniform(0, 0.5))
        cluster.wait()
        return f"{ANEW} by {how.name}"
    for number in order:
        cluster.end([number], how)
        time.sleep(draw.uniform(0, 2))
        cluster.start(number)
        cluster.wait()
    return f"one after the other by {how.name}"


def load(cluster: Cluster, output: Path, secs: int) -> subprocess.Popen[str]:
    """A client that writes for this long, and then reads back its writes."""
    command = [cluster.programs / "batchkv-client", "--hosts", ",".join(cluster.hosts), "--output", str(output), *LOAD.split(), *cluster.access]
    client = subprocess.Popen([*command, "--secs", str(secs)], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    assert client.stdout
    if not any(line.startswith("measuring") for line in client.stdout):
        raise Failed(f"the client has not begun: exit code {client.wait()}")
    return client


def judge(client: subprocess.Popen[str], output: Path, *, may_be_late: bool = False) -> str:
    """The client's findings after it has ended. On a busy machine a cluster that starts anew `may_be_late` for operations,
    which are given up after 10 s. But no write may be lost.
    """
    said, _ = client.communicate(timeout=WAIT_SECS)
    try:
        summary = json.loads((output / "summary.json").read_text())
    except (OSError, ValueError) as error:
        raise Failed(f"no results: {error}: {said}") from error
    audit = summary["audit"]
    found = {"lost": audit["lost"], "verify_failures": summary["verify_failures"]}
    if not may_be_late:
        found |= {"unknown_ops": summary["unknown_ops"], "errors": summary["errors"], "exit code": client.returncode}
    wrong = {name: count for name, count in found.items() if count}
    if wrong or not audit["covered"]:
        raise Failed(f"{wrong}: {audit}: {said[-3000:]}")
    return f"{audit['covered']:,} writes audited"


def run(programs: Path, directory: Path, servers: int, secs: int, seed: int, flags: list[str]) -> str:
    """Restarts the servers of a new cluster for this long; returns a summary."""
    draw = random.Random(seed)
    cluster = Cluster(programs, directory, servers, flags)
    done = []
    try:
        for number in draw.sample(range(servers), servers):
            cluster.start(number)
        cluster.wait()
        client = load(cluster, directory / "results", secs)
        try:
            end = time.monotonic() + secs
            while not done or time.monotonic() < end:
                done.append(restart(cluster, draw))
            audited = judge(client, directory / "results", may_be_late=any(ANEW in it for it in done))
        finally:
            client.kill()
        cluster.admin("verify")
    finally:
        cluster.kill()
    return f"{audited}; {', '.join(done)}"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--secs", type=int, default=60, help="how long servers are restarted")
    parser.add_argument("--servers", type=int, default=3)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--sync", default="always", help="as the servers take it")
    parser.add_argument("--bin-dir", type=Path, default=CHECKOUT / "target/release")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="batchkv-restarts-") as directory:
        try:
            print(run(args.bin_dir, Path(directory), args.servers, args.secs, args.seed, ["--sync", args.sync]))
        except Failed as failed:
            print(f"seed {args.seed}: {failed}", file=sys.stderr)
            return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
