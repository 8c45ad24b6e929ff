"""The section that compares the benchmark and the example's bridge with a plain client of the same server."""

from __future__ import annotations

import os
import shlex
import shutil
import socket
import subprocess
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from statistics import median

from bench.launcher.common import installation
from bench.launcher.common.errors import LaunchError
from bench.launcher.common.terminal import say
from bench.launcher.machines import preflight
from bench.launcher.study.engine import measurement
from bench.results.client_series import output
from bench.results.page import Row, spread
from bench.results.section import Data
from plots.units import ops_text

EXAMPLE = "examples/go-bridge"
READY_SECS = 30
LOOK_AGAIN_SECS = 0.01


@dataclass(frozen=True)
class BridgeSeries:
    """In each round, the two clients take turns on each load. Each run has a new server."""

    name: str
    flags: str  # of both clients
    loads: Mapping[str, str]  # each row's title and further flags
    connections: int  # of the benchmark; the plain client has one for each task
    rounds: int = 5

    def commands(self) -> list[str]:
        return [f"{EXAMPLE}/bin/client {self.flags}", f"./run-cluster.sh --store {EXAMPLE}/store.toml {self._benchmark_flags}"]

    @property
    def _benchmark_flags(self) -> str:
        return f"{self.flags} --connections {self.connections} --warmup-secs 1"

    def measure(self, programs: Path, files: Path) -> Data:
        example = _build_example(files / "example")
        data: dict[str, list[dict[str, float]]] = {title: [] for title in self.loads}
        for number in range(1, self.rounds + 1):
            for at, (title, flags) in enumerate(self.loads.items(), start=1):
                plain = _plain_rate(example, shlex.split(f"{self.flags} {flags}"))
                words = ["--local", "--bin-dir", str(programs), "--store", str(example / "store.toml")]
                words += shlex.split(f"{self._benchmark_flags} {flags}")
                bridged = measurement.run_cluster(installation.LAUNCHER, words, files / f"{number}-row{at}")["ops_per_sec"]
                say(f"{number:3} {title}: {ops_text(plain)} plain, {ops_text(bridged)} through the bridge")
                data[title].append({"plain": plain, "bridged": bridged})
        return data

    def rows(self, data: Data) -> list[Row]:
        return [
            {
                "load": title,
                "further flags": f"`{flags}`",
                "plain client": spread([pair["plain"] for pair in data[title]], ops_text),
                "through the bridge": spread([pair["bridged"] for pair in data[title]], ops_text),
                "median of the paired ratios": f"{median(pair['bridged'] / pair['plain'] for pair in data[title]):.2f}",
            }
            for title, flags in self.loads.items()
        ]


def _build_example(copy: Path) -> Path:
    shutil.copytree(installation.SOURCES / EXAMPLE, copy, ignore=shutil.ignore_patterns("bin"))
    command = ["go", "build", "-buildvcs=false", "-o", "bin/", "./..."]
    if subprocess.run(command, cwd=copy, env=os.environ | {"CGO_ENABLED": "0"}, check=False).returncode != 0:
        raise LaunchError(f"{EXAMPLE} could not be built: see above")
    return copy


def _plain_rate(example: Path, flags: list[str]) -> float:
    (port,) = preflight.local_ports(1)
    address = f"127.0.0.1:{port}"
    with subprocess.Popen([example / "bin/server", "-listen", address]) as server:
        try:
            _await_listener(port)
            said = output([str(example / "bin/client"), "-servers", address, *flags])
        finally:
            server.kill()
    return float(said.split()[1])


def _await_listener(port: int) -> None:
    deadline = time.monotonic() + READY_SECS
    while time.monotonic() < deadline:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                return
        time.sleep(LOOK_AGAIN_SECS)
    raise LaunchError(f"the example's server did not listen on port {port} within {READY_SECS} s")
