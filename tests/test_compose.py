"""compose.yaml as it is, on podman: three servers start, keep their data through restarts, and serve the client."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import own_machine
import pytest
from container_image import PATH, PODMAN, build, podman_variables
from own_machine import OwnMachine, until
from restarts import LOAD, judge
from support import CHECKOUT, PROGRAMS_ABSENT, programs_absent

SOCKET = "unix:///run/podman.sock"
SERVERS = ("kv1", "kv2", "kv3")
# A Redis client outside the containers, since `down` removes their network. It prints each key whose write is acknowledged, and
# ends with its connection.
WRITER = """exec 3<>/dev/tcp/127.0.0.1/6379
while printf 'SET key%d x\\r\\n' $((++number)) >&3 && read -r -t 30 reply <&3 && [[ $reply == +OK* ]]; do
    echo "key$number"
done"""


def why_not() -> str | None:
    if programs_absent():
        return PROGRAMS_ABSENT
    return own_machine.missing(PODMAN, PATH)


pytestmark = [
    pytest.mark.full,
    pytest.mark.deployments,
    pytest.mark.cgroup_v1,
    pytest.mark.skipif(why_not() is not None, reason=str(why_not())),
    pytest.mark.loaded_cluster,
]


@dataclass
class Compose:
    """`docker compose` in the checkout."""

    machine: OwnMachine
    variables: dict[str, str]

    def words(self, *words: object) -> list[object]:
        return [
            "docker-compose",
            "--progress",
            "quiet",
            "--project-directory",
            CHECKOUT,
            "--project-name",
            "kv",
            *words,
        ]

    def __call__(self, *words: object) -> str:
        return self.machine.run(*self.words(*words), **self.variables)

    def wait_for_health(self) -> None:
        """Runs the image's health check, as a timer does where systemd runs."""
        for server in SERVERS:
            check = ("podman", "healthcheck", "run", f"kv-{server}-1")
            until(lambda check=check: self.machine.succeeds(*check, **self.variables), f"the health of {server}")

    def load(self, results: Path, secs: int) -> subprocess.Popen[str]:
        """The benchmark, which has begun to measure."""
        words = ("run", "--rm", "--volume", f"{results}:/results", "client", "--output", "/results", "--secs", secs)
        command = self.machine.command(*self.words(*words, *LOAD.split()))
        variables = os.environ | self.variables
        client = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, env=variables)
        said = ""
        for line in client.stdout:
            if line.startswith("measuring"):
                return client
            said += line
        pytest.fail(f"exit code {client.wait()}: {said}")


@pytest.fixture
def compose(tmp_path: Path) -> Iterator[Compose]:
    with OwnMachine("compose") as machine:
        variables = podman_variables(tmp_path)
        build(machine, tmp_path, variables)
        machine.start(tmp_path / "podman.log", "podman", "system", "service", "--time", 0, SOCKET, **variables)
        until(lambda: machine.succeeds("test", "-S", "/run/podman.sock"), "podman")
        yield Compose(machine, variables | {"DOCKER_HOST": SOCKET})


def test_compose_keeps_its_data(compose: Compose, tmp_path: Path) -> None:
    services = json.loads(compose("--profile", "client", "config", "--format", "json"))["services"]
    assert [name for name, service in services.items() if "build" in service] == ["kv1"]
    compose("up", "--detach")
    compose.wait_for_health()
    compose("run", "--rm", "client", "put", "fruit", "apple")
    for port, server in enumerate(SERVERS, 6379):
        until(lambda port=port: compose.machine.primary("127.0.0.1", port) == f"127.0.0.1:{port}", "the published address")
        inspect = ("podman", "inspect", "--format", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", f"kv-{server}-1")
        inside = compose.machine.run(*inspect, **compose.variables).split()[-1]
        until(lambda inside=inside, server=server: compose.machine.primary(inside) == f"{server}:6379", "the container's name")
        until(lambda port=port: compose.machine.primary("127.0.0.1", 20000 + port) == f"127.0.0.1:{port}", "the published sentinel")
        until(lambda inside=inside, server=server: compose.machine.primary(inside, 26379) == f"{server}:6379", "the container's sentinel")
    results = tmp_path / "results"
    results.mkdir()
    results.chmod(0o777)  # the image's user writes there
    load = compose.load(results, 6)
    compose("restart")
    assert "writes audited" in judge(load, results, may_be_late=True)

    until(lambda: compose.machine.redis("127.0.0.1", "STRLEN fruit") == ":5", "the port for Redis clients")
    command = compose.machine.command("bash", "-c", WRITER)
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as writer:
        first = writer.stdout.readline()
        assert first, "no write was acknowledged"
        # The last two servers would each wait 5 s for a majority to return. They are killed instead.
        compose("down", "--timeout", 1)
        acknowledged = (first + writer.stdout.read()).split()
    compose("up", "--detach")
    compose.wait_for_health()
    assert compose("run", "--rm", "client", "get", "fruit").strip() == "apple"
    for start in range(0, len(acknowledged), 1000):
        keys = acknowledged[start : start + 1000]
        assert compose.machine.redis("127.0.0.1", f"EXISTS {' '.join(keys)}") == f":{len(keys)}"
