"""Loads a cluster with short connections, and fails unless each member's memory is flat in the second half of the time."""

from __future__ import annotations

import argparse
import itertools
import re
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parent.parent))

from logged_servers import Server, Servers
from support import CHECKOUT

KEYS = 1000
SAMPLE_SECS = 5
# Between the medians of the third and the fourth quarter.
GROWTH_MAX = 0.02


def resident_mib(server: Server) -> float:
    return int(re.search(r"VmRSS:\s*(\d+)", Path(f"/proc/{server.process.pid}/status").read_text())[1]) / 1024


def visit(server: Server, number: int, client: Path) -> None:
    """One connection of the Redis port and of HTTP, and sometimes a new client of the library."""
    key = number % KEYS
    with closing(server.connect()) as peer:
        assert peer.ask("SET", f"session:{number}", "v" * 100, "EX", 5) == b"+OK\r\n"
        assert peer.ask("EVAL", "return redis.call('incr', KEYS[1])", 1, f"counter:{key}").startswith(b":")
    with closing(server.http()) as connection:
        connection.request("GET", f"/v1/keys/counter:{key}")
        assert connection.getresponse().status == 200
    if number % 10 == 0:
        subprocess.run([client, "put", str(key), "value", "--hosts", server.host], check=True, stdout=subprocess.DEVNULL)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=int, default=30)
    parser.add_argument("--rate", type=int, default=100, help="most visits per second")
    parser.add_argument("--bin-dir", type=Path, default=CHECKOUT / "target/release")
    args = parser.parse_args()
    samples = []
    with tempfile.TemporaryDirectory() as logs, Servers(Path(logs), args.bin_dir / "batchkv-server") as servers:
        members = servers.three()
        began = time.monotonic()
        for number in itertools.count():
            visit(members[number % len(members)], number, args.bin_dir / "batchkv-client")
            secs = time.monotonic() - began
            if secs >= len(samples) * SAMPLE_SECS:
                if len(samples) * SAMPLE_SECS % 60 == 0:
                    print(f"minute {secs / 60:.0f}, {number} visits, MiB:", *(f"{resident_mib(it):.1f}" for it in members), flush=True)
                samples.append([resident_mib(it) for it in members])
            if secs >= args.minutes * 60:
                break
            time.sleep(max(0, number / args.rate - secs))
    quarter = len(samples) // 4
    medians = [(statistics.median(it[-2 * quarter : -quarter]), statistics.median(it[-quarter:])) for it in zip(*samples)]
    for third, fourth in medians:
        print(f"{third:.1f} MiB in the third quarter, {fourth:.1f} MiB in the fourth")
    return int(any(fourth > third * (1 + GROWTH_MAX) for third, fourth in medians))


if __name__ == "__main__":
    sys.exit(main())
