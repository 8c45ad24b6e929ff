"""The StatefulSet of deploy/kubernetes, as an operator handles it: by kubectl, and by our programs in its first pod."""

from __future__ import annotations

import json
import re
import subprocess
import time
from typing import Any

from bench.launcher.common.errors import LaunchError, reason
from bench.launcher.programs.names import ADMIN_BINARY

# The name of the StatefulSet and of its service.
SET = "batchkv"
# The time limit for pods to start, and for a cluster to be complete again.
WAIT_SECS = 300
POLL_SECS = 0.5


class StatefulSet:
    """The pods of the servers. The command is kubectl, with flags if it needs any."""

    def __init__(self, command: tuple[str, ...]) -> None:
        self._command = command
        self.described = json.loads(self.do("get", "statefulset", SET, "--output", "json"))

    def do(self, *words: str, given: str = "") -> str:
        """The output of a kubectl command; raises LaunchError with its error message."""
        return self.fetch(*words, given=given).decode(errors="replace")

    def fetch(self, *words: str, given: str = "") -> bytes:
        command = self.command(*words)
        try:
            done = subprocess.run(command, input=given.encode(), capture_output=True, check=False)
        except OSError as error:
            raise LaunchError(f"--kubernetes: {reason(error)}") from None
        if done.returncode != 0:
            said = done.stderr.decode(errors="replace").strip() or f"exit code {done.returncode}"
            raise LaunchError(f"{self._command[0]} {words[0]}: {said}")
        return done.stdout

    def command(self, *words: str) -> list[str]:
        return [*self._command, *words]

    def run(self, program: str, *words: str) -> str:
        """Runs one of our programs in the first server's pod."""
        return self.do("exec", f"{SET}-0", "--", program, *words)

    def status(self) -> dict[str, Any]:
        return json.loads(self.run(ADMIN_BINARY, "status", "--json"))

    def size(self) -> int:
        return int(self.do("get", "statefulset", SET, "--output", "jsonpath={.spec.replicas}"))

    def wait_for_pods(self) -> None:
        self.do("rollout", "status", f"statefulset/{SET}", f"--timeout={WAIT_SECS}s")

    def wait(self) -> None:
        """Waits until every pod is ready, and the cluster may lose any of them."""
        self.wait_for_pods()
        self.run(ADMIN_BINARY, "status", "--wait", str(WAIT_SECS))

    def delete_pods(self, *numbers: int) -> None:
        """Returns when these pods have ended. Kubernetes then starts others with their names."""
        names = [f"{SET}-{number}" for number in numbers]
        # kubectl's own wait may take the successor for the deleted pod, and then never ends: kubernetes/kubernetes#135562.
        self.do("delete", "pod", *names, "--wait=false")
        deadline = time.monotonic() + WAIT_SECS
        for name in names:
            while self._is_ending(name):
                if time.monotonic() > deadline:
                    raise LaunchError(f"pod {name} was deleted, but has not ended in {WAIT_SECS} s: see `kubectl describe pod {name}`")
                time.sleep(POLL_SECS)

    def _is_ending(self, pod: str) -> bool:
        deleted_at = self.do("get", "pod", pod, "--ignore-not-found", "--output", "jsonpath={.metadata.deletionTimestamp}")
        return deleted_at != ""

    def resize(self, servers: int) -> None:
        """Adds pods, or drains and removes the last ones. Waits until the cluster is complete."""
        size = self.size()
        if size < servers:
            self.do("scale", "statefulset", SET, f"--replicas={servers}")
        self.wait()
        for last in reversed(range(servers, size)):
            self.drain(last)

    def drain(self, last: int) -> None:
        """Moves the partitions of the last server to the others, then removes its pod."""
        self.run(ADMIN_BINARY, "drain", addresses(self.status())[last])
        self.do("scale", "statefulset", SET, f"--replicas={last}")
        self.do("wait", "--for=delete", f"pod/{SET}-{last}", f"--timeout={WAIT_SECS}s")


def addresses(status: dict[str, Any]) -> tuple[str, ...]:
    """The servers' addresses, by the numbers of their pods."""
    pods = {
        int(match[1]): server["address"]
        for server in status["servers"]
        if server["state"] != "gone" and (match := re.match(rf"{SET}-(\d+)\.", server["address"]))
    }
    if sorted(pods) != list(range(len(pods))):
        raise LaunchError(f"the cluster has the servers {', '.join(pods.values())}, which are not the pods from {SET}-0 on")
    return tuple(pods[number] for number in range(len(pods)))
