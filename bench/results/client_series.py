"""Sections in which a client program reports one figure for each load and store. The stores take turns."""

from __future__ import annotations

import csv
import re
import shlex
import subprocess
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

from bench.launcher.common.errors import LaunchError
from bench.launcher.common.terminal import say
from bench.launcher.machines import preflight
from bench.launcher.other_stores.known_stores import Store
from bench.launcher.study.engine import measurement
from bench.launcher.study.stores_study import servers, store_forms
from bench.launcher.study.stores_study.servers import Server
from bench.launcher.study.stores_study.store_nodes import checked
from bench.results.page import Row, spread
from bench.results.section import ROUNDS, Data

# Far more than any load takes, so that a client that hangs ends the measurement.
CLIENT_SECS_MAX = 300


@dataclass(frozen=True)
class Target:
    """A store that runs, and what a client needs beside its flags."""

    store: Store
    server: Server
    programs: Path
    files: Path

    @property
    def address(self) -> str:
        """HOST:PORT of a server that takes writes, in the protocol of the store's client."""
        first = self.server.words[1].removeprefix("redis://").partition(",")[0]
        if self.store.has_sentinels:
            return f"{first.rpartition(':')[0]}:{self.server.leader()}"
        return first


@dataclass(frozen=True)
class ClientSeries:
    """Each round starts each store anew, and runs all loads on it in their order."""

    name: str
    command: str  # the client with the flags of all loads
    loads: Mapping[str, str]  # each row's title and further flags
    stores: Mapping[str, Store]  # by the title of their column
    figure: Callable[[list[str], Target], float]  # runs the client with these flags
    write: Callable[[float], str]
    rounds: int = ROUNDS

    def commands(self) -> list[str]:
        return [self.command]

    def measure(self, programs: Path, files: Path) -> Data:
        figures: dict[str, dict[str, list[float]]] = {load: {title: [] for title in self.stores} for load in self.loads}
        for number in range(1, self.rounds + 1):
            for at, (title, store) in enumerate(self.stores.items(), start=1):
                for load, figure in self._measure_store(store, programs, files / f"{number}-store{at}").items():
                    say(f"{number:3} {title}, {load}: {self.write(figure)}")
                    figures[load][title].append(figure)
        return figures

    def _measure_store(self, store: Store, programs: Path, files: Path) -> dict[str, float]:
        files.mkdir(parents=True, exist_ok=True)
        _client, *common = shlex.split(self.command)
        machines = checked(programs, store.members)
        advised = store_forms.first(store_forms.choices(store, preflight.cores(machines.client), ()))
        with servers.started(store, advised, machines, files) as server:
            figures = {}
            for at, (load, flags) in enumerate(self.loads.items(), start=1):
                target = Target(store, server, programs, files / f"load{at}")
                figures[load] = self.figure([*common, *shlex.split(flags)], target)
            return figures

    def rows(self, data: Data) -> list[Row]:
        return [
            {"load": load, "further flags": f"`{flags}`"} | {title: spread(data[load][title], self.write) for title in self.stores}
            for load, flags in self.loads.items()
        ]


def redis_benchmark(address: str, flags: list[str]) -> dict[str, str]:
    """The figures of its only test."""
    host, _, port = address.rpartition(":")
    said = output(["redis-benchmark", "-h", host, "-p", port, "--csv", *flags])
    (test,) = csv.DictReader(said.splitlines())
    return test


def redis_benchmark_rate(flags: list[str], target: Target) -> float:
    return float(redis_benchmark(target.address, flags)["rps"])


def library_rate(flags: list[str], target: Target) -> float:
    said = output([str(target.programs / "batchkv-bench"), *flags, "--host", target.address])
    found = re.search(r"([\d.]+) ops/s", said)
    if not found:
        raise LaunchError(f"batchkv-bench has printed no rate: {said}")
    return float(found[1])


def hit_rate(flags: list[str], target: Target) -> float:
    return measurement.run_client(target.programs, [*target.server.words, *flags], target.files)["hit_rate"]


def output(command: list[str]) -> str:
    """Raises a LaunchError if the command fails or hangs."""
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=CLIENT_SECS_MAX, check=False)
    except subprocess.TimeoutExpired as error:
        raise LaunchError(str(error)) from error
    if done.returncode != 0:
        raise LaunchError(f"{shlex.join(command)} ended with {done.returncode}: {done.stderr}")
    return done.stdout
