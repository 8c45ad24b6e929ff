"""The section that the study `record` measures on emulated links."""

from __future__ import annotations

import json
import shlex
from dataclasses import dataclass
from pathlib import Path

from bench.results.page import Row
from bench.results.section import Data, as_root, run_study

COLUMNS = {"step": "deployment", "ops/s": "measured ops/s", "projected ops/s": "projected ops/s", "hottest / mean": "hottest server / mean"}


@dataclass(frozen=True)
class Rehearsal:
    name: str
    words: str  # after `record`; they end with flags of the runs

    def commands(self) -> list[str]:
        return [f"sudo ./run-study.sh record {self.words}"]

    def measure(self, programs: Path, files: Path) -> Data:
        run_study(["record", "--studies", str(files), *shlex.split(self.words), "--bin-dir", str(programs)], as_root())
        return json.loads((files / "record" / "study.json").read_text(encoding="utf-8"))

    def rows(self, data: Data) -> list[Row]:
        shown = data["tables"][0]["shown"]
        steps = [dict(zip(shown["columns"], texts, strict=True)) for texts in shown["rows"]]
        return [{title: step[column] for column, title in COLUMNS.items()} | {"runs": step["runs"]} for step in steps]

    def chart(self, files: Path) -> Path:
        return files / "record" / "record.png"
