"""A study on a real Kubernetes: a pod is deleted and one is drained while the study's own pod measures."""

from __future__ import annotations

import hashlib
import json
import os
import shlex
import shutil
import subprocess
from pathlib import Path

import test_kubernetes
from container_image import libraries
from kubernetes_node import CONTAINERD, Kubernetes
from support import CHECKOUT
from test_kubernetes import kubernetes  # noqa: F401 - the fixture
from user_shell import STUDY_SECS_MAX, check_grid, read_rows, shortened

pytestmark = test_kubernetes.pytestmark
TOOLS = "docker.io/library/tools:1"
LOAD = "tasks=4 batch-size=64 records=5000 --client-args '--threads 1' --secs 10 --warmup-secs 1 --repetitions 1"


def import_tools(kubernetes: Kubernetes, directory: Path) -> None:  # noqa: F811
    """Gives the node an image with this machine's tar and sleep."""
    programs = [shutil.which(name) or name for name in ("tar", "sleep")]
    files = {*programs, *(str(library) for program in programs for library in libraries(program))}
    layer, image = directory / "layer.tar", directory / "tools.tar"
    subprocess.run(["tar", "--dereference", "-cPf", layer, "--transform", "s|^/||", *files], check=True)
    digest = hashlib.sha256(layer.read_bytes()).hexdigest()
    settings = {"Env": [f"PATH={':'.join({os.path.dirname(program) for program in programs})}"]}
    content = {"type": "layers", "diff_ids": [f"sha256:{digest}"]}
    config = {"architecture": "amd64", "os": "linux", "config": settings, "rootfs": content}
    (directory / "config.json").write_text(json.dumps(config))
    manifest = [{"Config": "config.json", "RepoTags": [TOOLS], "Layers": ["layer.tar"]}]
    (directory / "manifest.json").write_text(json.dumps(manifest))
    subprocess.run(["tar", "-cf", image, "-C", directory, "manifest.json", "config.json", "layer.tar"], check=True)
    kubernetes.machine.run("ctr", "--address", CONTAINERD, "--namespace", "k8s.io", "images", "import", image)


def study(kubernetes: Kubernetes, studies: Path, *words: str) -> None:  # noqa: F811
    """Runs a study whose words end with flags of run-cluster.sh."""
    variables = [f"{name}={value}" for name, value in kubernetes.variables.items()]
    command = kubernetes.machine.command("env", *variables, CHECKOUT / "run-study.sh", "--studies", studies, *words, "--tools-image", TOOLS)
    done = subprocess.run(command, capture_output=True, text=True, timeout=STUDY_SECS_MAX, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def check_event(files: Path, text: str) -> None:
    """This event took effect in each run that has one, and no write was lost."""
    rows = [row for row in read_rows(files) if "event" in row["point"]]
    assert {row["point"]["event"] for row in rows} == {text}
    for row in rows:
        (event,) = row["summary"]["events"]
        assert event["took"], event
        assert row["summary"]["audit"]["lost"] == 0 and row["summary"]["audit"]["covered"]
        assert (files / row["files"] / "latency.hlog").exists()
    assert any(row["summary"]["events"][0]["longest_pause_secs"] is not None for row in rows)


def test_a_study_measures_pods_that_leave(kubernetes: Kubernetes, tmp_path: Path) -> None:  # noqa: F811
    kubernetes("apply", "--kustomize", CHECKOUT / "deploy" / "kubernetes")
    import_tools(kubernetes, tmp_path)
    study(kubernetes, tmp_path, "kubernetes", *shortened("kubernetes", "--repetitions", "2"))
    check_grid(tmp_path / "kubernetes", repetitions=2)
    check_event(tmp_path / "kubernetes", "1s stop leader")

    # Adding and draining a pod takes long, so this point runs only once.
    study(kubernetes, tmp_path, *shlex.split(f"sweep servers=4 'event=1s drain 3;' {LOAD} --no-report -- --kubernetes kubectl"))
    check_event(tmp_path / "sweep", "1s drain 3")
    # The StatefulSet has the size that it had.
    assert kubernetes("get", "statefulset", "batchkv", "--output", "jsonpath={.spec.replicas}") == "3"
