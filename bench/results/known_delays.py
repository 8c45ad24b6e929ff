"""Compares the latencies that batchkv-client and redis-benchmark report with those that a fake store has measured itself."""

from __future__ import annotations

import argparse
import csv
import math
import sys
import tempfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from bench.launcher.common.errors import INTERRUPTED, LaunchError, reason
from bench.launcher.common.terminal import say, warn
from bench.launcher.programs import tools
from bench.launcher.programs.names import CLIENT_BINARY
from bench.launcher.study.engine import measurement
from bench.results import client_series, fake_store, page
from bench.results.fake_store import Delays
from bench.results.section import Data

COMMAND = "python3 -m bench.results.known_delays"
PERCENTILES = {"p50": 0.5, "p99": 0.99, "max": 1.0}
LOADS = ("--tasks 1 --batch-size 1", "--rate 500 --arrivals poisson")
# By percentile: the milliseconds that the client has reported, and the store's own.
Figures = dict[str, tuple[float, float]]


@dataclass(frozen=True)
class KnownDelays:
    """One run of each client against each store."""

    name: str
    stores: Mapping[str, Delays]
    secs: int

    def commands(self) -> list[str]:
        return [COMMAND]

    def measure(self, programs: Path, files: Path) -> Data:
        data = {}
        for number, (title, delays) in enumerate(self.stores.items()):
            say(f"measuring: {title}")
            data[title] = {load: self._run_ours(delays, load, programs, files / f"{number}-{at}") for at, load in enumerate(LOADS)}
            data[title]["redis-benchmark -c 1 -t set"] = self._run_redis_benchmark(delays)
        return data

    def _run_ours(self, delays: Delays, load: str, programs: Path, files: Path) -> Figures:
        with fake_store.running(delays) as store:
            flags = f"--target redis://127.0.0.1:{store.port} --records 1000 --overwrite --warmup-secs 1 --secs {self.secs} {load}"
            summary = measurement.run_client(programs, flags.split(), files)
        *_, last_second = csv.DictReader((files / "throughput.csv").read_text(encoding="utf-8").splitlines())
        end = float(last_second["unix_time"])
        # As the client does, this counts an open loop's operations by their start, and a closed loop's by their end.
        moment = 0 if summary["offered"] else 1
        measured = [times for times in store.operations if end - self.secs <= times[moment] < end]
        return _figures({name: summary["latency_us"][name] / 1e3 for name in PERCENTILES}, measured)

    def _run_redis_benchmark(self, delays: Delays) -> Figures:
        requests = round(self.secs / delays.write)
        with fake_store.running(delays) as store:
            test = client_series.redis_benchmark(f"127.0.0.1:{store.port}", ["-c", "1", "-t", "set", "-n", str(requests)])
        return _figures({name: float(test[f"{name}_latency_ms"]) for name in PERCENTILES}, store.operations)

    def rows(self, data: Data) -> list[page.Row]:
        return [
            {"the store's delay": title, "client": f"`{client}`"}
            | {f"{name}, ms": f"{reported:.2f} / {own:.2f}" for name, (reported, own) in figures.items()}
            for title, clients in data.items()
            for client, figures in clients.items()
        ]


def _figures(reported_ms: dict[str, float], operations: list[tuple[float, float]]) -> Figures:
    own_ms = sorted(1e3 * (replied - arrived) for arrived, replied in operations)
    return {name: (reported_ms[name], own_ms[math.ceil(share * len(own_ms)) - 1]) for name, share in PERCENTILES.items()}


KNOWN_DELAYS = KnownDelays(
    "known-delays",
    {
        "5 ms": Delays(0.005, 0.005),
        "5 ms, one in a hundred 50 ms": Delays(0.005, 0.005, each_hundredth=0.045),
        "reads 5 ms, writes 20 ms": Delays(0.005, 0.020),
        "5 ms, and a stall of 0.8 s in each 3 s": Delays(0.005, 0.005, stall=0.8),
    },
    secs=6,
)


def main() -> int:
    parser = argparse.ArgumentParser(prog=COMMAND, description=__doc__)
    parser.add_argument("--bin-dir", type=Path, help="runs the client in this directory and builds nothing")
    typed = parser.parse_args()
    try:
        programs = typed.bin_dir.absolute() if typed.bin_dir else tools.own_programs((CLIENT_BINARY,))
        files = Path(tempfile.mkdtemp(prefix="known-delays-"))
        rows = KNOWN_DELAYS.rows(KNOWN_DELAYS.measure(programs, files))
    except LaunchError as error:
        warn(str(error), COMMAND)
        return error.exit_code
    except OSError as error:
        warn(reason(error), COMMAND)
        return 1
    except KeyboardInterrupt:
        return INTERRUPTED
    say("\n".join(page.block([], rows)))
    say(f"Each cell has the client's figure, and then the store's. The runs' files are in {files}.")
    return 0


if __name__ == "__main__":
    sys.exit(main())
