"""Pods of deploy/kubernetes with one mistake each, and the last log line by which each tells its operator what to change."""

from __future__ import annotations

import copy
import json
import re
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

from kubernetes_node import Kubernetes
from own_machine import until
from support import PROGRAMS, run

Spec = dict[str, Any]
USER = 65532


def with_foreign_volume(pod: Spec, volume: Path) -> None:
    pod["volumes"] = [{"name": "data", "hostPath": {"path": str(volume)}}]


def with_older_image(pod: Spec, _: Path) -> None:
    pod["containers"][0]["args"].append("--flag-of-a-later-version")


def with_little_memory(pod: Spec, _: Path) -> None:
    pod["containers"][0]["resources"] = {"limits": {"memory": "24Mi"}}


def without_volume(pod: Spec, _: Path) -> None:
    del pod["containers"][0]["volumeMounts"]


def with_misspelled_service(pod: Spec, _: Path) -> None:
    server = pod["containers"][0]
    server["args"] = [word.replace("$(DOMAIN)", "batchkv-pears.default.svc") for word in server["args"]]


def outside_the_service(pod: Spec, _: Path) -> None:
    """It finds the others, but its own name does not resolve."""
    pod["subdomain"] = "batchkv-pears"


# By the pod's name: the mistake, and a pattern of what is wrong and of what to change.
MISTAKES: dict[str, tuple[Callable[[Spec, Path], None], str]] = {
    "foreign-volume": (with_foreign_volume, r"belongs to cluster .* an empty --data-dir"),
    "older-image": (with_older_image, r"unexpected argument '--flag-of-a-later-version' .* --help"),
    "little-memory": (with_little_memory, r"may use 24 MiB .* raise the container's limit"),
    "no-volume": (without_volume, r"Read-only file system.* where a volume is mounted"),
    "misspelled-service": (with_misspelled_service, r"batchkv-pears.default.svc:8080: .* correct the name"),
    "unknown-name": (outside_the_service, r"do not reach this one at unknown-name.* correct --advertise"),
}


class MisconfiguredPods:
    """They run beside the StatefulSet, and Kubernetes restarts them again and again."""

    def __init__(self, kubernetes: Kubernetes, directory: Path) -> None:
        self.kubernetes = kubernetes
        self.volume = directory / "foreign"
        self.file = directory / "misconfigured.json"
        self._fill_foreign_volume()
        template = json.loads(kubernetes("get", "statefulset/batchkv", "--output", "jsonpath={.spec.template.spec}"))
        template["volumes"] = [{"name": "data", "emptyDir": {}}]
        template["terminationGracePeriodSeconds"] = 1
        template["containers"][0]["resources"]["requests"] = {"cpu": "100m", "memory": "10Mi"}
        pods = []
        for name, (mistake, _) in MISTAKES.items():
            spec = copy.deepcopy(template)
            mistake(spec, self.volume)
            pods.append({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec})
        self.file.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": pods}))
        kubernetes("apply", "--filename", self.file)

    def check(self) -> None:
        """Each has explained itself, and the other cluster's volume still has its data."""
        for name, (_, pattern) in MISTAKES.items():
            until(lambda name=name, pattern=pattern: bool(re.search(pattern, self._last_line(name))), f"pod {name}")
        self.kubernetes("delete", "--filename", self.file)
        assert self._on_foreign_volume("get", "vegetable") == "leek"

    def _last_line(self, pod: str) -> str:
        try:
            lines = self.kubernetes("logs", pod).splitlines()
        except AssertionError:  # its container has not started yet
            return ""
        if pod == "foreign-volume" and any(line.startswith("ready") for line in lines):
            # A returning server waits one second for the others, which a busy machine can exceed. It asks again at its next start.
            self.kubernetes("delete", "pod", pod)
            self.kubernetes("apply", "--filename", self.file)
        return "".join(lines[-1:])

    def _fill_foreign_volume(self) -> None:
        self._on_foreign_volume("put", "vegetable", "leek")
        subprocess.run(["chown", "--recursive", str(USER), self.volume], check=True)

    def _on_foreign_volume(self, *words: str) -> str:
        """Runs the client against a cluster of one server that has this volume."""
        flags = ("--cluster", "--bootstrap", "--replicas", "1", "--partitions", "1", "--listen", "127.0.0.1:0")
        command = [PROGRAMS / "batchkv-server", *flags, "--data-dir", self.volume]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
            try:
                address = next(line for line in server.stdout if line.startswith("ready")).split()[1]
                return run("batchkv-client", "--hosts", address, *words)
            finally:
                server.terminate()
