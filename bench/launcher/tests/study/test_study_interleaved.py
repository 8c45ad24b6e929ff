"""`compare --interleaved`: its time slices, and the runs that it refuses."""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from bench.launcher.common.errors import UsageError
from bench.launcher.programs import tools
from bench.launcher.study.compare_study import interleaved, time_slices
from bench.launcher.study.compare_study.compare import Compare
from bench.launcher.study.compare_study.comparison import NOT_SIGNIFICANT, of_ratios

# Prints the id of a grandchild in a session of its own, as the launcher's programs are. It ends with its input.
JOB = ["sh", "-c", "setsid sh -c 'echo $$; exec cat'; true"]


def wait_for_state(pid: int, state: str) -> None:
    deadline = time.monotonic() + 60
    while Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != state:
        assert time.monotonic() < deadline, f"process {pid} never had the state {state}"
        time.sleep(0.005)


def test_the_descendants_of_each_job_are_suspended_and_resumed() -> None:
    def job(on_start: time_slices.ProcessHook) -> int:
        with subprocess.Popen(JOB, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            on_start(process.pid)
            grandchild = int(process.stdout.readline())
            for state in "TSTS":
                wait_for_state(grandchild, state)
        return process.returncode

    assert time_slices.run([job, job])[0] == [0, 0]


@pytest.mark.parametrize("ending", [signal.SIGKILL, signal.SIGINT])
def test_an_ended_study_leaves_no_process_suspended(ending: int) -> None:
    script = f"""
import signal, subprocess
from bench.launcher.study.compare_study import time_slices
signal.signal(signal.SIGINT, signal.default_int_handler)
time_slices.ProcessTree.resume = lambda _: None
def job(on_start):
    process = subprocess.Popen({JOB}, stdout=subprocess.PIPE)
    print(int(process.stdout.readline()), flush=True)
    on_start(process.pid)
    process.wait()
time_slices.run([job])
"""
    with subprocess.Popen([sys.executable, "-c", script], cwd=tools.CHECKOUT, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as study:
        grandchild = int(study.stdout.readline())
        try:
            wait_for_state(grandchild, "T")
        finally:
            os.kill(study.pid, ending)
        wait_for_state(grandchild, "S")


@pytest.mark.parametrize(
    ("side", "complaint"),
    [
        ("--replicas 3", "B has replicas"),
        ("--server-args '--data-dir d'", "B has data-dir"),
        ("--server-args '--port 9000'", "B has port 9000"),
        ("--rate 1000", "B has rate"),
        ("--testbed m510", "B has testbed"),
        ("redis://127.0.0.1:1", "B is a running store"),
    ],
)
def test_runs_that_pauses_would_falsify_are_refused_before_the_first(side: str, complaint: str) -> None:
    with pytest.raises(UsageError, match=complaint):
        Compare.main(["--theta 0", side, "--interleaved", "--", "--local"])


@pytest.mark.parametrize(("delays", "kept"), [([0.0, 0.0], 0), ([4.0, 0.0, 0.0], 1), ([4.0] * 4, 2)])
def test_a_round_with_a_late_switch_is_repeated(monkeypatch: pytest.MonkeyPatch, delays: list[float], kept: int) -> None:
    attempts = iter([([{"attempt": number}] * 2, delay) for number, delay in enumerate(delays)])
    monkeypatch.setattr(time_slices, "run", lambda _: next(attempts))
    assert interleaved.run_round(1, {"A": print, "B": print})["B"] == {"attempt": kept}


def test_five_per_cent_are_found_in_ratios_that_vary_by_one() -> None:
    noise = [0.99, 1.01, 1.0, 1.015, 0.985, 1.0, 1.005, 0.995]
    assert of_ratios(noise).verdict == NOT_SIGNIFICANT
    assert of_ratios([0.95 * ratio for ratio in noise]).is_regression(0.03)
