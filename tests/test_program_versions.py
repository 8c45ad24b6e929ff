"""The launcher runs only programs of its own version."""

from __future__ import annotations

import json
import shlex
import subprocess
from pathlib import Path

import pytest
from support import CHECKOUT, PROGRAMS_ABSENT, RUN_SECS_MAX, Launcher, programs_absent, run
from user_shell import write_script

from bench.launcher.common import installation
from bench.launcher.programs.versions import launcher_version

RUN = ("--local", "--no-plots")


def refusal(program: Path) -> str:
    return (
        f"{program} has version 0.0.9, but this launcher needs its own version {launcher_version()}: "
        "leave --bin-dir out, or use the launcher of version 0.0.9"
    )


@pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)
@pytest.mark.parametrize("name", ["batchkv-server", "batchkv-client", "batchkv-admin"])
def test_the_built_programs_have_the_launchers_version(name: str) -> None:
    assert run(name, "--version").split()[:2] == [name, launcher_version()]


@pytest.mark.parametrize("name", ["batchkv-server", "batchkv-client"])
def test_a_program_of_another_version_is_refused_before_the_run(fake: Launcher, name: str) -> None:
    write_script(fake.programs / name, f"echo '{name} 0.0.9 (0123456789ab)'")
    done = fake.run(*RUN)
    assert (done.returncode, done.stderr) == (2, f"run-cluster.sh: {refusal(fake.programs / name)}\n")
    assert not fake.latest.exists()


def test_programs_of_other_commits_of_this_version_run(fake: Launcher) -> None:
    server = fake.programs / "batchkv-server"
    server.write_text(server.read_text().replace("(fake)", "(0123456789ab-dirty) (minimal)"))
    assert fake.run(*RUN).returncode == 0
    assert json.loads((fake.latest / "summary.json").read_text())["verdict"] == "VALID"


def test_a_run_against_a_running_store_checks_only_the_client(real: Launcher) -> None:
    write_script(real.programs / "batchkv-server", "echo 'batchkv-server 0.0.9 (0123456789ab)'")
    done = real.run(*RUN, "--servers", "0", "--hosts", "localhost:8080", "--recrods", "1")
    assert "the nearest flag is --records" in done.stderr


@pytest.mark.parametrize(
    ("script", "said"),
    [("echo Redis 8", "is not one of batchkv's programs"), ("echo no libc >&2; exit 127", "does not run: no libc")],
)
def test_a_program_without_a_version_is_named(fake: Launcher, script: str, said: str) -> None:
    write_script(fake.programs / "batchkv-server", script)
    done = fake.run(*RUN)
    assert done.returncode != 0 and f"batchkv-server {said}" in done.stderr


@pytest.mark.parametrize("study", ["sweep tasks=1,2 --local", "stores batchkv", "compare '--theta 0' '--theta 0.5' --local", "idle"])
def test_a_study_refuses_programs_of_another_version_once(fake: Launcher, study: str, tmp_path: Path) -> None:
    server = fake.programs / "batchkv-server"
    write_script(server, "echo 'batchkv-server 0.0.9 (0123456789ab)'")
    command = [CHECKOUT / "run-study.sh", *shlex.split(study), "--bin-dir", fake.programs, "--studies", tmp_path]
    done = subprocess.run(command, capture_output=True, text=True, timeout=RUN_SECS_MAX, check=False)
    assert done.returncode == 2 and done.stderr.count(refusal(server)) == 1, done.stderr


def test_the_installed_launcher_has_the_version_of_its_own_client(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    (tmp_path / "bin").mkdir()
    write_script(tmp_path / "bin/batchkv-client", "echo 'batchkv-client 7.8.9 (0123456789ab)'")
    monkeypatch.setattr(installation, "IS_INSTALLED", True)
    monkeypatch.setattr(installation, "SOURCES", tmp_path / "batchkv/_lib")
    assert launcher_version.__wrapped__() == "7.8.9"
