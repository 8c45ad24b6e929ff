"""A study's directory: results.jsonl, and the files results.csv and study.json, which follow from it.

results.jsonl has a JSON object for each run, appended when the run's result is known. A last line without a line feed
counts if its object is complete; otherwise a kill or a full disk has cut it off. Of two lines of the same run the
later one counts.
"""

from __future__ import annotations

import csv
import fcntl
import io
import json
import os
import shutil
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

from bench.launcher.common.errors import LaunchError, UsageError, reason
from bench.launcher.common.terminal import say
from bench.launcher.result_files.run_record import write_whole
from bench.launcher.study.analysis.intervals import INTERVAL, estimate
from bench.launcher.study.analysis.metrics import METRICS
from bench.launcher.study.engine import series_dir
from bench.launcher.study.engine.outcome import COUNTED, VERDICTS
from bench.launcher.study.engine.study import LOG
from bench.launcher.study.grid_studies.axes import AXES, text_of
from bench.launcher.study.grid_studies.plan import Definition, Run, all_axes, axes_to_json, key
from bench.launcher.study.grid_studies.point_texts import describe
from plots import deployment

# The version of results.jsonl and study.json. It changes when a key changes its meaning or is removed.
FORMAT_VERSION = 1
KEYS = (
    "format_version", "study", "part", "point", "repetition", "order", "command", "flags", "seed", "commit", "host",
    "started_at", "elapsed_secs", "verdict", "reasons", "failure", "files", "summary",
)  # fmt: skip
# No run is started with less free space than this: its files and its line need far less.
FREE_MIB_MIN = 64
Row = dict[str, Any]
# The values of a definition in a study.json that lacks them.
IMPLIED = {"default_placement": "modulo", "fitted_batch_size": None, "shares_connections": True}


class StudyDir:
    """An open study. No other session can use it at the same time."""

    def __init__(
        self, studies: Path, name: str, definition: Definition, tables: Callable[[list[Row]], list[Any]] = lambda _: []
    ) -> None:
        """Opens the study, or creates it. Raises a LaunchError if it has another definition, or cannot be read or written.

        `tables` makes the study's own tables for study.json.
        """
        self._tables = tables
        self.path = studies / name
        self.definition = definition
        if (self.path / series_dir.FILE).exists():
            raise UsageError(f"{self.path} has a study without a grid: use another --name")
        foreign = [name for name in ("results.csv", "study.json", "report.html") if (self.path / name).exists()]
        if foreign and not (self.path / "results.jsonl").exists():
            raise UsageError(f"the study would replace {self.path / foreign[0]}, but has no runs there: use another --name")
        try:
            self.path.mkdir(parents=True, exist_ok=True)
            # The programs of the runs inherit the lock, so it lasts until they have ended too: see `supervisor`.
            self.lock = _locked(self.path / ".lock")
            self._file = (self.path / "results.jsonl").open("a+b", buffering=0)
            self._file.seek(0)
            content = self._file.read()
            rows, whole_bytes = read(content)
            self._rows = {_key(row): row for row in rows}
            if rows:
                self._check_same()
            self._file.truncate(whole_bytes)
            if whole_bytes and not content[:whole_bytes].endswith(b"\n"):
                self._file.write(b"\n")
        except OSError as error:
            raise LaunchError(reason(error)) from None
        except ValueError as error:
            raise LaunchError(f"{self.path / 'results.jsonl'}, {error}") from None
        self._write_overview()

    @property
    def rows(self) -> list[Row]:
        return list(self._rows.values())

    def pending(self, retry_failed: bool) -> list[Run]:
        """The runs without a result; with `retry_failed` also those that failed."""
        kept = {key: row for key, row in self._rows.items() if not (retry_failed and row["verdict"] == "FAILED")}
        return self.definition.pending({key: row["order"] for key, row in kept.items()})

    def add(self, row: Row) -> None:
        """Keeps a run's result: first in results.jsonl, or not at all, then in the other files."""
        before_bytes = os.fstat(self._file.fileno()).st_size
        try:
            line = (json.dumps(row, ensure_ascii=False) + "\n").encode()
            while line:
                line = line[self._file.write(line) :]
            os.fsync(self._file.fileno())
        except OSError as error:
            self._file.truncate(before_bytes)
            raise LaunchError(f"the run is lost, because {self._file.name} cannot be written: {error.strerror}") from None
        self._rows.pop(_key(row), None)
        self._rows[_key(row)] = row
        self._write_overview()

    def redefine(self, definition: Definition) -> None:
        """Replaces the definition of a study that has no run yet."""
        self.definition = definition
        self._write_overview()

    def check_space(self) -> None:
        """Raises a LaunchError if the disk is full, or nearly so."""
        free_mib = shutil.disk_usage(self.path).free >> 20
        if free_mib < FREE_MIB_MIN:
            raise LaunchError(f"only {free_mib} MiB are free at {self.path}, and a run needs {FREE_MIB_MIN}: free some disk space there")

    def _check_same(self) -> None:
        """Refuses to mix the runs of two studies."""
        begun = _stored_definition(self.path)
        for name, given in self.definition.to_json().items():
            is_extended = name == "repetitions" and given > begun.get(name, given)
            if begun.get(name) != given and not is_extended:
                old, new = (_setting_text(name, value) for value in (begun.get(name), given))
                raise LaunchError(
                    f"{self.path} holds a study with {name} {old} and not {new}: resume it with its original flags, or "
                    "choose another --name"
                )
        for row in self.rows:
            if key(row["part"], row["point"], 0) in self.definition.left_out:
                raise LaunchError(
                    f"{self.path} holds runs with {describe(row['point'])}, which do not fit these nodes: resume it on its "
                    "original nodes, or choose another --name"
                )

    def _write_overview(self) -> None:
        content = overview(self.path.name, self.definition, self.rows) | {"tables": self._tables(self.rows)}
        write_whole(self.path / "study.json", json.dumps(content, indent=2, ensure_ascii=False) + "\n")
        write_whole(self.path / "results.csv", table(self.rows))


def kept_choices(path: Path) -> dict[str, Any]:
    """The values of a definition that no flag gives, from the study in this directory; none if it has no run."""
    results = path / "results.jsonl"
    if not results.is_file() or not results.stat().st_size:
        return {}
    begun = _stored_definition(path)
    return {name: begun[name] for name in IMPLIED}


def _stored_definition(directory: Path) -> dict[str, Any]:
    path = directory / "study.json"
    try:
        return IMPLIED | json.loads(path.read_text(encoding="utf-8"))["definition"]
    except (ValueError, KeyError, TypeError):
        raise LaunchError(f"{path} is damaged") from None


def _setting_text(name: str, value: object) -> str:
    """A value of a stored definition, with its axes as a user types them."""
    if name != "parts" or not isinstance(value, list):
        return json.dumps(value, ensure_ascii=False)
    axes = [axis for part in value for axis in part["axes"]]
    return " ".join(f"{axis['name']}={','.join(map(text_of, axis['values']))}" for axis in axes)


def _locked(path: Path) -> io.BufferedRandom:
    """Opens a file and locks it. Waits while another session works on the study, and while the last run of a killed session
    ends.
    """
    file = path.open("a+b")
    os.set_inheritable(file.fileno(), True)
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        say("waiting: another process runs this study, or the last run of a killed one has not ended")
        say(f"its progress is in {path.with_name(LOG)}")
        say(f"this process then does the remaining runs, even after a logout; Ctrl-C or `kill {os.getpid()}` stops it")
        fcntl.flock(file, fcntl.LOCK_EX)
    return file


def _key(row: Row) -> str:
    return key(row["part"], row["point"], row["repetition"])


def read(content: bytes) -> tuple[list[Row], int]:
    """The rows of results.jsonl, and the length of all complete lines. Raises a ValueError that names a line that is no row."""
    whole_bytes = content.rfind(b"\n") + 1
    with suppress(ValueError):  # an editor may have removed the last line feed
        json.loads(content[whole_bytes:])
        whole_bytes = len(content)
    rows = []
    for number, line in enumerate(content[:whole_bytes].splitlines(), start=1):
        if not line.strip():
            continue
        try:
            row = json.loads(line)
            missing = [name for name in KEYS if name not in row]
        except (ValueError, TypeError) as error:
            raise ValueError(f"line {number}: {error}") from None
        if missing:
            raise ValueError(f"line {number}: missing field `{missing[0]}`")
        rows.append(row)
    return rows, whole_bytes


def overview(name: str, definition: Definition, rows: list[Row]) -> dict[str, Any]:
    """study.json: the study's definition, its progress, and the statistics of its points."""
    by_point: dict[str, list[Row]] = {}
    for row in rows:
        by_point.setdefault(key(row["part"], row["point"], 0), []).append(row)
    described = definition.to_json()
    return {
        "format_version": FORMAT_VERSION,
        "name": name,
        "title": definition.title,
        "kind": definition.kind,
        "axes": axes_to_json(all_axes(definition.parts.values())),
        "parts": described["parts"],
        "repetitions": definition.repetitions,
        "complete": len(rows) == definition.runs_total,
        "runs_done": len(rows),
        "runs_total": definition.runs_total,
        "interval": INTERVAL,
        "points": [
            {
                "part": part,
                "point": point,
                "command": definition.command(Run(0, part, point, 0)),
                **_statistics(by_point.get(key(part, point, 0), [])),
            }
            for part, point in definition.points
        ],
        "left_out": [{"part": part, "point": point} for part, point in definition.points_left_out],
        "definition": described,
    }


def _statistics(rows: list[Row]) -> dict[str, Any]:
    """The statistics over the runs of one point."""
    verdicts = [row["verdict"] for row in rows]
    figures = {
        name: [metric.of(row["summary"]) for row in rows if metric.of_invalid or row["verdict"] in COUNTED]
        for name, metric in METRICS.items()
    }
    known = {name: [value for value in values if value is not None] for name, values in figures.items()}
    if deployment.lacks_projection([row["summary"] for row in rows if row["verdict"] in COUNTED]):
        del known["scaled_throughput"], known["record_ratio"]
    return {
        **{verdict.lower(): verdicts.count(verdict) for verdict in VERDICTS},
        "metrics": {name: estimate(values) | {"values": values} for name, values in known.items() if values},
    }


def table(rows: list[Row]) -> str:
    """results.csv: a row for each run with plain columns; unknown values are empty."""
    head = ["study", "part", "repetition", "order", "verdict"]
    tail = ["seed", "commit", "host", "started_at", "elapsed_secs", "failure", "command"]
    varied = [axis for row in rows for axis in row["point"]]
    axes = [axis for axis in dict.fromkeys([*AXES, *varied]) if axis in varied]
    written = io.StringIO()
    lines = csv.writer(written, lineterminator="\n")
    lines.writerow([*head, *axes, *METRICS, *tail])
    for row in rows:
        figures = (metric.of(row["summary"]) for metric in METRICS.values())
        values = [*(row[name] for name in head), *map(row["point"].get, axes), *figures, *(row[name] for name in tail)]
        lines.writerow(["" if value is None else text_of(value) for value in values])
    return written.getvalue()
