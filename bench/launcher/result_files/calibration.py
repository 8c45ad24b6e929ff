"""Measures the CPU time of a rehearsal's job, and adds the projection to its results.

The rehearsal cannot show that time: on slow links the programs wake up for every few packets. So the job runs again on loopback.
"""

from __future__ import annotations

import json
import shlex
import subprocess
from dataclasses import asdict
from pathlib import Path

from bench.launcher.command_line.arguments import Config
from bench.launcher.common import installation
from bench.launcher.common.flag_words import flag_value
from bench.launcher.common.terminal import say
from bench.launcher.machines.testbeds import Testbed
from bench.launcher.result_files import projection, results
from bench.launcher.result_files.projection import Projection
from plots.summary import Summary

# In the run's directory.
DIRECTORY = "calibration"
LOG = "calibration.log"
WINDOW = ("--secs", "3", "--warmup-secs", "1")
# So that a run by count lasts the whole window.
ENDLESS = ("--operations", "1e15")


def add_projection(config: Config, testbed: Testbed, programs: Path, run_dir: Path, obstacle: str) -> None:
    """Prints the projection of a merged run, and adds it to summary.json. `obstacle` is a known reason against one."""
    run = _read_summary(run_dir)
    if config.events:
        projected = Projection(reason="the times of events do not scale with the links")
    elif reason := obstacle or projection.obstacle(run, testbed):
        projected = Projection(reason=reason)
    elif calibration := calibrate(config, run, programs, run_dir):
        projected = projection.project(run, calibration, testbed, threads_max(config, run, testbed))
    else:
        projected = Projection(reason=f"the calibration failed: see {LOG}")
    results.add_to_summary(run_dir, "projection", asdict(projected))
    say(f"projection  {projected.text(testbed)}")


def threads_max(config: Config, run: Summary, testbed: Testbed) -> dict[str, int]:
    """The threads that the user's flags would leave a client and a server on real nodes. Each needs a task and a connection."""

    def bound(text: str | None, default: int = testbed.threads) -> int:
        return min(int(text), testbed.threads) if text and text.isdigit() else default

    names = ["connections", "in-flight"] if config.has_testbed_tasks else ["connections", "tasks"]
    connections = min(bound(run["flags"].get(name)) for name in names)
    own_threads = testbed.threads // 2 if config.colocate else testbed.threads
    return {
        "client": min(connections, bound(flag_value(config.client_args, "--threads"), own_threads)),
        "server": min(connections * run["clients"], bound(flag_value(config.server_args, "--threads"), own_threads)),
    }


def calibrate(config: Config, run: Summary, programs: Path, run_dir: Path) -> Summary | None:
    """The summary of the same job on loopback; None if it failed."""
    command = [*installation.launcher_command(), *_job(config, run), "--local", "--no-plots"]
    command += ["--bin-dir", str(programs), "--logs", str(run_dir / DIRECTORY)]
    with (run_dir / LOG).open("wb") as log, subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log) as launcher:
        try:
            launcher.wait()
        finally:
            launcher.terminate()
            launcher.wait()
    return _read_summary(run_dir / DIRECTORY / "latest") if launcher.returncode == 0 else None


def _job(config: Config, run: Summary) -> list[str]:
    """The arguments of run-cluster.sh for the programs and the load of a run."""
    server_args = ["--threads", "1", *config.server_args]
    client_args = ["--threads", "1", *config.client_args, *WINDOW]
    if "operations" in run["flags"]:
        client_args += ENDLESS
    words = ["--servers", str(len(run["per_server"])), "--clients", str(run["clients"]), "--placement", config.placement]
    words += ["--server-args", shlex.join(server_args), "--client-args", shlex.join(client_args)]
    if config.colocate:
        words.append("--colocate")
    if config.tls:
        words.append("--tls")
    return words


def _read_summary(run_dir: Path) -> Summary:
    return json.loads((run_dir / "summary.json").read_text(encoding="utf-8"))
