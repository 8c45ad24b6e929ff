"""A study's files as values: study.json (points and their statistics), results.jsonl (runs).

The program that measured has also computed the statistics; this module averages nothing.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from plots import caveats, deployment
from plots.summary import Summary

FORMAT_VERSION = 1
VERDICTS = ("VALID", "QUALIFIED", "INVALID", "FAILED")
# The metric with the projected rate, by its name in study.json.
PROJECTED = "scaled_throughput"
# The names of the axes, and the units of their values.
AXES = {
    "batch-size": ("batch size", "operations per request"),
    "in-flight": ("in flight", "operations of each client"),
    "tasks": ("tasks", "closed loops"),
    "window": ("window", "unanswered requests of a task"),
    "clients": ("clients", ""),
    "servers": ("servers", ""),
    "server-threads": ("server threads", "of each server"),
    "split": ("servers+clients", ""),
    "replicas": ("replicas", "of each partition"),
    "ack": ("acknowledged by", ""),
    "reads": ("reads", ""),
    "event": ("event", ""),
    "theta": ("theta", "0: uniform, larger: more skew"),
    "value-bytes": ("value size", "bytes"),
    "ttl": ("time to live", "s"),
    "rate": ("offered rate", "ops/s of each client"),
    "mix": ("mix", ""),
    "engine": ("engine", ""),
}


class StudyError(Exception):
    """The reason that a directory gives no study; the text names the file."""


@dataclass(frozen=True)
class Interval:
    """The median of a point's runs, and the lowest and the highest. A single run has no range."""

    median: float
    low: float | None
    high: float | None
    n: int
    values: tuple[float, ...] = ()  # of each run


@dataclass(frozen=True)
class Point:
    """One setting of the axes, with the statistics of its VALID and QUALIFIED runs."""

    part: str
    values: dict[str, Any]
    command: str
    runs: dict[str, int]  # verdict -> runs
    metrics: dict[str, Interval]
    # The servers and clients that ran, where no axis sets them: the launcher gives the other role all remaining nodes.
    chosen: dict[str, int] = field(default_factory=dict)
    doubted: str = ""  # the figures that are in doubt in any of its runs

    @property
    def settings(self) -> dict[str, Any]:
        return self.values | self.chosen

    @property
    def name(self) -> str:
        """Its values; a count of servers or of clients never stands without the other."""
        return label(self.settings if len(self.chosen) == 1 else self.values) or "the default flags"

    def median(self, metric: str) -> float | None:
        interval = self.metrics.get(metric)
        return interval.median if interval else None

    def known(self, metric: str) -> float:
        """The median of a metric that the point must have."""
        return self.metrics[metric].median


@dataclass(frozen=True)
class Run:
    """One line of results.jsonl."""

    part: str
    values: dict[str, Any]
    repetition: int
    order: int
    command: str
    seed: int | None
    commit: str
    host: str
    started_at: str
    elapsed_secs: float
    verdict: str
    reasons: list[str]
    failure: str | None
    files: str  # its directory, relative to the study's; empty if it was not kept
    summary: Summary
    nodes: tuple[str, ...] = ()  # the machines of its programs; empty if they ran on `host`, which has the launcher

    @property
    def counts(self) -> bool:
        """Whether the run's figures are used in the curves."""
        return self.verdict in ("VALID", "QUALIFIED")

    @property
    def findings(self) -> dict[str, str]:
        """The reasons that the run is not VALID: a sentence by each rule's name."""
        return {found["rule"]: found["reason"] for found in self.summary.get("findings", ())}


@dataclass(frozen=True)
class Study:
    name: str
    title: str
    kind: str
    complete: bool
    runs_done: int
    runs_total: int
    interval: str  # how the intervals were computed, for the reader
    points: list[Point]
    runs: list[Run]
    broken_lines: int
    left_out: list[dict[str, Any]] = field(default_factory=list)  # the values of the points that did not fit the nodes
    tables: list[dict[str, Any]] = field(default_factory=list)  # that the study printed: title, note, columns, rows

    @property
    def scale(self) -> float | None:
        """The scale of the testbed that it ran on."""
        return next(filter(None, (deployment.scale(run.summary) for run in self.runs)), None)

    @property
    def measured(self) -> list[Point]:
        """The points that have a throughput."""
        return [point for point in self.points if "throughput" in point.metrics]

    @property
    def grids(self) -> list[tuple[str, list[Point]]]:
        """The grids of the study with all their points; a single grid has no name."""
        names = list(dict.fromkeys(point.part for point in self.points))
        return [
            (name if len(names) > 1 else "", [p for p in self.points if p.part == name])
            for name in names
        ]

    @property
    def parts(self) -> list[tuple[str, list[Point]]]:
        """The grids with their measured points, without grids that have none."""
        measured = [
            (name, [point for point in points if "throughput" in point.metrics])
            for name, points in self.grids
        ]
        return [(name, points) for name, points in measured if points]

    def runs_of(self, point: Point) -> list[Run]:
        return [
            run for run in self.runs if run.values == point.values and run.part in ("", point.part)
        ]

    def typical_run(self, point: Point) -> Run | None:
        """The run with the median throughput among those that count; of two, the faster one, as in the printed tables."""
        runs = [run for run in self.runs_of(point) if run.counts and "ops_per_sec" in run.summary]
        runs.sort(key=lambda run: run.summary["ops_per_sec"])
        return runs[len(runs) // 2] if runs else None


def swept(points: Iterable[Point]) -> dict[str, list]:
    """The axes that have several values among these points, each with its values in order."""
    values: dict[str, dict] = {}
    for point in points:
        for axis, value in point.values.items():
            values.setdefault(axis, {})[value] = None
    return {axis: in_order(seen) for axis, seen in values.items() if len(seen) > 1}


def in_order(values: Iterable) -> list:
    """Sorts numbers by size, and keeps words in their order."""
    listed = list(values)
    return sorted(listed) if all(is_number(value) for value in listed) else listed


def is_number(value: object) -> bool:
    return isinstance(value, (int, float)) and not isinstance(value, bool)


def axis_name(axis: str) -> str:
    return AXES.get(axis, (axis.replace("-", " "), ""))[0]


def axis_title(axis: str) -> str:
    name, unit = AXES.get(axis, (axis_name(axis), ""))
    return f"{name} ({unit})" if unit else name


def value_text(value: object) -> str:
    if isinstance(value, int) and not isinstance(value, bool):
        return f"{value:,}" if value >= 1000 else str(value)
    if isinstance(value, float):
        return f"{value:g}"
    shares = re.findall(r"(\w+)=([\d.]+)", str(value))  # a mix: read=0.95,update=0.05
    if not re.fullmatch(r"\w+=\d*\.?\d+(,\w+=\d*\.?\d+)*", str(value)):
        return str(value)
    numbers = "/".join(f"{float(share) * 100:g}" for _, share in shares)
    return f"{numbers} {'/'.join(kind for kind, _ in shares)}"


def label(values: dict[str, object], axes: Iterable[str] | None = None) -> str:
    """Describes a point: `batch size 1024, tasks 8`."""
    names = values if axes is None else [axis for axis in axes if axis in values]
    return ", ".join(str(values[axis]) if axis == "store" else f"{axis_name(axis)} {value_text(values[axis])}" for axis in names)


def read(directory: Path) -> Study:
    path = directory / "study.json"
    try:
        study = json.loads(path.read_text(encoding="utf-8"))
        if study["format_version"] != FORMAT_VERSION:
            found = study["format_version"]
            raise StudyError(f"{path}: format_version {found}, expected {FORMAT_VERSION}")
        axes = [axis["name"] for axis in study.get("axes", ())]
        runs, broken = _runs(directory / "results.jsonl", axes)
        points = [_point(point, axes, runs) for point in study["points"]]
        names = _store_names(runs)
        points = [replace(point, values=_with_store_name(point.values, names)) for point in points]
        runs = [replace(run, values=_with_store_name(run.values, names), nodes=_nodes(directory, run)) for run in runs]
        return Study(
            name=study["name"],
            title=study.get("title") or study["name"],
            kind=study["kind"],
            complete=study["complete"],
            runs_done=study["runs_done"],
            runs_total=study["runs_total"],
            interval=study.get("interval", ""),
            points=points,
            runs=runs,
            broken_lines=broken,
            left_out=[each["point"] for each in study.get("left_out", ())],
            tables=[_for_readers(table) for table in study.get("tables", ())],
        )
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise StudyError(f"{path} is no study: {error!r}") from None


def _store_names(runs: list[Run]) -> dict[str, str]:
    """The name of each store by its value on the axis, which may be a path. Stores with one name keep their paths."""
    named = [run for run in runs if "store" in run.values and "store" in run.summary]
    names = {run.values["store"]: run.summary["store"]["name"] for run in named}
    taken = Counter(names.get(value, value) for value in {run.values.get("store", "") for run in runs})
    return {value: name for value, name in names.items() if taken[name] == 1}


def _with_store_name(values: dict[str, Any], names: dict[str, str]) -> dict[str, Any]:
    return values | {"store": names[values["store"]]} if values.get("store") in names else values


def _nodes(directory: Path, run: Run) -> tuple[str, ...]:
    if "--kubernetes" in run.command:
        return ("Kubernetes",)
    try:
        record = json.loads((directory / run.files / "run.json").read_text(encoding="utf-8"))
    except (OSError, ValueError):  # the run's own files were not kept
        return ()
    return tuple(node["host"].rpartition("@")[2] for node in record.get("nodes", ()) if node["host"])


def _for_readers(table: dict[str, Any]) -> dict[str, Any]:
    """A table's own columns are for scripts, if it has others under `shown`."""
    return table | table["shown"] if "shown" in table else _without_scaled_rates(table)


def _without_scaled_rates(table: dict[str, Any]) -> dict[str, Any]:
    """Files of older programs have every testbed rate multiplied by the scale, even if its links were idle."""
    if not any("scaled" in text for text in (table["note"], *table["columns"])):
        return table
    kept = [index for index, name in enumerate(table["columns"]) if "scaled" not in name and name != "of the record"]
    columns, *rows = ([row[index].partition(" (")[0] for index in kept] for row in (table["columns"], *table["rows"]))
    return table | {"columns": columns, "rows": rows, "note": table["note"].partition(" The scaled rate")[0]}


def _in_order(values: dict[str, object], axes: list[str]) -> dict[str, object]:
    """A point's values in the order of the study's axes."""
    return {axis: values[axis] for axis in dict.fromkeys([*axes, *values]) if axis in values}


def _point(point: dict, axes: list[str], runs: list[Run]) -> Point:
    part, values = point.get("part") or "", _in_order(point["point"], axes)
    own = [run for run in runs if run.values == values and run.part in ("", part)]
    ran = (deployment.counts(run.summary) for run in own)
    counted = [run.summary for run in own if run.counts]
    withheld = (PROJECTED, "record_ratio") if deployment.lacks_projection(counted) else ()
    counts = {} if "split" in values else next(filter(None, ran), {})
    return Point(
        part=part,
        values=values,
        chosen={role: count for role, count in counts.items() if role not in values},
        command=point["command"],
        doubted=caveats.doubted(counted),
        runs={verdict: point.get(verdict.lower(), 0) for verdict in VERDICTS},
        metrics={
            name: _interval(metric, metric.get("values") or _values(name, counted))
            for name, metric in point["metrics"].items()
            if metric and metric.get("median") is not None and name not in withheld
        },
    )


def _interval(metric: dict, values: list[float]) -> Interval:
    """The file's own `low` and `high` are those of the mean, and may lie beyond anything that a run can reach."""
    low, high = (min(values), max(values)) if len(values) > 1 else (None, None)
    return Interval(metric["median"], low, high, metric.get("n", 0), tuple(values))


def _values(metric: str, summaries: list[Summary]) -> list[float]:
    """The runs' main figures, which the study.json of older programs lacks."""
    if latency := re.fullmatch(r"latency_(\w+)_us", metric):
        return [run["latency_us"][latency[1]] for run in summaries if latency[1] in (run.get("latency_us") or ())]
    return [run["ops_per_sec"] for run in summaries if metric == "throughput" and "ops_per_sec" in run]


def _runs(path: Path, axes: list[str]) -> tuple[list[Run], int]:
    """The runs in their order, and the number of lines that could not be read.

    If two lines describe the same run, the later one counts: the run was repeated.
    """
    runs, broken = {}, 0
    for line in path.read_text(encoding="utf-8", errors="replace").splitlines():
        try:
            run = _run(json.loads(line), axes)
        except (ValueError, KeyError, TypeError):
            broken += 1
            continue
        runs[run.part, json.dumps(run.values, sort_keys=True), run.repetition] = run
    return sorted(runs.values(), key=lambda run: run.order), broken


def _run(row: dict, axes: list[str]) -> Run:
    return Run(
        part=row.get("part") or "",
        values=_in_order(row["point"], axes),
        repetition=row["repetition"],
        order=row["order"],
        command=row["command"],
        seed=row.get("seed"),
        commit=row.get("commit") or "unknown",
        host=row.get("host") or "unknown",
        started_at=row.get("started_at") or "",
        elapsed_secs=row.get("elapsed_secs") or 0.0,
        verdict=row["verdict"],
        reasons=row.get("reasons") or [],
        failure=row.get("failure"),
        files=row.get("files") or "",
        summary=row.get("summary") or Summary(),
    )
