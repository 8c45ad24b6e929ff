"""Sections that the study `stores` measures."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from bench.launcher.common.errors import LaunchError
from bench.launcher.other_stores.known_stores import STORES
from bench.launcher.other_stores.store_description import placeholders
from bench.results.page import Row
from bench.results.section import Data, run_study
from plots.units import ops_text

# Of a cluster whose servers have no --partitions.
PARTITIONS_DEFAULT = 16
# The columns of a store, from its name and the study's stores.json.
Columns = Callable[[str, Data], Row]


@dataclass(frozen=True)
class StoreSeries:
    """One study for each load."""

    name: str
    study: str  # the words before --
    loads: tuple[str, ...]  # the words after it
    columns: Columns
    titles: tuple[str, ...] = ()  # of the loads, if there are several

    def commands(self) -> list[str]:
        return [f"./run-study.sh stores {self.study} -- {load}" for load in self.loads]

    def measure(self, programs: Path, files: Path) -> Data:
        studies = []
        for load in self.loads:
            run_study(["stores", *shlex.split(self.study), "--bin-dir", str(programs), "--studies", str(files), "--", *shlex.split(load)])
            studies.append(json.loads((files / "stores" / "stores.json").read_text(encoding="utf-8")))
        return studies

    def rows(self, data: Data) -> list[Row]:
        rows = []
        for number, study in enumerate(data):
            load = {"load": self.titles[number]} if self.titles else {}
            rows += [load | self.columns(row["store"], study) for row in study["table"]]
        return rows


def speed(store: str, study: Data) -> Row:
    row = _row(store, study)
    threads, client = _configuration(store, row["form"])
    rates = {name: (middle, lowest, highest) for name, middle, lowest, highest in study["bars"]}
    middle, lowest, highest = rates[store]
    redis = next(rate for name, (rate, *_) in rates.items() if name.startswith("redis"))
    return {
        "store": title(store, study),
        "threads": threads,
        "fastest client": client,
        "ops/s": f"{ops_text(middle)} ({ops_text(lowest)} to {ops_text(highest)})",
        "times Redis": f"{middle / redis:.2f}",
        "in flight": row["in flight"],
        "p99, ms": row["p99, ms"],
        "store CPU, µs/op": row["store CPU, µs/op"],
        "client CPU, µs/op": row["client CPU, µs/op"],
        "limited by": row["limited by"],
    }


def failover(store: str, study: Data) -> Row:
    row = _row(store, study)
    waits = {"longest wait, s": row["longest wait, s"], "in the worst run": row["at most"]}
    counts = {name: row[name] for name in ("acknowledged writes", "lost", "outcome unknown", "refused")}
    return {"store": title(store, study)} | waits | counts


def title(store: str, study: Data) -> str:
    """A store's name for readers. Other stores have their version."""
    if not store.startswith("batchkv"):
        return _row(store, study)["version"]
    if store.startswith("batchkv-replicated"):
        partitions = STORES[store].partitions or PARTITIONS_DEFAULT
        return f"batchkv, {partitions} partition{'s' * (partitions != 1)}"
    return "batchkv, Redis protocol" if "-resp" in store else "batchkv"


def _row(store: str, study: Data) -> Row:
    return next(row for row in study["table"] if row["store"] == store)


def _configuration(store: str, form: str) -> tuple[str, str]:
    """The store's threads and the client's settings, from a text like `single commands, 1 store thread, 32 tasks`."""
    if "threads" not in placeholders([STORES[store].flags]):
        return "its default", form
    found = re.fullmatch(r"(.*), (\d+) store threads?(.*)", form)
    if not found:
        raise LaunchError(f"{form!r} does not name the store's threads")
    return found[2], found[1] + found[3]
