#!/usr/bin/env python3
"""Draws a run's result files: `python -m plots.plot logs/latest`.

Reads throughput.csv and latency.hlog. Also uses summary.json (for the verdict, the latency's parts and the servers'
shares) and nodes.csv, if they exist. Writes the figures to the same directory, each as PNG, SVG and PDF. If a figure
cannot be drawn, the program prints a sentence that names the file, draws the others, and ends with exit code 1.
"""

from __future__ import annotations

import csv
import json
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

from plots.summary import Summary

try:
    from plots import interrupt, tuning

    if __name__ == "__main__":
        interrupt.end_quietly()  # before the slow imports
        tuning.tune_process()
    from plots import deployment, events, figures, hdr_log, violation, workload
except ModuleNotFoundError as error:
    sys.exit(
        f"plot.py: the Python package {error.name} is missing. run-cluster.sh sets it up; by hand: "
        "python3 -m venv .venv && .venv/bin/pip install -r plots/requirements.txt, then "
        ".venv/bin/python -m plots.plot DIR"
    )


class FileProblem(Exception):
    """The reason that a file gives no figure; the text names the file."""


def read_throughput(path: Path) -> figures.Throughput:
    """Reads throughput.csv; skips a row that is cut off, with a warning."""
    _require(path)
    data = figures.Throughput([], [], [])
    with path.open(newline="", encoding="utf-8", errors="replace") as file:
        rows = csv.DictReader(file)
        columns = rows.fieldnames or []
        absent = [name for name in ("second", "ops") if name not in columns]
        if absent:
            raise FileProblem(f"{path} has no column {' and no column '.join(absent)}")
        servers = [name for name in columns if name.startswith("server_")]
        data.servers.extend([] for _ in servers)
        for row in rows:
            try:
                if row[columns[-1]] is None:
                    raise ValueError("columns are missing")
                second, ops = int(row["second"]), float(row["ops"])
                parts = [float(row[name]) for name in servers]
            except (TypeError, ValueError) as error:
                warn(f"{path}, line {rows.line_num} is left out: {error}")
                continue
            data.seconds.append(second)
            data.total.append(ops)
            for server, part in zip(data.servers, parts, strict=True):
                server.append(part)
    if not data.seconds:
        raise FileProblem(f"{path} holds no second that could be drawn")
    return data


def read_latency(path: Path) -> hdr_log.Log:
    """Reads latency.hlog; skips a line that is cut off, with a warning."""
    _require(path)
    log = hdr_log.read_log(path)
    for number in log.broken_lines:
        warn(f"{path}, line {number} is left out: cut off or damaged")
    if not log.counts:
        raise FileProblem(f"{path} holds no latency that could be drawn")
    return log


def read_nodes(path: Path, summary: Summary) -> list[figures.Node]:
    """Reads nodes.csv; skips a row that is cut off, with a warning. A colocated server and client are one node."""
    programs: dict[str, dict[str, figures.Node]] = {}
    with path.open(newline="", encoding="utf-8", errors="replace") as file:
        rows = csv.DictReader(file)
        for row in rows:
            try:
                network = max(deployment.traffic_bytes(row, summary))
                cpu = 100 * deployment.busy_cores(row) / float(row["cores"])
                second, memory = int(row["second"]), float(row["process_memory_bytes"])
            except (KeyError, TypeError, ValueError, ZeroDivisionError) as error:
                warn(f"{path}, line {rows.line_num} is left out: {error}")
                continue
            fresh = figures.Node(row["node"], row["role"], [], [], [], [])
            node = programs.setdefault(row["node"], {}).setdefault(row["role"], fresh)
            node.seconds.append(second)
            node.cpu.append(cpu)
            node.memory.append(memory)
            node.network.append(network)
    return [_joined(list(roles.values())) for roles in programs.values()]


def _joined(programs: list[figures.Node]) -> figures.Node:
    """The programs of one machine report the same CPU and network, but each has its own memory."""
    first = programs[0]
    by_second = [dict(zip(program.seconds, program.memory, strict=True)) for program in programs]
    memory = [sum(each.get(second, 0) for each in by_second) for second in first.seconds]
    return replace(first, role=" and ".join(program.role for program in programs), memory=memory)


def _require(path: Path) -> None:
    if not path.is_file():
        raise FileProblem(f"{path} does not exist")
    if path.stat().st_size == 0:
        raise FileProblem(f"{path} is empty")


def read_summary(directory: Path) -> Summary:
    """A run's summary.json; empty if it is missing or cannot be read."""
    return _read_json(directory / "summary.json")


def read_record(directory: Path) -> dict:
    """A run's run.json, the launcher's record of it; empty if it is missing or cannot be read."""
    return _read_json(directory / "run.json")


def _read_json(path: Path) -> Any:  # noqa: ANN401 (a file of any kind)
    try:
        read = json.loads(path.read_text(encoding="utf-8"))
    except (OSError, ValueError):
        return {}
    return read if isinstance(read, dict) else {}


def verdict_note(summary: Summary) -> str:
    """The warning in the charts of an INVALID run, which must survive copying them."""
    return " (INVALID run)" if summary.get("verdict") == "INVALID" else ""


def draw_throughput(directory: Path, summary: Summary) -> None:
    data = read_throughput(directory / "throughput.csv")
    marks = events.read(directory)
    figures.draw_throughput(data, verdict_note(summary), directory / "throughput.png", marks)


def draw_latency(directory: Path, summary: Summary) -> None:
    log = read_latency(directory / "latency.hlog")
    note = verdict_note(summary)
    figures.draw_latency(log.counts, note, directory / "latency.png")
    marks = events.read(directory)
    figures.draw_latency_over_time(log.intervals, note, directory / "latency-over-time.png", marks)
    names = [kind for kind in workload.KINDS if kind in summary.get("latency_by_kind_us", ())]
    kinds = {kind: counts for kind in names if (counts := hdr_log.read_log(directory / "latency.hlog", kind).counts)}
    if len(kinds) > 1:
        figures.draw_latency_by_kind(kinds, note, directory / "latency-by-kind.png")


def draw_latency_parts(directory: Path, summary: Summary) -> None:
    """Draws the latency's parts; nothing if the run has none, because nothing was measured."""
    total, parts = summary.get("latency_us"), summary.get("latency_parts_us")
    if total and parts:
        # The parts for server and network, if they are known, belong to the service.
        latencies = {name: parts[name] for name in ("fill", "queue", "service")}
        figures.draw_latency_parts(
            latencies | {"total": total}, verdict_note(summary), directory / "latency-parts.png"
        )


def draw_shares(directory: Path, summary: Summary) -> None:
    """Draws the servers' shares; nothing for a single server, which has all operations."""
    servers = summary.get("per_server", ())
    if len(servers) > 1:
        expected: list = [server.get("expected_share") for server in servers]
        figures.draw_shares(
            [server["share"] for server in servers],
            [] if None in expected else expected,
            verdict_note(summary),
            directory / "shares.png",
        )


def draw_nodes(directory: Path, summary: Summary) -> None:
    """Draws the nodes' resources; nothing if the table is empty, because no node had such counters."""
    path = directory / "nodes.csv"
    if path.is_file() and (nodes := read_nodes(path, summary)):
        marks = events.read(directory)
        figures.draw_nodes(nodes, verdict_note(summary), directory / "nodes.png", marks)


def draw_violation(directory: Path, summary: Summary) -> None:
    if summary.get("violation"):
        violation.draw(summary, events.read(directory), directory / "violation.png")


# Each function draws one or more figures from a run's directory and its summary.
DRAWN = {
    "violation.png": draw_violation,
    "throughput.png": draw_throughput,
    "latency.png": draw_latency,
    "latency-parts.png": draw_latency_parts,
    "shares.png": draw_shares,
    "nodes.png": draw_nodes,
}


def draw_run(directory: Path) -> int:
    """Draws all figures that the directory's files allow. Returns the number of those that failed."""
    summary = read_summary(directory)
    problems = 0
    for name, draw in DRAWN.items():
        try:
            draw(directory, summary)
        except (FileProblem, OSError) as problem:
            warn(f"{name} was not drawn: {problem}")
            problems += 1
    return problems


def warn(text: str) -> None:
    print(f"plot.py: {text}", file=sys.stderr)


def main(arguments: list[str]) -> int:
    if len(arguments) != 1 or arguments[0].startswith("-"):
        print(__doc__, file=sys.stderr)
        return 0 if arguments in (["--help"], ["-h"]) else 2
    directory = Path(arguments[0])
    if not directory.is_dir():
        warn(f"{directory} is not a directory of result files")
        return 1
    return 1 if draw_run(directory) else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
