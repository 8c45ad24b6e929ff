"""Starts each store that is installed, alone and in turns, and measures all with the same load.

Writes a table and a picture with the medians, versions, and the flags with the reasons for them. Words after -- are flags of
batchkv-client for each run, for example --secs 5 --rate 4000.

With --event a member of each store dies or hangs while it is measured: 'TIME kill T', 'TIME stop T' or 'TIME pause T SECS', where T is
leader, follower or a member's number. The client then reads all its writes back, and the table shows the losses.
"""

from __future__ import annotations

import argparse
import json
import shlex
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from statistics import median

from bench.launcher.errors import UsageError
from bench.launcher.run_record import write_whole
from bench.launcher.study import measurement, servers
from bench.launcher.study.faults import Faults, parse_event
from bench.launcher.study.measurement import Summary
from bench.launcher.study.report import report
from bench.launcher.study.servers import STORES
from bench.launcher.terminal import say

JOB = ("--batch-size", "512", "--tasks", "32")


@dataclass
class Row:
    """The runs of a store."""

    name: str
    runs: list[Summary] = field(default_factory=list)

    def all(self, read: Callable[[Summary], float]) -> list[float]:
        return [read(run) for run in self.runs]

    @property
    def version(self) -> str:
        settings = self.runs[0]["per_server"][0]["settings"]
        return str(settings.get("store") or f"commit {settings.get('commit', 'unknown')}")


def throughput(run: Summary) -> float:
    return float(run["ops_per_sec"])


def pause(run: Summary) -> float:
    return float(run["latency_us"]["max"]) / 1e6


def store(text: str) -> str:
    if text not in STORES:
        raise argparse.ArgumentTypeError(f"{text!r} is no store; allowed are {', '.join(STORES)}")
    if not servers.installed(text):
        raise argparse.ArgumentTypeError(f"{STORES[text].program} is not installed, or not in PATH")
    return text


def main(argv: list[str]) -> int:
    own, flags = measurement.split(argv)
    parser = measurement.parser("stores", __doc__ or "")
    parser.add_argument("stores", nargs="*", type=store, metavar="STORE", help=f"{', '.join(STORES)}; default: all installed")
    parser.add_argument("--rounds", type=int, default=3, help="runs of each (3)")
    parser.add_argument("--event", type=parse_event, action="extend", default=[], help="see above")
    parser.add_argument(
        "--down-after-ms", type=int, default=servers.DOWN_AFTER_MILLIS, help="timeout after which Redis' sentinels fail over (5000)"
    )
    typed = parser.parse_args(own)
    members = 3 if typed.event else 1
    names = typed.stores or [name for name in STORES if servers.installed(name) and STORES[name].members >= members]
    if alone := [name for name in names if STORES[name].members < members]:
        raise UsageError(f"--event: {alone[0]} has a single member; take a replicated store")
    programs, files = measurement.programs(typed), typed.studies.absolute() / "stores"
    job = [*JOB, *(["--audit"] if typed.event else [])]

    def run(name: str, directory: Path) -> Summary:
        with servers.running(name, programs, typed.down_after_ms) as server:
            # The store's flags override the common job, and the user's flags override both.
            words, faults = [*job, *server.words, *flags], Faults(server, typed.event)
            return measurement.run_client(programs, words, directory, faults if typed.event else None)

    def remark(summary: Summary) -> str:
        return f"longest wait {pause(summary):.2f} s" if typed.event else summary["verdict"]

    runs = measurement.in_turns(typed.rounds, {name: partial(run, name) for name in names}, files, remark)
    rows = [Row(name, runs[name]) for name in names]
    measured = [row for row in rows if row.runs]
    if measured:
        write(files, measured, bool(typed.event), job, shlex.join(["./run-study.sh", "stores", *argv]))
    return int(any(len(row.runs) < typed.rounds for row in rows))


def write(files: Path, rows: list[Row], has_events: bool, job: list[str], command: str) -> None:
    """Prints the table in Markdown, and makes the report."""
    read, unit = (pause, "longest wait, s") if has_events else (throughput, "ops/s")
    table = [(faults_of if has_events else speed_of)(row, rows[0]) for row in rows]
    for row, figures in zip(rows, table):
        own, client = servers.described(row.name)
        figures |= {"flags": f"`{own}`", "client": f"`{shlex.join(job)} {client}`", "reason": STORES[row.name].why}
    say(f"\nmedians of {len(rows[0].runs)} runs in turns: {command}\n")
    for line in (list(table[0]), ["---"] * len(table[0]), *(list(figures.values()) for figures in table)):
        say(f"| {' | '.join(line)} |")
    spans = [(row.name, median(row.all(read)), min(row.all(read)), max(row.all(read))) for row in rows]
    content = {"command": command, "unit": unit, "bars": spans, "table": table, "summary": rows[0].runs[0]}
    write_whole(files / "stores.json", json.dumps(content, indent=1) + "\n")
    report(files)


def speed_of(row: Row, first: Row) -> dict[str, str]:
    found = row.all(throughput)
    return {
        "store": row.name,
        "version": row.version,
        "ops/s": f"{median(found):,.0f}",
        "lowest, highest": f"{min(found):,.0f}, {max(found):,.0f}",
        f"of {first.name}": f"{median(found) / median(first.all(throughput)):.3f}",
    }


def faults_of(row: Row, _first: Row) -> dict[str, str]:
    def total(read: Callable[[Summary], int]) -> str:
        return f"{sum(map(read, row.runs)):,}"

    return {
        "store": row.name,
        "version": row.version,
        "acknowledged writes": total(lambda run: run["audit"]["acknowledged"]),
        "lost": total(lambda run: run["audit"]["lost"]),
        "outcome unknown": total(lambda run: run["unknown_ops"]),
        "refused": total(lambda run: run["errors"]),
        "longest wait, s": f"{median(row.all(pause)):.2f}",
        "at most": f"{max(row.all(pause)):.2f}",
    }
