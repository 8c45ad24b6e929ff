"""Runs on Kubernetes, with a stand-in for kubectl. After each run the StatefulSet has its earlier size."""

from __future__ import annotations

import json
import shlex
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from bench.launcher.programs.versions import launcher_version

CHECKOUT = Path(__file__).resolve().parents[4]
PATIENCE_SECS = 240

pytestmark = pytest.mark.full


@pytest.fixture
def kubectl(tmp_path: Path) -> Path:
    (tmp_path / "replicas").write_text("3")
    (tmp_path / "version").write_text(launcher_version())
    return Path(shutil.copy(Path(__file__).parents[1] / "data" / "kubectl", tmp_path))


def start(kubectl: Path, *words: str) -> subprocess.Popen[str]:
    fixed = ("--kubernetes", str(kubectl), "--logs", str(kubectl.parent / "logs"), "--no-plots")
    command = [str(CHECKOUT / "run-cluster.sh"), *words, *fixed]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)


def test_a_pod_is_deleted_and_the_results_come_home(kubectl: Path) -> None:
    with start(kubectl, "--servers", "4", "--event", "0s stop leader", "--tasks", "8") as run:
        output, errors = run.communicate(timeout=PATIENCE_SECS)
    assert (run.returncode, errors) == (0, "")
    assert output.endswith("event       0s stop leader\nnode0 median 5 op/s\n\ntotal 5 op/s\n")
    summary = json.loads((kubectl.parent / "logs" / "latest" / "summary.json").read_text())
    (event,) = summary["events"]
    assert (event["took"], event["server"]) == (True, 1)
    pod = json.loads((kubectl.parent / "load.json").read_text())["spec"]
    assert pod["securityContext"] == {"runAsUser": 65532}
    client, files = pod["containers"]
    assert (client["image"], files["image"]) == ("batchkv:1", "busybox")
    assert client["args"] == ["--tasks", "8", "--audit", "--hosts", "batchkv-0.kv:8080,batchkv-1.kv:8080,batchkv-2.kv:8080,batchkv-3.kv:8080", "--output", "/results"]
    done = (kubectl.parent / "commands").read_text()
    assert "batchkv-admin drain batchkv-3.kv:8080\nscale statefulset batchkv --replicas=3\n" in done
    assert "delete pod batchkv-load-" in done and (kubectl.parent / "replicas").read_text() == "3"


def test_an_interrupted_run_leaves_nothing(kubectl: Path) -> None:
    with start(kubectl, "--servers", "5", "--client-args", "--chooser hang") as run:
        assert run.stdout and any(line.startswith("measuring") for line in run.stdout)
        run.send_signal(signal.SIGINT)
        run.communicate(timeout=PATIENCE_SECS)
    assert run.returncode == 130 and (kubectl.parent / "replicas").read_text() == "3"
    assert "delete pod batchkv-load-" in (kubectl.parent / "commands").read_text()


def test_an_image_of_another_version_is_refused_before_the_cluster_changes(kubectl: Path) -> None:
    (kubectl.parent / "version").write_text("0.0.9")
    with start(kubectl, "--servers", "4") as run:
        _, errors = run.communicate(timeout=PATIENCE_SECS)
    assert run.returncode == 2
    assert f"image has version 0.0.9, but this launcher needs its own version {launcher_version()}: upgrade" in errors
    assert "scale" not in (kubectl.parent / "commands").read_text()


@pytest.mark.parametrize(
    ("words", "code", "named"),
    [
        ("--tools-image missing:1", 1, "did not start: no such image"),
        ("--frob 1", 2, "unexpected argument '--frob'"),
        ("--replicas 3", 2, "--replicas is not for --kubernetes"),
        ("--event '1s kill 1'", 2, "allowed are stop T, restart and drain 2"),
        ("--event '1s stop 3'", 2, "there are the servers 0 to 2"),
        ("--event '1s drain 1'", 2, "only the last server can leave, which is 2"),
        ("--secs 5 --event '5s restart'", 2, "the measured window is over after 5 s"),
    ],
)
def test_errors_name_the_value_and_what_is_allowed(kubectl: Path, words: str, code: int, named: str) -> None:
    with start(kubectl, *shlex.split(words)) as run:
        _, errors = run.communicate(timeout=PATIENCE_SECS)
    assert run.returncode == code and named in errors, errors
