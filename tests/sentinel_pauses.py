"""Measures how long redis-py, with the settings of docs/redis-clients.md, cannot write after its member is killed or hangs."""

from __future__ import annotations

import argparse
import signal
import statistics
import sys
import tempfile
import threading
import time
from contextlib import suppress
from itertools import count, pairwise
from pathlib import Path

import redis

sys.path.append(str(Path(__file__).resolve().parent.parent))

from documents import fenced_block
from logged_servers import Servers
from support import CHECKOUT

FAULT_AT_SECS = 1
# Enough writes after the fault to meet every partition.
WRITES_AFTER = 500


def longest_pause_secs(program: Path, fault: signal.Signals) -> float:
    with tempfile.TemporaryDirectory() as logs, Servers(Path(logs), program) as servers:
        members = servers.three()
        addresses = [("127.0.0.1", int(member.addresses["redis"].rpartition(":")[2])) for member in members]
        settings = fenced_block("docs/redis-clients.md", "python", "Sentinel").replace("Sentinel(members", f"Sentinel({addresses}")
        names = {}
        exec(settings, names)
        timer = threading.Timer(FAULT_AT_SECS, members[0].process.send_signal, (fault,))
        timer.start()
        written, left = [], WRITES_AFTER
        for key in count():
            with suppress(redis.RedisError):
                names["store"].set(key, "value")
                written.append(time.monotonic())
                left -= not timer.is_alive()
            if not left:
                break
        return max(later - earlier for earlier, later in pairwise(written))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--program", type=Path, default=CHECKOUT / "target/release/batchkv-server")
    parser.add_argument("--rounds", type=int, default=7)
    typed = parser.parse_args()
    for fault in (signal.SIGKILL, signal.SIGSTOP):
        pauses = [longest_pause_secs(typed.program, fault) for _ in range(typed.rounds)]
        print(f"{fault.name}: {statistics.median(pauses):.2f} s ({min(pauses):.2f} to {max(pauses):.2f})")


if __name__ == "__main__":
    main()
