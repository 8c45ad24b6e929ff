"""What run-study.sh tells before the first run: its help, and the duration."""

from __future__ import annotations

import re
import subprocess

import pytest

from bench.launcher.programs.tools import CHECKOUT
from bench.launcher.study.engine import time_estimate
from bench.launcher.study.engine.progress import duration
from bench.launcher.study.grid_studies import arguments, presets
from bench.launcher.study.grid_studies.grid import estimated_secs
from bench.launcher.study.main import OWN_FLAGS

pytestmark = pytest.mark.full


def printed(*words: str) -> list[str]:
    return subprocess.run([CHECKOUT / "run-study.sh", *words], capture_output=True, text=True, check=True).stdout.splitlines()


@pytest.mark.parametrize("command", ["course", *OWN_FLAGS])
def test_the_short_help_fits_a_screen_and_the_long_one_is_wrapped(command: str) -> None:
    short = printed(command, "-h")
    assert len(short) < 24 and max(map(len, short)) <= 80
    full = printed(command, "--help")
    assert max(map(len, full)) <= 100 and "Examples:" in full


def test_the_help_names_every_study_and_flag() -> None:
    names = {*arguments.COMMANDS, *OWN_FLAGS, *arguments.FLAGS}
    assert names <= set(re.findall(r"[\w-]+", " ".join(printed("--help"))))


def estimate(*words: str, elapsed_secs: float | None = None) -> float:
    definition = presets.definition(arguments.parse(["sweep", "tasks=1,2", *words]), presets.Capacity(2, 0, cuts=False))
    runs = definition.runs()
    earlier = [vars(runs.pop()) | {"verdict": "VALID", "elapsed_secs": elapsed_secs}] if elapsed_secs else []
    return estimated_secs(definition, runs, earlier, pause_secs=1)


def test_the_duration_follows_the_flags_and_the_earlier_runs() -> None:
    assert estimate("--secs", "30") == 6 * (30 + 2 + 1 + time_estimate.OVERHEAD_SECS)
    assert estimate("--", "--secs", "2m") == estimate("--secs", "120")
    assert estimate("--", "--testbed", "m510") > estimate()
    assert estimate(elapsed_secs=99) == 5 * 100
    assert [duration(secs) for secs in (1, 3240, 8700)] == ["1 second", "54 minutes", "2.4 hours"]
