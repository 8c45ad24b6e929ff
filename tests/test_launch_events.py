"""Events of a run: the launcher executes them and keeps them with the results, and they do not make the run fail."""

from __future__ import annotations

import csv
import json
import os
import shutil
import signal
import subprocess
from pathlib import Path

import false_clocks
import pytest
from support import PACED, PROGRAMS, RUN_SECS_MAX, SHORT, SLOW_ELECTIONS, Launcher

LOCAL = ("--local", "--no-plots")

pytestmark = pytest.mark.full


def events(launcher: Launcher) -> list[dict]:
    """The events in run.json, after a check that events.csv contains the same."""
    told = json.loads((launcher.latest / "run.json").read_text())["events"]
    with (launcher.latest / "events.csv").open(newline="") as file:
        rows = list(csv.DictReader(file))
    as_text = [{name: "" if v is None else str(v) for name, v in event.items()} for event in told]
    assert rows == as_text
    return told


def test_a_killed_server_is_started_again_and_the_run_succeeds(fake: Launcher) -> None:
    words = ("--event", "0 kill 0", "--event", "10ms restart", "--client-args")
    done = fake.run("2", "1", *words, "--outlive 0 --until-again 0", *LOCAL)
    assert (done.returncode, done.stderr) == (0, "")
    kill, restart = events(fake)
    assert (kill["server"], kill["took"], kill["detail"]) == (0, True, "exit code 137")
    assert (restart["server"], restart["took"]) == (0, True)
    assert 0 <= kill["begin_secs"] <= kill["end_secs"] <= restart["end_secs"]
    for name in ("kvsserver-node0.log", "again-1-kvsserver-node0.log", "again-1-server-node0.csv"):
        assert (fake.latest / name).exists()
    nodes = json.loads((fake.latest / "run.json").read_text())["nodes"]
    assert [node["exit_code"] for node in nodes] == [0, 0, 0]
    assert fake.processes() == []


def test_a_server_that_is_stopped_is_no_failure_unless_it_ends_badly(fake: Launcher) -> None:
    stop = ("--event", "0 stop 0", "--client-args", "--outlive 0")
    assert fake.run("2", "1", *stop, *LOCAL).returncode == 0
    assert events(fake)[0]["detail"] == "exit code 0"
    done = fake.run("2", "1", *stop, "--server-args", "--break stop", *LOCAL)
    assert done.returncode == 1
    assert "node0 (server) ended with exit code 3" in done.stderr


def test_a_server_that_the_cluster_took_for_dead_is_started_again(fake: Launcher) -> None:
    words = ("--event", "0 pause 1 1ms", "--server-args", "--break replaced")
    done = fake.run("2", "1", *words, "--client-args", "--outlive 0 --until-again 0", *LOCAL)
    assert (done.returncode, done.stderr) == (0, "")
    restart = next(event for event in events(fake) if event["action"] == "restart")
    assert (restart["server"], restart["detail"]) == (0, "the cluster had declared it dead")
    assert (fake.latest / "again-1-kvsserver-node0.log").exists()


def test_a_server_that_is_declared_dead_after_the_clients_have_ended_fails_only_a_run_without_events(fake: Launcher) -> None:
    late = ("--server-args", "--break replaced-late")
    done = fake.run("2", "1", "--event", "0 stop 1", *late, "--client-args", "--outlive 1", *LOCAL)
    assert done.returncode == 0, done.stderr
    assert "the cluster had declared node0 (server) dead" in done.stderr
    done = fake.run("2", "1", *late, *LOCAL)
    assert done.returncode == 1
    assert "node0 (server) ended with exit code 75" in done.stderr


def test_an_interrupted_run_leaves_no_paused_server(fake: Launcher) -> None:
    events_far_apart = ("--secs", "7200", "--event", "0 pause 0 7000s", "--event", "6000s kill 0")
    words = (*events_far_apart, "--client-args", "--hang")
    with fake.running(*words, *LOCAL, until="1 s ") as launcher:
        launcher.send_signal(signal.SIGINT)
        assert launcher.wait(timeout=RUN_SECS_MAX) == 130
    assert fake.processes() == []
    assert events(fake)[1]["detail"] == "the run ended first"


def namespaces() -> set[str]:
    listed = subprocess.run(["ip", "netns", "list"], capture_output=True, text=True, check=True).stdout
    return {line.split()[0] for line in listed.splitlines()}


@pytest.mark.skipif(
    os.geteuid() != 0 or not shutil.which("ip") or not shutil.which("tc"),
    reason="namespaces need root and iproute2",
)
def test_an_interrupted_run_leaves_no_namespace(fake: Launcher) -> None:
    cut = ("--event", "0 cut 0|1", "--event", "0 slow 0 1000000", "--client-args", "--hang")
    with fake.running("2", "1", "--isolate", *cut, *LOCAL, until="1 s ") as launcher:
        # Other tests make namespaces at the same time.
        names = [subprocess.check_output(["ip", "netns", "identify", str(pid)], text=True) for pid in fake.processes()]
        made = set("".join(names).split())
        assert len(made) == 3
        launcher.send_signal(signal.SIGINT)
        assert launcher.wait(timeout=RUN_SECS_MAX) == 130
    assert not made & namespaces() and fake.processes() == []


@pytest.mark.parametrize(
    ("words", "complaint"),
    [
        (("--event", "1s kill leader"), "only a cluster has leaders"),
        (("--event", "5s kill 0", "--secs", "5"), "the measured window is over after 5 s"),
        (("--event", "1s murder 0"), "'murder' is not known"),
        (("--event", "1s cut 0|1", "--servers", "2"), "add --isolate"),
    ],
)
def test_impossible_events_start_nothing(
    fake: Launcher, words: tuple[str, ...], complaint: str
) -> None:
    done = fake.run(*words, *LOCAL)
    assert (done.returncode, done.stdout) == (2, "")
    assert complaint in done.stderr
    assert not fake.logs.exists()


@pytest.mark.loaded_cluster
def test_a_follower_that_is_paused_is_found_in_the_real_cluster(real: Launcher) -> None:
    real.environment |= SLOW_ELECTIONS
    done = real.run("--replicas", "3", "--event", "200ms pause directory 300ms", *LOCAL, *SHORT, *PACED, "--secs", "5")
    seen = json.loads((real.latest / "cluster-begin.json").read_text())
    (pause,) = events(real)
    assert pause["took"], done.stdout + done.stderr
    # Both are rounded to a millisecond.
    assert pause["end_secs"] - pause["begin_secs"] > 0.3 - 0.0015
    ids = [server["id"] for server in seen["servers"]]
    assert pause["server"] == ids.index(seen["directory"]["leader"])


@pytest.mark.loaded_cluster
def test_a_leader_that_is_killed_and_comes_back_costs_no_operation(real: Launcher) -> None:
    kill = ("--event", "1s kill leader", "--event", "2s restart")
    done = real.run("--replicas", "3", *kill, *LOCAL, *SHORT, "--secs", "5")
    assert done.returncode == 0, done.stdout + done.stderr
    assert [event["took"] for event in events(real)] == [True, True]
    summary = json.loads((real.latest / "summary.json").read_text())
    assert (summary["errors"], summary["unknown_ops"], summary["verify_failures"]) == (0, 0, 0)
    assert summary["cluster"]["retries"]["resent"] > 0


@pytest.mark.loaded_cluster
def test_the_drain_of_a_killed_server_does_not_fail_the_run(real: Launcher) -> None:
    done = real.run("--replicas", "3", "--servers", "4", "--event", "1s kill 1 and 1.1s drain 1", *LOCAL, *SHORT, "--secs", "5")
    assert done.returncode == 0, done.stdout + done.stderr
    assert [event["server"] for event in events(real)] == [1, 1]


@pytest.mark.loaded_cluster
def test_a_server_that_joins_and_one_that_is_drained_cost_no_operation(real: Launcher) -> None:
    moves = ("--event", "1s add", "--event", "2s drain 1")
    done = real.run("--replicas", "3", *moves, *LOCAL, *SHORT, "--secs", "5")
    assert done.returncode == 0, done.stdout + done.stderr
    assert [(event["server"], event["took"]) for event in events(real)] == [(3, True), (1, True)]
    summary = json.loads((real.latest / "summary.json").read_text())
    assert (summary["errors"], summary["unknown_ops"], summary["verify_failures"]) == (0, 0, 0)
    checked = {each["rule"]: each["outcome"] for each in summary["checked"]}
    assert checked["lost-writes"] == "fine", summary["reasons"]
    seen = json.loads((real.latest / "cluster-end.json").read_text())
    assert [each["id"] for each in seen["servers"] if each["state"] == "up"] == [1, 3, 4]


FAKETIME = false_clocks.find_library("libfaketimeMT.so.1")


@pytest.mark.loaded_cluster
@pytest.mark.skipif(FAKETIME is None, reason="faketime is not installed: apt-get install faketime")
def test_a_step_of_the_clock_does_not_move_the_rows_of_a_restarted_server(tmp_path: Path) -> None:
    programs = tmp_path / "programs"
    programs.mkdir()
    for name in ("client", "admin"):
        (programs / f"batchkv-{name}").symlink_to(PROGRAMS / f"batchkv-{name}")
    stepped = f"export LD_PRELOAD={FAKETIME} FAKETIME=+2h FAKETIME_DONT_FAKE_MONOTONIC=1"
    (programs / "batchkv-server").write_text(f'#!/bin/sh\ncase "$*" in *again-1-*) {stepped} ;; esac\nexec {PROGRAMS}/batchkv-server "$@"\n')
    (programs / "batchkv-server").chmod(0o755)
    launcher = Launcher(programs, tmp_path / "logs")
    done = launcher.run("--replicas", "3", *LOCAL, *SHORT, *PACED, "--secs", "5", "--event", "1s kill 0 and 2s restart")
    assert [event["took"] for event in events(launcher)] == [True, True], done.stdout + done.stderr

    def first_time(name: str) -> float:
        with (launcher.latest / name).open(newline="") as file:
            return float(next(csv.DictReader(file))["unix_time"])

    assert 0 < first_time("again-1-resources-node0.csv") - first_time("resources-node0.csv") < RUN_SECS_MAX
