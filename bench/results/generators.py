"""The section in which our client and other load generators take turns on the same stores."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from bench.launcher.common.errors import LaunchError
from bench.launcher.common.terminal import say
from bench.launcher.other_stores.known_stores import STORES
from bench.launcher.programs.names import CLIENT_BINARY
from bench.launcher.study.stores_study import servers
from bench.launcher.study.stores_study.store_catalog import Form
from bench.launcher.study.stores_study.store_nodes import checked
from bench.results.client_series import output
from bench.results.page import Row, spread
from bench.results.section import Data
from plots.units import ops_text


@dataclass(frozen=True)
class Generator:
    """A program with one thread, which reads 100,000 records of its own evenly. Most keys have 16 bytes, and values 128."""

    program: str
    addresses: Mapping[str, str]  # its flags for each protocol that it speaks
    common: str
    loading: str
    reading: str
    rate: str  # a pattern of its output, whose group has the operations per second

    def run(self, programs: Path, url: str, flags: str) -> float:
        protocol, host, port = url.replace("//", "").split(":")
        address = self.addresses[protocol].format(host=host, port=port)
        program = str(programs / self.program) if self.program == CLIENT_BINARY else self.program
        said = output([program, *shlex.split(f"{address} {self.common} {flags}")])
        found = re.search(self.rate, said, re.MULTILINE)
        if not found:
            raise LaunchError(f"{self.program} has printed no rate: {said}")
        return float(found[1])


OURS = Generator(
    CLIENT_BINARY,
    {"redis": "--target redis://{host}:{port}", "memcached": "--target memcached://{host}:{port}"},
    "--threads 1 --records 100000 --key-prefix batchkv:key --workload C --theta 0 --warmup-secs 0",
    "--secs 1",
    "--no-load --tasks {C} --connections {C} --batch-size {D} --secs 2",
    r"^throughput ([\d.]+)",
)
REDIS_BENCHMARK = Generator(
    "redis-benchmark",
    {"redis": "-h {host} -p {port}"},
    "-r 100000 -d 128 --csv",
    # Its keys are random, so about five records stay missing.
    "-t set -P 100 -n 1000000",
    "-t get -c {C} -P {D} -n {N}",
    r'^"[GS]ET","([\d.]+)"',
)
MEMTIER = Generator(
    "memtier_benchmark",
    {"redis": "-s {host} -p {port}", "memcached": "-s {host} -p {port} -P memcache_text"},
    "-t 1 --key-minimum 1 --key-maximum 100000 --key-prefix memtier:key -d 128",
    "--ratio 1:0 --key-pattern P:P -n allkeys -c 1 --pipeline 100",
    "--ratio 0:1 --distinct-client-seed -c {C} --pipeline {D} --test-time 2",
    r"^Totals +([\d.]+)",
)


@dataclass(frozen=True)
class Load:
    connections: int
    depth: int
    # redis-benchmark has no time limit, so it gets the operations of about 2 s.
    operations: int = 0

    def flags(self, generator: Generator) -> str:
        return generator.reading.format(C=self.connections, D=self.depth, N=self.operations)


SHORT_PIPELINES = Load(50, 16, 800_000)


@dataclass(frozen=True)
class GeneratorSeries:
    name: str
    stores: Mapping[str, tuple[Load, ...]]  # by their names in the catalog
    generators: tuple[Generator, ...] = (OURS, REDIS_BENCHMARK, MEMTIER)
    rounds: int = 5

    def commands(self) -> list[str]:
        """Each generator's commands that load the records and read them, for one of the loads."""
        return [f"{each.program} {each.common} {flags}" for each in self.generators for flags in (each.loading, SHORT_PIPELINES.flags(each))]

    def measure(self, programs: Path, files: Path) -> Data:
        return {store: self._measure_store(store, programs, files / store) for store in self.stores}

    def _measure_store(self, store: str, programs: Path, files: Path) -> list[dict[str, list[float]]]:
        files.mkdir(parents=True)
        with servers.started(STORES[store], Form(threads=1), checked(programs, 1), files) as server:
            url = server.words[1]
            able = [each for each in self.generators if url.partition(":")[0] in each.addresses]
            for generator in able:
                generator.run(programs, url, generator.loading)
            return [self._take_turns(able, programs, url, load) for load in self.stores[store]]

    def _take_turns(self, generators: list[Generator], programs: Path, url: str, load: Load) -> dict[str, list[float]]:
        rates: dict[str, list[float]] = {generator.program: [] for generator in generators}
        turns = [generators[(first + at) % len(generators)] for first in range(self.rounds) for at in range(len(generators))]
        for generator in turns:
            rate = generator.run(programs, url, load.flags(generator))
            say(f"{url}, {load.connections} x {load.depth}, {generator.program}: {ops_text(rate)}")
            rates[generator.program].append(rate)
        return rates

    def rows(self, data: Data) -> list[Row]:
        return [
            {"store": f"`{store}`", "connections x depth": f"{load.connections} x {load.depth}"}
            | {generator.program: "" for generator in self.generators}
            | {program: spread(each, ops_text) for program, each in rates.items()}
            for store, loads in self.stores.items()
            for load, rates in zip(loads, data[store])
        ]
