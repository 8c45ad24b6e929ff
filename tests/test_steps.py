"""test.sh reports each failed step, and refuses at its start what it cannot do."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from source_trees import output_of
from support import CHECKOUT
from user_shell import write_script


def steps(script: str, code: int) -> str:
    start = "source tests/steps.sh; fails() { /bin/false; echo went on; }; later() { step first fails; step second true; }"
    return output_of("bash", "-euo", "pipefail", "-c", f"{start}; {script}; summarise", code=code)


@pytest.mark.parametrize("script", ["later", "beside later; joined later"])
def test_a_failed_step_ends_at_once_and_the_next_one_runs(script: str) -> None:
    said = steps(script, code=1)
    assert re.findall(r"CPU s +\d+ s  (.*)", said.partition("== times")[2]) == ["first", "second", "in all"]
    assert re.findall("see above: (.*)", said) == ["first"] and "went on" not in said


def test_no_step_runs_after_a_needed_one_has_failed() -> None:
    assert "second" not in steps("needed first fails; step second true", code=1)
    assert "second" in steps("needed first true; step second true", code=0)


def test_ctrl_c_ends_all_steps_also_if_a_program_catches_it() -> None:
    script = "source tests/steps.sh; step first bash -c 'trap \"exit 2\" INT; kill -INT 0'; step second true"
    command = ["env", "--default-signal=INT", "bash", "-c", script]
    done = subprocess.run(command, cwd=CHECKOUT, start_new_session=True, capture_output=True, text=True, check=False)
    assert done.returncode == 130 and "second" not in done.stdout


@pytest.mark.parametrize("words", ["--only", "--only=", "--only quick,other", "--without other", "--only quick --without quick"])
def test_a_wrong_group_is_refused(words: str) -> None:
    assert "group" in output_of("./test.sh", *words.split(), "--", "true", code=2).splitlines()[0]


def test_only_the_tested_rust_denies_warnings(tmp_path: Path) -> None:
    (tested,) = re.findall(r'tested-rust = "(.+)"', (CHECKOUT / "Cargo.toml").read_text(encoding="utf-8"))
    environment = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    for version, lints in ((tested, "-D warnings"), ("1.999", "--cap-lints warn")):
        write_script(tmp_path / "cargo", f"echo cargo {version}.0")
        assert lints in output_of("./test.sh", "--", "printenv", "RUSTFLAGS", env=environment)


@pytest.mark.parametrize(("broken", "cure"), [("clippy-driver", "rustup component add clippy"), ("git", "use git clone")])
def test_an_archive_learns_at_once_what_it_lacks(broken: str, cure: str, tmp_path: Path) -> None:
    shutil.copy(CHECKOUT / "test.sh", tmp_path)
    for name in ("Cargo.toml", "bench", "tests"):
        (tmp_path / name).symlink_to(CHECKOUT / name)
    write_script(tmp_path / broken, "exit 1")
    said = output_of("./test.sh", "--full", cwd=tmp_path, code=1, env=os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}"})
    assert cure in said and "==" not in said
