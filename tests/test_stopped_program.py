"""The real programs, one of them stopped for a while: tests the run's report of that, never the speed of the host."""

from __future__ import annotations

import json
import os
import signal
import time
from pathlib import Path

import pytest
from support import PACED, RUN_SECS_MAX, Launcher

STOPPED_SECS = 2.5
FLAGS = ("--local", "--no-plots", "--warmup-secs", "1", "--secs", "8")
# A stall is judged by the usual latency. Few tasks keep that far below the stop, on a slow host too.
FLAGS += ("--records", "20000", "--batch-size", "256", "--tasks", "2")


def of_run(launcher: Launcher, program: str) -> int:
    """The process of the run that runs `program`."""
    for pid in launcher.processes():
        if Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")[0].decode().endswith(program):
            return pid
    raise AssertionError(f"no {program} runs")


@pytest.mark.parametrize("program", ["batchkv-client", "batchkv-server"])
@pytest.mark.parametrize("pacing", [(), ("--client-args", "--rate 2000")])
@pytest.mark.full
def test_a_stopped_program_is_reported(
    real: Launcher, program: str, pacing: tuple[str, ...]
) -> None:
    with real.running(*FLAGS, *pacing, until="measured    2 s") as launcher:
        pid = of_run(real, program)
        os.kill(pid, signal.SIGSTOP)
        # The wanted cause: at least one whole second of the window.
        time.sleep(STOPPED_SECS)
        os.kill(pid, signal.SIGCONT)
        launcher.stdout.read()
        assert launcher.wait(timeout=RUN_SECS_MAX) == 0
    summary = json.loads((real.latest / "summary.json").read_text())
    assert summary["verdict"] == "QUALIFIED", summary["reasons"]
    assert summary["per_server"][0]["told"]["served_per_sec"] > 0
    reasons = [f["reason"] for f in summary["findings"] if f["rule"] == "stalled"]
    assert len(reasons) == 1, summary["findings"]
    assert "answered less than a tenth of the usual" in reasons[0]
    # On a busy machine, a client that was not stopped may have been late as well.
    if program == "batchkv-client":
        assert "the client itself did not run for" in reasons[0]
    if pacing:
        # Operations still arrived during the stop, and each waited for its end.
        assert summary["latency_us"]["max"] >= 0.99e6 * STOPPED_SECS


@pytest.mark.full
def test_a_client_that_hangs_is_named_instead_of_the_server(real: Launcher) -> None:
    with real.running("1", "2", *FLAGS, *PACED, until="measuring") as launcher:
        for pid in real.processes():
            words = Path(f"/proc/{pid}/cmdline").read_text().split("\0")
            if words[0].endswith("batchkv-client") and "1/2" in words:
                os.kill(pid, signal.SIGSTOP)
        said = launcher.stdout.read()
        assert launcher.wait(timeout=RUN_SECS_MAX) == 1
    assert "client 1 did not reach 'stopped' within 30s" in said and "Server 0" not in said, said
