#!/usr/bin/env python3
"""Counts how often a load of the study `check` finds each bug of the stores in tests/stores.

Exits with 1 if it finds one in fewer than nine of ten runs.
"""

from __future__ import annotations

import argparse
import json
import sys
import tempfile
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[1]
STORES = CHECKOUT / "tests/stores"
sys.path[:0] = [str(CHECKOUT), str(STORES)]

import raft_store  # noqa: E402
import single_store  # noqa: E402

from bench.launcher.common import installation  # noqa: E402
from bench.launcher.study.check_study import loads, results  # noqa: E402
from bench.launcher.study.check_study.check import FOR_CHECK  # noqa: E402
from bench.launcher.study.engine.execution import Execution  # noqa: E402
from bench.launcher.study.engine.outcome import COMPLAINTS  # noqa: E402

BUGS = single_store.BUGS | raft_store.BUGS
FOUND_SHARE_MIN = 0.9


def description(directory: Path, is_replicated: bool, variant: str | None = None) -> Path:
    """Writes the description of one of the two stores."""
    program = ["raft_store.py", "{host}", "{peer_host}", "{peers}"] if is_replicated else ["single_store.py", "{host}", "{dir}"]
    command = [sys.executable, "-B", str(STORES / program[0]), *program[1:], *filter(None, [variant])]
    path = directory / "mine.toml"
    path.write_text(f'protocol = "redis"\ncommand = {json.dumps(command)}\n{"members = 3" if is_replicated else "durable = true"}\n')
    return path


def try_load(name: str, store_words: list[str], members: int, logs: Path, programs: Path, has_bridge: bool = False) -> results.Result:
    subject = loads.Subject(members, is_durable=not has_bridge, tells_roles=not has_bridge, has_deletes=not has_bridge)
    load = next(load for load in loads.loads(subject) if load.name == name)
    place = ["--local", "--bin-dir", str(programs), *["--isolate"] * load.cuts_links]
    execution = Execution(installation.LAUNCHER, [*store_words, *place, *load.words, FOR_CHECK], logs, programs)
    execution.execute(lambda _: None)
    complaints = (logs / COMPLAINTS).read_text()
    result = results.judge(execution.outcome(), complaints, members > 1)
    return results.through_bridge(result, execution.outcome(), complaints) if has_bridge else result


def try_variant(variant: str, load: str, directory: Path, programs: Path) -> results.Result:
    is_replicated = variant in (*raft_store.BUGS, *raft_store.STYLES)
    store_words = ["--store", str(description(directory, is_replicated, variant))]
    return try_load(load, store_words, 3 if is_replicated else 1, directory / "logs", programs)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("bugs", nargs="*", metavar="BUG", help=f"by default all: {', '.join(BUGS)}")
    parser.add_argument("--runs", type=int, default=10, help="of each bug (default: 10)")
    parser.add_argument("--bin-dir", type=Path, default=CHECKOUT / "target/release")
    arguments = parser.parse_args()
    if unknown := set(arguments.bugs) - BUGS.keys():
        parser.error(f"unknown bugs: {', '.join(unknown)}")
    code = 0
    for bug in arguments.bugs or BUGS:
        with tempfile.TemporaryDirectory() as directory:
            found = [try_variant(bug, BUGS[bug], Path(directory), arguments.bin_dir.resolve()) for _ in range(arguments.runs)]
        missed = [result for result in found if result.status != results.BUG]
        shown = (missed or found)[0]
        print(f"{bug:<26} {BUGS[bug]:<17} {len(found) - len(missed)} of {len(found)}  {shown.status}: {shown.text}", flush=True)
        code |= len(found) - len(missed) < FOUND_SHARE_MIN * len(found)
    print(f"bugs tried: {len(arguments.bugs or BUGS)}")
    return code


if __name__ == "__main__":
    sys.exit(main())
