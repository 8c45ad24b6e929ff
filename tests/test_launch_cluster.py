"""run-cluster.sh with --replicas: the real programs as a cluster on this machine."""

from __future__ import annotations

import json

import pytest
from support import BY_COUNT, SHORT, SLOW_ELECTIONS, Launcher

LOCAL = ("--local", "--no-plots")


@pytest.mark.full
@pytest.mark.loaded_cluster
def test_a_replicated_cluster_is_loaded_and_measured(real: Launcher) -> None:
    flags = ("--replicas", "3", "--reads", "lease", "--partitions", "4")
    real.environment |= SLOW_ELECTIONS
    done = real.run(*flags, *LOCAL, *SHORT)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "the cluster of 3 server(s) is complete" in done.stdout
    said = json.loads((real.latest / "run.json").read_text())
    assert [(node["role"], node["exit_code"]) for node in said["nodes"]] == [
        *[("server", 0)] * 3,
        ("client", 0),
    ]
    assert said["failures"] == [] and said["cluster"]["replicas"] == 3
    for when in ("status_begin", "status_end"):
        seen = json.loads((real.latest / said["cluster"][when]).read_text())
        assert (seen["missing_replicas"], len(seen["partitions"])) == (0, 4)
    summary = json.loads((real.latest / "summary.json").read_text())
    assert len(summary["per_server"]) == 3


@pytest.mark.full
def test_fewer_servers_than_replicas_serve_and_are_told(real: Launcher) -> None:
    done = real.run("--servers", "2", "--replicas", "3", *LOCAL, *SHORT, *BY_COUNT)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "--replicas 3 needs as many servers, but there are 2" in done.stderr
    seen = json.loads((real.latest / "cluster-begin.json").read_text())
    assert seen["missing_replicas"] == len(seen["partitions"])


@pytest.mark.full
def test_servers_without_replicas_are_static(real: Launcher) -> None:
    done = real.run("--servers", "3", *LOCAL, *SHORT, *BY_COUNT)
    assert done.returncode == 0, done.stdout + done.stderr
    assert json.loads((real.latest / "run.json").read_text())["cluster"] is None
    assert not (real.latest / "cluster-begin.json").exists()


@pytest.mark.parametrize(
    ("flags", "complaint"),
    [
        (("--replicas", "8"), "allowed are whole numbers from 1 to 7"),
        (("--replicas", "3", "--reads", "never"), "--reads"),
        (("--reads", "lease"), "--reads is for members of a cluster"),
    ],
)
def test_invalid_combinations_are_refused_before_the_start(
    real: Launcher, flags: tuple[str, ...], complaint: str
) -> None:
    done = real.run(*flags, *LOCAL)
    assert (done.returncode, done.stdout) == (2, "")
    assert complaint in done.stderr
    assert not real.logs.exists()
