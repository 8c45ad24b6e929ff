"""A run shows where another store spends its time, and keeps the store's profile."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
import test_own_store
import test_ssh
from documents import code_lines
from support import BY_COUNT, CHECKOUT, Launcher
from test_own_store import BY_TIME, LOAD, LOCAL, SERVER, SMALL, described, example, summary_of

pytestmark = [pytest.mark.full, *test_own_store.pytestmark]
nodes = test_ssh.nodes


def line_of_the_manual(containing: str) -> list[str]:
    (line,) = (line for line in code_lines((CHECKOUT / "docs/your-store.md").read_text()) if containing in line)
    return shlex.split(line)


def test_the_manuals_recipe_ends_with_the_hot_functions_of_the_example(real: Launcher, tmp_path: Path) -> None:
    store = example(tmp_path)
    words = [store if word.endswith("store.toml") else word for word in line_of_the_manual("-cpuprofile")[1:]]
    # The profile has a sample for each 10 ms of CPU time. So many operations give dozens of samples.
    summary_of(real, *words, "--local", "--no-plots", "--records", "1000", *BY_COUNT, "--operations", "500000")
    command = [word.replace("logs/latest", str(real.latest)) for word in line_of_the_manual("go tool pprof")]
    assert "main.readCommand" in subprocess.run(command, capture_output=True, text=True, check=True).stdout


def test_the_summary_and_the_report_show_the_threads_of_all_processes(real: Launcher, tmp_path: Path) -> None:
    loop = f"cp {shutil.which('sh')} '<b>loop'; './<b>loop' -c 'while :; do :; done' &"
    done = real.run("--store", described(tmp_path, f"{loop} {SERVER}"), *LOCAL, *BY_TIME, "--plots")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "busiest: <b>loop of server 0" in done.stdout
    assert re.search(r"server CPU +server 0 used .* in user mode", done.stdout)
    (server,) = json.loads((real.latest / "summary.json").read_text())["server_cpu"]
    assert server["user_cores"] > server["system_cores"]
    page = (real.latest / "report.html").read_text()
    assert "busiest thread, &lt;b&gt;loop," in page and "CPU time of the servers" in page and "<b>loop" not in page


def test_a_store_is_not_measured_without_its_preloaded_library(real: Launcher, tmp_path: Path) -> None:
    done = real.run("--store", described(tmp_path, f"LD_PRELOAD=./absent.so {SERVER}"), *SMALL)
    assert done.returncode == 1 and "runs without ./absent.so" in done.stderr, done.stderr
    assert real.processes() == []


def test_the_options_of_a_description_and_the_users_reach_the_client(real: Launcher, tmp_path: Path) -> None:
    path = Path(described(tmp_path, SERVER))
    path.write_text(path.read_text() + 'options = ["multi"]\n')
    summary = summary_of(real, "--store", str(path), *SMALL, "--target-options", "text")
    assert sorted(summary["flags"]["target-options"].split(",")) == ["multi", "text"]


@pytest.mark.deployments
def test_memcached_takes_more_than_1024_connections(real: Launcher) -> None:
    summary_of(real, "--store", "memcached", *SMALL, "--connections", "1100")


@pytest.mark.deployments
@pytest.mark.skipif(test_ssh.why_not() is not None, reason=str(test_ssh.why_not()))
def test_results_and_threads_come_back_over_ssh(
    real: Launcher, nodes: Callable[[int], test_ssh.Nodes], tmp_path: Path
) -> None:
    words = ("--store", example(tmp_path), *LOAD, *BY_TIME)
    summary = summary_of(real, *nodes(2).words(*words, server_args="-cpuprofile {results}/cpu.pprof"))
    assert summary["server_cpu"][0]["active_threads"] is not None
    assert (real.latest / "store-node0/cpu.pprof").stat().st_size > 0
    (program,) = (real.latest / "store-node0/symbols").rglob("server")
    assert program.read_bytes() == (tmp_path / "server").read_bytes()
    assert test_ssh.left_behind(real) == []
