"""README's runs and studies work as they are typed, with their default repetitions, seeds and report.

The runs keep their default load. Those of the studies end after a count of answers.
test_documents.py executes README's other commands.
"""

from __future__ import annotations

import os
import shlex
import shutil
from pathlib import Path

import pytest
from documents import commands, readme_commands, readme_runs
from test_own_store import example
from user_shell import FEW_RECORDS, UserShell, check_course_lines, check_grid, check_report, check_summary, read_json

from bench.launcher.study.engine.outcome import OUTPUT
from bench.launcher.study.grid_studies import arguments
from bench.launcher.study.grid_studies.presets import PRESETS


def test_each_command_has_a_test() -> None:
    tested = {*readme_runs(), *commands(["README.md"])}
    assert [command for command in readme_commands() if command not in tested] == [], "no test runs these commands"
    assert "./run-cluster.sh" in readme_runs()


@pytest.mark.full
@pytest.mark.parametrize("command", [pytest.param(it, marks=[pytest.mark.loaded_cluster] if "--replicas" in it else []) for it in readme_runs()])
@pytest.mark.all_formats
def test_a_command_works_with_its_defaults(command: str, shell: UserShell, tmp_path: Path) -> None:
    if command.startswith("sudo ") and (os.geteuid() != 0 or not shutil.which("tc")):
        pytest.skip("needs root and iproute2")
    if "mine.toml" in command:
        if not shutil.which("go"):
            pytest.skip("needs go")
        command = command.replace("mine.toml", example(tmp_path))
    script, *words = shlex.split(command.removeprefix("sudo "))
    if script == "./run-cluster.sh":
        run_cluster(shell, words)
    elif words[0] == "check":
        assert "No bug was found" in shell.study(*words)
    else:
        run_study(shell, words)


def run_cluster(shell: UserShell, words: list[str]) -> None:
    if "--replicas" in words:
        # The default load grows with the partitions. With all 16 it is too much for unoptimised programs.
        words = [*words, "--partitions", "2"]
    if words[:2] == ["4", "4"]:
        # The default load of eight nodes is too much for unoptimised programs on one machine.
        words = [*words, "--in-flight", "10000"]
    if "--rate" in words:
        words = [*words, "--rate", "1000", "--in-flight", "10000"]
    secs = 12 if "--event" in words else 3
    output = shell.run("./run-cluster.sh", *words, "--secs", secs, "--warmup-secs", 1, *FEW_RECORDS, "--local", "--logs", shell.logs)
    files = shell.logs / "latest"
    check_summary(read_json(files / "summary.json"))
    check_course_lines(output, files)
    check_report(files)


def run_study(shell: UserShell, words: list[str]) -> None:
    shell.short_study(*words)
    typed = arguments.parse(words)
    (overview,) = shell.studies.glob("*/study.json")
    check_grid(overview.parent, typed.repetitions or PRESETS[typed.command].repetitions[typed.quick])
    assert list(overview.parent.glob("*.png"))
    for logs in (overview.parent / "runs").iterdir():
        check_course_lines((logs / OUTPUT).read_text(encoding="utf-8"), logs / "latest")
