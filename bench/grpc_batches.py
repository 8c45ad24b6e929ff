"""Measures the CPU time that a key of a gRPC batch costs: in the server, and in a Python client that is generated from proto/.

Needs a release build, and the packages that ./test.sh installs into .venv.
"""

from __future__ import annotations

import argparse
import random
import subprocess
import sys
import tempfile
import time
from importlib import import_module
from pathlib import Path
from statistics import median

import grpc
from grpc_tools import protoc

from bench.launcher.programs.tools import CHECKOUT
from bench.launcher.study.cluster_studies.idle import cpu_secs

RECORDS = 100_000
BATCH = 1000
VALUE = b"v" * 128


def measure(address: str, server: int, args: argparse.Namespace) -> list[tuple[float, float, float]]:
    """For each round: microseconds a key by the clock, of the server's CPU time, and of the client's."""
    messages, services = (import_module(f"batchkv.v1.raw_kv_pb2{part}") for part in ("", "_grpc"))
    store = services.RawKVStub(grpc.insecure_channel(address))
    keys = [b"%d" % record for record in range(RECORDS)]
    random.Random(1).shuffle(keys)
    requests = []
    for start in range(0, RECORDS, BATCH):
        batch = keys[start : start + BATCH]
        puts = [messages.Operation(put=messages.KeyValue(key=key, value=VALUE)) for key in batch]
        store.RawBatch(messages.RawBatchRequest(operations=puts))
        requests.append(messages.RawBatchRequest(operations=[messages.Operation(get=key) for key in batch]))

    def clocks() -> tuple[float, float, float]:
        return time.monotonic(), cpu_secs(server), time.process_time()

    rounds = []
    for _ in range(args.rounds):
        before, batches = clocks(), 0
        while time.monotonic() < before[0] + args.secs:
            results = store.RawBatch(requests[batches % len(requests)]).results
            if len(results) != BATCH or results[batches % BATCH].value != VALUE:
                raise SystemExit("a get did not return the stored value")
            batches += 1
        wall, of_server, of_client = ((end - begin) * 1e6 / batches / BATCH for begin, end in zip(before, clocks(), strict=True))
        rounds.append((wall, of_server, of_client))
    return rounds


def main() -> None:
    parser = argparse.ArgumentParser(prog=".venv/bin/python -m bench.grpc_batches", description=__doc__)
    parser.add_argument("--rounds", type=int, default=5, help="runs (5)")
    parser.add_argument("--secs", type=int, default=2, help="seconds of a run (2)")
    parser.add_argument("--programs", type=Path, default=CHECKOUT / "target/release", help="a release build (target/release)")
    args = parser.parse_args()
    command = [args.programs / "batchkv-server", "--listen", "127.0.0.1:0", "--grpc-listen", "127.0.0.1:0"]
    with tempfile.TemporaryDirectory() as generated, subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        try:
            outputs = (f"--python_out={generated}", f"--grpc_python_out={generated}")
            protoc.main(["protoc", f"--proto_path={CHECKOUT / 'proto'}", *outputs, "batchkv/v1/raw_kv.proto"])
            sys.path.insert(0, generated)
            address = next(line for line in server.stdout or () if line.startswith("grpc ")).split()[-1]
            rounds = measure(address, server.pid, args)
        finally:
            server.terminate()
    wall, of_server, of_client = (median(figures) for figures in zip(*rounds, strict=True))
    print(f"{BATCH} gets a batch, us a key: {wall:.2f} by the clock; CPU: server {of_server:.2f}, client {of_client:.2f}")


if __name__ == "__main__":
    main()
