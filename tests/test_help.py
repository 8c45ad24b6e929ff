"""-h fits a screen, and --help has groups, wrapped lines and examples."""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path

import pytest
from support import CHECKOUT, NAMES, PROGRAMS, PROGRAMS_ABSENT, programs_absent

BINARIES = [PROGRAMS / f"batchkv-{name}" for name in NAMES]
SCRIPTS = [CHECKOUT / "run-cluster.sh", CHECKOUT / "run-study.sh"]

pytestmark = pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)


def output(program: Path, *words: str) -> str:
    # Some builds of Python export a width, and the programs would wrap long lines to it.
    environment = {name: value for name, value in os.environ.items() if name != "COLUMNS"}
    return subprocess.run([program, *words], env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=True).stdout


@pytest.mark.parametrize("program", BINARIES + SCRIPTS, ids=lambda path: path.name)
def test_help_can_be_read_in_a_terminal(program: Path) -> None:
    short = output(program, "-h").splitlines()
    assert len(short) <= 24 and max(map(len, short)) <= 80
    full = output(program, "--help")
    assert max(map(len, full.splitlines())) <= 100 and "\nExamples:\n" in full
    for group in re.split(r"^\S.*:$", full, flags=re.MULTILINE):
        assert len(re.findall(r"^ {2,6}-", group, re.MULTILINE)) <= 15, group


@pytest.mark.parametrize("program", BINARIES, ids=lambda path: path.name)
def test_the_summary_has_every_command_and_only_real_flags(program: Path) -> None:
    short = output(program, "-h")
    listed, _, examples = output(program, "--help").partition("\nExamples:\n")
    commands = set(re.findall(r"^  ([a-z][a-z-]+) ", listed, re.MULTILINE)) - {"help"}
    assert {"man"} <= commands <= set(re.findall(r"[a-z-]+", short))
    flags = set(re.findall(r"--[a-z-]+", listed))
    assert set(re.findall(r"--[a-z-]+", short)) <= flags
    assert program.name in examples and output(program, "--version").startswith(program.name)
    for command in commands:
        short = output(program, command, "-h")
        listed = output(program, command, "--help").partition("\nExamples:\n")[0]
        assert len(short.splitlines()) <= 24, short
        assert set(re.findall(r"--[a-z-]+", short)) <= set(re.findall(r"--[a-z-]+", listed))
