"""Measures every figure of bench/RESULTS.md on this machine, writes its tables, and draws the pictures of all documents.

It takes about two hours on two cores, in which nothing else should run.
It needs Redis, Valkey, memcached, etcd, memtier_benchmark, Go and Chromium in PATH, and asks sudo for emulated links and small disks.
The runs' files are in studies/results-COMMIT. The same command resumes an interrupted measurement.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import shutil
import signal
import sys
import time
from pathlib import Path

from bench.launcher.common import installation
from bench.launcher.common.errors import INTERRUPTED, LaunchError, UsageError, reason
from bench.launcher.common.terminal import say, warn
from bench.launcher.programs import queries, tools
from bench.launcher.programs.names import ADMIN_BINARY, CLIENT_BINARY, SERVER_BINARY
from bench.launcher.result_files.run_record import write_whole
from bench.launcher.study.engine import logout
from bench.results import page, pictures, store_series
from bench.results.section import Data, Section
from bench.results.sections import M510, PICTURES, PROGRAMS, SECTIONS, SHORT_KEYS, YCSB_KEYS

NAME = "bench/results.sh"
PAGE = installation.SOURCES / "bench" / "RESULTS.md"
CHARTS = installation.SOURCES / "plots"
BINARIES = (SERVER_BINARY, CLIENT_BINARY, ADMIN_BINARY, "batchkv-bench")


def main(argv: list[str]) -> int:
    parser = argparse.ArgumentParser(prog=NAME, description=__doc__)
    parser.add_argument("--bin-dir", type=Path, help="runs the programs in this directory and builds nothing")
    typed = parser.parse_args(argv)
    logout.ignore_hangups()
    signal.signal(signal.SIGTERM, lambda number, _frame: sys.exit(128 + number))
    try:
        _publish(typed.bin_dir)
    except LaunchError as error:
        warn(str(error), NAME)
        return error.exit_code
    except OSError as error:
        warn(reason(error), NAME)
        return 1
    except KeyboardInterrupt:
        warn("interrupted; the same command resumes", NAME)
        return INTERRUPTED
    return 0


def _publish(bin_dir: Path | None) -> None:
    """The page changes only after all sections have their figures."""
    page.check_blocks(PAGE.read_text(encoding="utf-8"), ["machine", *(section.name for section in SECTIONS)])
    if missing := [f"{program} is not in PATH: {cure}" for program, cure in PROGRAMS.items() if not shutil.which(program)]:
        raise UsageError("\n".join(missing))
    # The stores in tests/stores need the tests' packages in their python3.
    python = tools.ensure_venv(installation.SOURCES / "tests" / "requirements.txt")
    os.environ["PATH"] = f"{python.parent}{os.pathsep}{os.environ['PATH']}"
    programs = bin_dir.absolute() if bin_dir else tools.own_programs(BINARIES)
    commit = common_commit([queries.version_line(programs / name) for name in BINARIES])
    files = installation.SOURCES / "studies" / f"results-{commit}"
    data = {section.name: measured(section, programs, files) for section in SECTIONS}
    blocks = {section.name: page.block(section.commands(), section.rows(data[section.name])) for section in SECTIONS}
    blocks["machine"] = page.block([], [_machine(data[SHORT_KEYS.name][0]["summary"], commit)])
    text = page.filled(PAGE.read_text(encoding="utf-8"), blocks)
    _draw_charts(data, files)
    write_whole(PAGE, text)
    say(f"{PAGE} and the pictures are new. Check the sentences around the tables, and the figures that README repeats.")


def common_commit(versions: list[str]) -> str:
    """The commit in the programs' `--version`. Raises a UsageError unless all are release builds of the same unchanged commit."""
    commits = {version.rpartition("(")[2].removesuffix(")") for version in versions}
    commit = commits.pop()
    if commits or not re.fullmatch(r"[0-9a-f]+", commit):
        raise UsageError(f"the programs are {', '.join(versions)}, not release builds of one commit: commit your changes, and build all")
    return commit


def measured(section: Section, programs: Path, files: Path) -> Data:
    """The section's data. That of an earlier call counts only if the section had the same settings."""
    # The addresses of functions differ between calls.
    settings = re.sub(r" at 0x\w+", "", repr(section))
    stored = files / f"{section.name}.json"
    earlier = json.loads(stored.read_text(encoding="utf-8")) if stored.is_file() else {}
    if earlier.get("settings") == settings:
        say(f"== {section.name} is taken from {stored}")
        return earlier["data"]
    say(f"\n== {section.name}, at {time.strftime('%H:%M')}")
    directory = files / section.name
    # A study would resume there, with the runs that made it fail.
    if directory.exists():
        shutil.rmtree(directory)
    directory.mkdir(parents=True)
    data = section.measure(programs, directory)
    # Data that makes no table must be measured again.
    section.rows(data)
    write_whole(stored, json.dumps({"settings": settings, "data": data}))
    return data


def _machine(summary: Data, commit: str) -> page.Row:
    host = summary["host"]
    memory = f"{host['memory_bytes'] / 2**30:.0f} GiB"
    return {"commit of the programs": commit, "CPU": host["cpu_model"], "cores": str(host["cores"]), "memory": memory, "Linux": host["kernel"]}


def _draw_charts(data: dict[str, Data], files: Path) -> None:
    panels = {}
    for title, section in (("keys of up to 6 bytes", SHORT_KEYS), ("YCSB's keys of 23 bytes", YCSB_KEYS)):
        (study,) = data[section.name]
        panels[title] = {store_series.title(store, study): rates for store, *rates in study["bars"]}
    write_whole(files / "headline.json", json.dumps(panels))
    pictures.draw("headline", files / "headline.json")
    pictures.draw("picture", files / "headline.png", CHARTS / "stores.png", pictures.WIDE_PIXELS)
    pictures.draw("picture", M510.chart(files / M510.name), CHARTS / "record.png", pictures.NARROW_PIXELS)
    pictures.publish(data[PICTURES.name])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
