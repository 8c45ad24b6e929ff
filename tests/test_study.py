"""Studies of real runs that end early: a 2 x 2 grid that is interrupted, killed and continued, and an axis without effect."""

from __future__ import annotations

import csv
import json
import signal
import subprocess
from pathlib import Path

import pytest
from support import CHECKOUT, PROGRAMS, PROGRAMS_ABSENT, RUN_SECS_MAX, programs_absent
from user_shell import read_rows, shortened

GRID = ("batch-size=64,256", "tasks=2,4", "records=20000")
SHORT_RUNS = ("--repetitions", "1", "--secs", "1", "--warmup-secs", "0", "--pause", "0")

pytestmark = [pytest.mark.full, pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)]


def start(studies: Path) -> subprocess.Popen[str]:
    command = [str(CHECKOUT / "run-study.sh"), "sweep", *GRID, *SHORT_RUNS, "--no-report", "--studies", str(studies)]
    command += ["--", "--local", "--bin-dir", str(PROGRAMS)]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def stop_after_a_run(studies: Path, number: int) -> tuple[int, str]:
    """Starts a session and sends it a signal once its first run has a result. Returns its exit code and error output."""
    with start(studies) as session:
        assert any(line.startswith("[") for line in session.stdout)
        session.send_signal(number)
        return session.wait(RUN_SECS_MAX), session.stderr.read()


def test_a_grid_survives_an_interrupt_and_a_kill(tmp_path: Path) -> None:
    study = tmp_path / "sweep"
    code, said = stop_after_a_run(tmp_path, signal.SIGINT)
    assert code == 130 and "1 of 4 runs are kept; the same run-study.sh command resumes the study" in said
    assert len(read_rows(study)) == 1
    code, _ = stop_after_a_run(tmp_path, signal.SIGKILL)
    assert code == -signal.SIGKILL
    with (study / "results.jsonl").open("a") as results:
        results.write('{"format_version": 1, "study"')  # a line that a kill may leave
    with start(tmp_path) as session:
        stdout, stderr = session.communicate(timeout=RUN_SECS_MAX)
        assert session.returncode == 0, stdout + stderr
    check_files(study)


def check_files(study: Path) -> None:
    done = read_rows(study)
    points = {(row["point"]["batch-size"], row["point"]["tasks"]) for row in done}
    assert points == {(64, 2), (64, 4), (256, 2), (256, 4)} and len(done) == 4
    for row in done:
        assert row["verdict"] in ("VALID", "QUALIFIED"), row["reasons"]
        assert row["command"].startswith("./run-cluster.sh ") and row["seed"] == 1
        assert row["summary"]["flags"]["tasks"] == str(row["point"]["tasks"])
        assert row["commit"] == row["summary"]["commit"]
        assert (study / row["files"] / "throughput.csv").stat().st_size > 0
    overview = json.loads((study / "study.json").read_text())
    assert overview["complete"] and overview["runs_done"] == overview["runs_total"] == 4
    for point in overview["points"]:
        assert point["valid"] + point["qualified"] == 1
        throughput = point["metrics"]["throughput"]
        assert throughput["median"] > 0 and throughput["low"] is None and throughput["n"] == 1
    with (study / "results.csv").open(newline="") as table:
        assert {(row["batch-size"], row["tasks"]) for row in csv.DictReader(table)} == {
            (str(batch_size), str(tasks)) for batch_size, tasks in points
        }


def test_an_axis_without_effect_is_refused(tmp_path: Path) -> None:
    words = shortened("sweep", "theta=0.5,0.99", "--", "--chooser", "uniform", "--local", "--bin-dir", str(PROGRAMS))
    command = [CHECKOUT / "run-study.sh", "sweep", "--studies", tmp_path, *words]
    done = subprocess.run(command, capture_output=True, text=True, timeout=RUN_SECS_MAX, check=False)
    assert done.returncode == 2 and "should differ in theta" in done.stderr, done.stderr


def test_failed_runs_show_the_programs_error_and_how_to_repeat_them(tmp_path: Path) -> None:
    def sweep(axis: str) -> subprocess.CompletedProcess[str]:
        command = [CHECKOUT / "run-study.sh", "sweep", axis, "--studies", tmp_path, "--no-report", *SHORT_RUNS]
        command += ["--", "--max-memory", "8MiB", "--local", "--bin-dir", PROGRAMS]
        return subprocess.run(command, capture_output=True, text=True, timeout=RUN_SECS_MAX, check=False)

    assert "load fewer records" in sweep("tasks=2").stdout
    again = sweep("tasks=2")
    assert again.returncode == 1 and "--retry-failed" in again.stderr and f"{tmp_path}/sweep/runs/0/" in again.stderr
    assert "tasks=2 and not tasks=4,8" in sweep("tasks=4,8").stderr


def test_a_study_in_the_background_of_a_script_takes_sigint_between_its_runs(tmp_path: Path) -> None:
    words = [*GRID, *SHORT_RUNS, "--pause", "1h", "--studies", tmp_path, "--local", "--bin-dir", PROGRAMS]
    command = ["sh", "-c", 'trap "" INT; exec "$@"', "sh", CHECKOUT / "run-study.sh", "sweep", *words]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as session:
        try:
            assert any(line.startswith("[") for line in session.stdout)
            session.send_signal(signal.SIGINT)
            assert session.wait(RUN_SECS_MAX) == 130
        finally:
            session.kill()
