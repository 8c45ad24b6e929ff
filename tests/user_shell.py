"""Runs run-cluster.sh and run-study.sh with the real programs and the defaults that users get, and checks their files.

Only the length of a run, records, queues and the length of a grid shrink. A stand-in for cargo hands the scripts the programs that are already built.
"""

from __future__ import annotations

import csv
import json
import os
import re
import shlex
import subprocess
from pathlib import Path

from support import ANSWERS, CHECKOUT, NAMES, NO_TIME_LIMIT, PROGRAMS, RUN_SECS_MAX

from bench.launcher.study.engine.outcome import COUNTED

FEW_RECORDS = ("--records", "2000")
# A study has tens of runs.
STUDY_SECS_MAX = 2 * RUN_SECS_MAX
CARGO = """case $1 in
    --version) echo 'cargo 1.999.0' ;;
    metadata) echo '{{"target_directory":"{target}"}}' ;;
    build) ;;
    *) exit 1 ;;
esac"""
# The operations that a run may queue for each of its seconds. On a busy machine unoptimised programs answer 50,000 to 400,000 per
# second. They work on all queued batches at once, so the first answer to a longer queue may come after the run.
QUEUED_PER_SEC_MAX = 50_000
# A cluster has these batches for each of its partitions.
SMALL_QUEUE = "tasks=4 batch-size=128"
# The words that shorten each grid study. Most leave two points or more, because a study compares its points with each other.
# Runs end by a count of answers, unless --secs gives them the time for their events.
SHORT_GRIDS = {
    # The testbed's own load queues for seconds, which its warm-up absorbs. Without a warm-up the queue must shrink, too.
    "record": "batch-size=256",
    "course": "split=1+1,2+2 batch-size=64 tasks=1",
    "scaling": "batch-size=64 tasks=1 servers=2 clients=2 server-threads=1,2",
    "load": "mix=95/5,5/95 tasks=2",
    "skew": "servers=2 theta=0.99",
    "replication": "mix=50/50 tasks=1 ack=leader",
    "faults": "replicas=3 ack=quorum 'event=1s pause leader 1s;' --secs 4",
    "elastic": f"servers=5 'event=1s drain 1;' {SMALL_QUEUE} --secs 3",
    # The launcher may see the pod's first lines seconds late, and times the events by them.
    "kubernetes": f"servers=3 'event=1s stop leader;' {SMALL_QUEUE} --warmup-secs 3 --secs 5",
    "knobs": "batch-size=64 tasks=16 'server-args=--threads 2;' connections=4 'client-args=--dedup-answers;' --client-args '--in-flight 16384'",
    "data-sizes": "records=2000 value-bytes=64,128 --client-args '--in-flight 16384'",
    "honest-runs": "workload=B 'client-args=--batch-size 64;'",
    "kills": f"records=2000 {SMALL_QUEUE} --secs 4",
    "large-cluster": f"servers=5 records=2000 {SMALL_QUEUE} --secs 4",
    "sweep": "tasks=2",
}


class UserShell:
    """A shell in the checkout, whose commands write their results below a directory of the test."""

    def __init__(self, directory: Path) -> None:
        self.studies = directory / "studies"
        self.logs = directory / "logs"
        self.programs = directory / "target" / "release"
        self.programs.mkdir(parents=True)
        for name in NAMES:
            (self.programs / f"batchkv-{name}").symlink_to(PROGRAMS / f"batchkv-{name}")
        tools = directory / "bin"
        tools.mkdir()
        write_script(tools / "cargo", CARGO.format(target=self.programs.parent))
        self._environment = os.environ | {"PATH": f"{tools}:{os.environ['PATH']}"}

    def run(self, *words: object, codes: tuple[int, ...] = (0,)) -> str:
        """The output of a command that ends with one of these exit codes."""
        command = [str(word) for word in words]
        done = subprocess.run(
            command, cwd=CHECKOUT, env=self._environment, capture_output=True, text=True, timeout=STUDY_SECS_MAX, check=False
        )
        said = f"{shlex.join(command)}\n{done.stdout}{done.stderr}"
        assert done.returncode in codes, said
        # A report that cannot be drawn does not change the exit code.
        assert "Traceback" not in done.stderr, said
        return done.stdout

    def study(self, name: str, *words: object, codes: tuple[int, ...] = (0,)) -> str:
        """The output of run-study.sh."""
        return self.run("./run-study.sh", name, "--studies", self.studies, *words, codes=codes)

    def short_study(self, name: str, *words: str) -> str:
        """The output of a shortened grid study. It stays on this machine, even if that is a node of CloudLab."""
        return self.study(name, *shortened(name, *words), "--local")


def write_script(path: Path, commands: str) -> None:
    # Writing through a link would overwrite a built program.
    path.unlink(missing_ok=True)
    path.write_text(f"#!/bin/sh\n{commands}\n")
    path.chmod(0o755)


def shortened(name: str, *words: str) -> list[str]:
    """The words after a grid study's name, with few answers, records and points. They end with flags of run-cluster.sh."""
    assert name in SHORT_GRIDS, f"no test shortens the study {name}: add it to SHORT_GRIDS"
    at = words.index("--") if "--" in words else len(words)
    own = [*words[:at], "--pause", "0", *shlex.split(SHORT_GRIDS[name])]
    count = () if "--secs" in own else ANSWERS
    has_records_axis = any(word.startswith("records=") for word in own)
    return [*NO_TIME_LIMIT, *own, "--", *words[at + 1 :], *count, *(() if has_records_axis else FEW_RECORDS)]


def read_json(path: Path) -> dict:
    return json.loads(path.read_text(encoding="utf-8"))


def read_csv(path: Path) -> list[dict[str, str]]:
    with path.open(newline="", encoding="utf-8") as table:
        return list(csv.DictReader(table))


def read_rows(study: Path) -> list[dict]:
    """The complete lines of results.jsonl."""
    lines = (study / "results.jsonl").read_text(encoding="utf-8").splitlines(keepends=True)
    return [json.loads(line) for line in lines if line.endswith("\n")]


def check_summary(summary: dict) -> None:
    """A busy machine may make a run QUALIFIED, but not INVALID."""
    check_queue(summary)
    assert summary["verdict"] in COUNTED, summary["reasons"]


def check_queue(summary: dict) -> None:
    """Fails on every machine if the verdict would depend on the machine's speed. That of a run by count does not."""
    flags = summary["flags"]
    if "operations" in flags:
        return
    queues = summary["cluster"]["partitions"] if summary["cluster"] else len(summary["per_server"])
    batches = int(flags["tasks"]) * int(flags["window"]) * queues
    queued = summary["clients"] * int(flags.get("in-flight", batches * int(flags["batch-size"])))
    secs = int(flags["warmup-secs"]) + int(flags["secs"])
    assert queued <= QUEUED_PER_SEC_MAX * secs, f"a run of {secs} s queues {queued:,} operations: shrink its load"


def check_report(directory: Path) -> None:
    assert "</html>" in (directory / "report.html").read_text(encoding="utf-8")


def check_course_lines(output: str, files: Path) -> None:
    """The lines that the course's scripts read, in the output of run-cluster.sh and in the clients' logs."""
    summary = read_json(files / "summary.json")
    assert len(re.findall(r"^node\d+ median \d+ op/s$", output, re.MULTILINE)) == len(summary["per_server"]), output
    assert re.search(r"^total \d+ op/s$", output, re.MULTILINE), output
    logs = list(files.glob("kvsclient*.log"))
    assert len(logs) == summary["clients"]
    for log in logs:
        assert re.search(r"^throughput \d+\.\d\d ops/s$", log.read_text(encoding="utf-8"), re.MULTILINE), log


def check_grid(study: Path, repetitions: int) -> None:
    """Each point of a grid study has run once with each repetition's seed, and all files have its results."""
    overview = read_json(study / "study.json")
    rows = read_rows(study)
    assert overview["complete"] and overview["points"]
    assert len(rows) == len(read_csv(study / "results.csv")) == repetitions * len(overview["points"])
    for row in rows:
        assert row["verdict"] in COUNTED, (row["reasons"], row["failure"])
        check_queue(row["summary"])
        assert int(row["summary"]["flags"]["seed"]) == row["seed"]
        assert (study / row["files"] / "throughput.csv").is_file()
    for point in overview["points"]:
        seeds = [row["seed"] for row in rows if (row["part"], row["point"]) == (point["part"], point["point"])]
        assert seeds == list(range(1, repetitions + 1))
        assert point["metrics"]["throughput"]["n"] == repetitions
    check_report(study)
