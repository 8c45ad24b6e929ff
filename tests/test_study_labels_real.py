"""Labels and equal load, with the summaries of real programs."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest
from support import CHECKOUT, PROGRAMS, PROGRAMS_ABSENT, RUN_SECS_MAX, programs_absent

SMALL = ("--records", "2000", "--tasks", "4", "--batch-size", "64")
SHORT = ("--secs", "1", "--warmup-secs", "0")

pytestmark = [pytest.mark.full, pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)]


def study(directory: Path, name: str, *words: str) -> subprocess.CompletedProcess[str]:
    command = [str(CHECKOUT / "run-study.sh"), name, "--studies", str(directory), *words, "--local", *SMALL]
    return subprocess.run(command, capture_output=True, text=True, timeout=RUN_SECS_MAX, check=False)


def test_an_axis_without_effect_is_refused(tmp_path: Path) -> None:
    done = study(tmp_path, "sweep", "theta=0.5,0.99", *SHORT, "--", "--bin-dir", str(PROGRAMS), "--chooser", "uniform")
    assert done.returncode == 2 and "should differ in theta" in done.stderr, done.stderr


def test_sides_with_different_servers_get_equal_load_and_a_page(tmp_path: Path) -> None:
    done = study(tmp_path, "compare", "--servers 1", "--servers 2", "--rounds", "2", "--bin-dir", str(PROGRAMS), "--", *SHORT)
    assert done.returncode == 0, done.stderr
    for run in ("1-1-A", "1-2-B"):
        assert json.loads((tmp_path / "compare" / run / "latest/summary.json").read_text())["flags"]["in-flight"] == "256"
    assert "servers: A has 1, B has 2" in (tmp_path / "compare/report.html").read_text()
