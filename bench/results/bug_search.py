"""The sections on the study `check`: its time and result for whole stores, and how often its loads find planted bugs."""

from __future__ import annotations

import re
import time
from dataclasses import dataclass
from pathlib import Path

from bench.launcher.common import installation
from bench.launcher.common.errors import LaunchError
from bench.results.page import Row
from bench.results.section import FOUND_BUG, Data, run_script

PLANTED_BUGS = "tests/planted_bugs.py"
# A line of that script: the bug, its load, and the runs that found it.
FOUND = re.compile(r"^\S+ +(\S+) +(\d+) of (\d+)  ", re.MULTILINE)
# The script's last line. Its exit code 1 may mean a missed bug or a crash.
ALL_TRIED = "bugs tried: "
LAST_LINES = re.compile(r"^(?:A bug showed in: (.*)\.|No bug was found in (\d+ loads?)\..*)$", re.MULTILINE)


@dataclass(frozen=True)
class Checks:
    name: str
    stores: tuple[str, ...]  # names, or descriptions in the checkout

    def commands(self) -> list[str]:
        return [f"./run-study.sh check {store}" for store in self.stores]

    def measure(self, programs: Path, files: Path) -> Data:
        checks = []
        for number, store in enumerate(self.stores, start=1):
            named = str(installation.SOURCES / store) if store.endswith(".toml") else store
            command = [str(installation.SOURCES / "run-study.sh"), "check", named, "--bin-dir", str(programs), "--no-report"]
            printed = files / f"store{number}.txt"
            began = time.monotonic()
            with printed.open("w", encoding="utf-8") as file:
                run_script([*command, "--studies", str(files)], file, (0, FOUND_BUG))
            checks.append({"secs": time.monotonic() - began, "printed": printed.read_text(encoding="utf-8")})
        return checks

    def rows(self, data: Data) -> list[Row]:
        return [
            {"store": f"`{store}`", "result": _result(check["printed"]), "time, s": f"{check['secs']:.0f}"}
            for store, check in zip(self.stores, data, strict=True)
        ]


def _result(printed: str) -> str:
    found = LAST_LINES.search(printed)
    if not found:
        raise LaunchError(f"check has printed no result: {printed}")
    return f"a bug in {found[1]}" if found[1] else f"no bug in {found[2]}"


@dataclass(frozen=True)
class PlantedBugs:
    name: str
    runs: int  # of each bug

    def commands(self) -> list[str]:
        return [f".venv/bin/python {PLANTED_BUGS} --runs {self.runs}"]

    def measure(self, programs: Path, files: Path) -> Data:
        command = ["python3", str(installation.SOURCES / PLANTED_BUGS), "--runs", str(self.runs), "--bin-dir", str(programs)]
        printed = files / "bugs.txt"
        with printed.open("w", encoding="utf-8") as file:
            # The script ends with 1 if it has missed a bug, and the table shows that.
            run_script(command, file, (0, 1))
        return printed.read_text(encoding="utf-8")

    def rows(self, data: Data) -> list[Row]:
        if ALL_TRIED not in data:
            raise LaunchError(f"{PLANTED_BUGS} has ended early: {data}")
        by_load: dict[str, list[tuple[int, int]]] = {}
        for load, found, runs in FOUND.findall(data):
            by_load.setdefault(load, []).append((int(found), int(runs)))
        return [
            {
                "load": f"`{load}`",
                "bugs": str(len(counts)),
                "runs that found their bug": f"{sum(found for found, _ in counts)} of {sum(runs for _, runs in counts)}",
            }
            for load, counts in by_load.items()
        ]
