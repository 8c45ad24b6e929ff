"""The section with the peaks of memory and disk, which tests/nemesis_budgets.py measures under faults."""

from __future__ import annotations

import re
import shlex
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from bench.launcher.common import installation
from bench.launcher.common.errors import LaunchError
from bench.launcher.programs import tools
from bench.results.page import Row
from bench.results.section import Data, as_root, run_script

SCRIPT = "tests/nemesis_budgets.py"
# This seed has values of 100 KB and --sync none.
SEEDS = "--seeds 2..3"
PEAKS = re.compile(r"^seed \d+, (\S+): memory (\d+) of (\d+) MiB, disk (\d+) of (\d+) MiB$", re.MULTILINE)
COLUMNS = ("kind", "peak resident, MiB", "container, MiB", "peak on the disk, MiB", "the formula allows, MiB")


@dataclass(frozen=True)
class Peaks:
    name: str
    kinds: Mapping[int, str]  # the script's kinds of servers, by the MiB of their containers

    def commands(self) -> list[str]:
        return [f"sudo .venv/bin/python {SCRIPT} {flags}" for flags in self._flags()]

    def _flags(self) -> list[str]:
        return [f"{SEEDS} --container-mib {mib} --kinds {kinds}" for mib, kinds in self.kinds.items()]

    def measure(self, programs: Path, files: Path) -> Data:
        python = tools.ensure_venv(installation.SOURCES / "tests" / "requirements.txt")
        # The logs belong to root, so they lie beside `files`, which a resumed measurement removes.
        places = ["--bin-dir", str(programs), "--logs", f"{files}-logs"]
        script = [*as_root(), str(python), str(installation.SOURCES / SCRIPT), *places]
        output = files / "peaks.txt"
        with output.open("w", encoding="utf-8") as file:
            for flags in self._flags():
                run_script([*script, *shlex.split(flags)], file)
        return output.read_text(encoding="utf-8")

    def rows(self, data: Data) -> list[Row]:
        found = PEAKS.findall(data)
        if [kind for kind, *_ in found] != " ".join(self.kinds.values()).split():
            raise LaunchError(f"{SCRIPT} has not printed the peaks of each kind: {data}")
        return [dict(zip(COLUMNS, [f"`{kind}`", *(f"{int(mib):,}" for mib in sizes)], strict=True)) for kind, *sizes in found]
