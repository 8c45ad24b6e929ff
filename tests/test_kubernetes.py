"""deploy/kubernetes as it is, on a real Kubernetes: pods are deleted, restarted, added and drained under load, get TLS and
users, and no data is lost. Pods with a mistake explain it.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import own_machine
import pytest
from container_image import PATH, PODMAN, build, podman_variables
from kubernetes_node import NEEDED, Kubernetes
from misconfigured_pods import MisconfiguredPods
from own_machine import OwnMachine, until
from restarts import LOAD, judge
from support import CHECKOUT, PROGRAMS, PROGRAMS_ABSENT, RUN_SECS_MAX, programs_absent, run

from bench.launcher.run.kubernetes import CLIENT_LABELS
from bench.launcher.run.stateful_set import StatefulSet

SET = "statefulset/batchkv"
SERVERS = "batchkv.default.svc:8080"
NAMES = "batchkv+batchkv.default.svc+*.batchkv-peers.default.svc"
DEPLOY = CHECKOUT / "deploy" / "kubernetes"
WITH_TLS = CHECKOUT / "deploy" / "kubernetes-tls"
# For the time in which the pods change: some have TLS, and some do not.
OPTIONAL = """patches:
  - target: {kind: StatefulSet, name: batchkv}
    patch: |-
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --tls-mode=optional}
"""
DISKS = 5
# Longer than all that happens meanwhile takes on an idle machine.
LOAD_SECS = 90


def why_not() -> str | None:
    if programs_absent():
        return PROGRAMS_ABSENT
    return own_machine.missing(PODMAN | NEEDED, PATH)


pytestmark = [
    pytest.mark.full,
    pytest.mark.deployments,
    pytest.mark.cgroup_v1,
    pytest.mark.skipif(why_not() is not None, reason=str(why_not())),
    pytest.mark.loaded_cluster,
]


def disk(directory: Path, number: int) -> dict[str, object]:
    """A volume, as a storage class would make it."""
    path = directory / f"disk{number}"
    path.mkdir()
    anywhere = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": path.name},
        "spec": {
            "capacity": {"storage": "10Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(path)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [anywhere]}},
        },
    }


@pytest.fixture
def kubernetes(tmp_path: Path) -> Iterator[Kubernetes]:
    with OwnMachine("kubernetes") as machine:
        variables = podman_variables(tmp_path)
        build(machine, tmp_path, variables)
        kubernetes = Kubernetes(machine, tmp_path, variables)
        disks = {"apiVersion": "v1", "kind": "List", "items": [disk(tmp_path, number) for number in range(DISKS)]}
        (tmp_path / "disks.json").write_text(json.dumps(disks))
        kubernetes("apply", "--filename", tmp_path / "disks.json")
        yield kubernetes


def wait(kubernetes: Kubernetes) -> None:
    """Waits until every pod is ready, and any one may be stopped."""
    kubernetes("rollout", "status", SET, "--timeout", "300s")
    admin(kubernetes, "status", "--wait", 300)


def size(kubernetes: Kubernetes) -> int:
    return int(kubernetes("get", SET, "--output", "jsonpath={.spec.replicas}"))


def upgrade_from_a_manifest_with_a_size(kubernetes: Kubernetes) -> None:
    """Without the step of docs/upgrades.md, kubectl would remove the size that it has applied before, and leave one pod."""
    former = kubernetes.directory / "former"
    former.mkdir()
    (former / "kustomization.yaml").write_text(f"resources: [{os.path.relpath(DEPLOY, former)}]\nreplicas: [{{name: batchkv, count: 3}}]\n")
    kubernetes("apply", "--kustomize", former)
    kubernetes(*re.search(r"kubectl (annotate .*)", (CHECKOUT / "docs/upgrades.md").read_text())[1].split())
    generation = kubernetes("get", SET, "--output", "jsonpath={.metadata.generation}")
    kubernetes("apply", "--kustomize", DEPLOY)
    assert kubernetes("get", SET, "--output", "jsonpath={.metadata.generation}") == generation


def check_network_policy(kubernetes: Kubernetes) -> None:
    """The node's network plugin enforces no policy, so this compares the rules with the pods and the service."""

    def spec(name: str) -> dict:
        return json.loads(kubernetes("get", name, "--output", "json"))["spec"]

    policy = spec("networkpolicy/batchkv")
    peers, clients, everybody = policy["ingress"]
    servers = {"matchLabels": spec(SET)["template"]["metadata"]["labels"]}
    assert policy["podSelector"] == servers and peers == {"from": [{"podSelector": servers}]}
    assert clients["from"] == [{"podSelector": {"matchLabels": CLIENT_LABELS}}]
    assert [each["port"] for each in clients["ports"]] == [each["port"] for each in spec("service/batchkv")["ports"]]
    assert [each["port"] for each in everybody["ports"]] == [9180]


def admin(kubernetes: Kubernetes, *words: object) -> str:
    """Runs our program in a pod, as an operator does."""
    return kubernetes("exec", "batchkv-0", "--", "batchkv-admin", *words)


def load(kubernetes: Kubernetes, results: Path) -> subprocess.Popen[str]:
    """A client in the pods' network, which has begun to measure."""
    # At a fixed rate it leaves time to Kubernetes and to other tests.
    words = ("--hosts", SERVERS, *LOAD.split(), "--rate", 5_000, "--secs", LOAD_SECS, "--output", results)
    command = kubernetes.machine.command(PROGRAMS / "batchkv-client", *words)
    client = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    assert any(line.startswith("measuring") for line in client.stdout), client.wait()
    return client


def make_keys(kubernetes: Kubernetes, keys: Path) -> None:
    """The Secret of the overlay with TLS, as docs/containers.md makes it."""
    run("batchkv-admin", "certificates", keys, "--hosts", NAMES)
    (keys / "root.token").touch(mode=0o600)
    (keys / "root.token").write_text(
        run("batchkv-admin", "user", "add", "root", "read,write,admin", "--file", keys / "users")
    )
    pairs = (f"server.pem={keys}/batchkv.pem", f"server.key={keys}/batchkv.key")
    files = (f"{keys}/ca.pem", *pairs, f"{keys}/users", f"{keys}/root.token")
    kubernetes("create", "secret", "generic", "batchkv-keys", *(f"--from-file={file}" for file in files))


def allow_tls(kubernetes: Kubernetes, directory: Path) -> None:
    """Gives TLS to one pod after the other, while clients still connect without."""
    make_keys(kubernetes, directory / "keys")
    optional = directory / "optional"
    optional.mkdir()
    resources = f"resources: [{os.path.relpath(WITH_TLS, optional)}]\n"
    (optional / "kustomization.yaml").write_text(resources + OPTIONAL)
    kubernetes("apply", "--kustomize", optional)


def require_tls(kubernetes: Kubernetes, keys: Path) -> None:
    kubernetes("apply", "--kustomize", WITH_TLS)
    kubernetes("rollout", "status", SET, "--timeout", "300s")
    admin(kubernetes, "--tls-ca", "/keys/ca.pem", "status", "--wait", 300)
    get = (PROGRAMS / "batchkv-client", "--hosts", SERVERS, "get", "fruit")
    assert not kubernetes.machine.succeeds(*get)
    assert kubernetes.machine.run(*get, "--tls-ca", keys / "ca.pem", "--token-file", keys / "root.token") == "apple"


def scale_by_hand(kubernetes: Kubernetes, servers: int) -> None:
    """Adds pods, and removes them again as docs/containers.md says."""
    kubernetes("scale", SET, "--replicas", servers)
    kubernetes("apply", "--kustomize", kubernetes.directory / "optional")
    assert size(kubernetes) == servers
    wait(kubernetes)
    for last in reversed(range(3, servers)):
        admin(kubernetes, "drain", f"batchkv-{last}.batchkv-peers.default.svc:8080")
        until(lambda last=last: "remove its pod" in kubernetes("logs", f"batchkv-{last}"), "the drained server's wait")
        kubernetes("scale", SET, "--replicas", last)
        kubernetes("wait", "--for=delete", f"pod/batchkv-{last}", "--timeout", "300s")


@contextmanager
def autoscaler(kubernetes: Kubernetes, servers: int) -> Iterator[Iterator[str]]:
    """The lines of an autoscaler that wants this many servers. It runs in a pod, and has only the pod's service account."""
    limits = ("--min", servers, "--max", servers, "--ops-per-server", "1M", "--cooldown-secs", 1)
    words = ("batchkv-admin", "--hosts", SERVERS, "autoscale", *limits, "--executor", "kubernetes:batchkv")
    mounts = [{"name": "kubectl", "mountPath": "/usr/local/bin/kubectl", "readOnly": True}]
    volumes = [{"name": "kubectl", "hostPath": {"path": shutil.which("kubectl", path=PATH)}}]
    container = {"name": "autoscaler", "image": "batchkv", "imagePullPolicy": "Never", "command": [*map(str, words)], "volumeMounts": mounts}
    spec = {"serviceAccountName": "batchkv-autoscaler", "containers": [container], "volumes": volumes}
    # Ends the log, so that a line that never comes fails the test.
    spec |= {"activeDeadlineSeconds": RUN_SECS_MAX, "restartPolicy": "Never", "terminationGracePeriodSeconds": 1}
    file = kubernetes.directory / "autoscaler.json"
    file.write_text(json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "autoscaler"}, "spec": spec}))
    kubernetes("create", "--filename", file)
    kubernetes("wait", "--for=condition=Ready", "pod/autoscaler", "--timeout", "300s")
    command = kubernetes.machine.command("kubectl", "logs", "--follow", "autoscaler")
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=os.environ | kubernetes.variables) as log:
        try:
            yield log.stdout
        finally:
            kubernetes("delete", "--filename", file)


def read_until(lines: Iterator[str], text: str) -> None:
    read = []
    for line in lines:
        if text in line:
            return
        read.append(line)
    pytest.fail(f"no line has {text!r}: {read}")


def scale_by_autoscaler(kubernetes: Kubernetes, servers: int) -> None:
    """The same by the autoscaler, which at first lacks its rights and says so."""
    kubernetes("create", "serviceaccount", "batchkv-autoscaler")
    with autoscaler(kubernetes, servers) as lines:
        read_until(lines, "give this user the role of deploy/kubernetes/autoscaler-rights.yaml")
        kubernetes("apply", "--filename", DEPLOY / "autoscaler-rights.yaml")
        read_until(lines, f"started pod batchkv-{servers - 1}")
    wait(kubernetes)
    with autoscaler(kubernetes, 3):
        kubernetes("wait", "--for=jsonpath={.spec.replicas}=3", SET, "--timeout", "300s")
    kubernetes("wait", "--for=delete", "pod/batchkv-3", "--timeout", "300s")


def test_the_flags_of_a_pod_serve_a_network_without_ipv4(tmp_path: Path) -> None:
    """The node of the other test has IPv4 only, so a network namespace stands in for the pod."""
    flags = re.findall(r"- (--[a-z-]*listen=.*)", (DEPLOY / "batchkv.yaml").read_text())
    assert len(flags) == 6
    with OwnMachine("ipv6") as machine:
        machine.run("ip", "address", "add", "fd00::7/64", "dev", "lo", "nodad")
        member = ("--cluster", "--bootstrap", "--replicas=1", "--partitions=1", "--advertise=[fd00::7]:8080")
        server = machine.start(tmp_path / "log", PROGRAMS / "batchkv-server", *member, *flags)
        until(lambda: server.poll() is not None or "ready " in (tmp_path / "log").read_text(), "the server")
        assert machine.redis("fd00::7", "SET fruit apple") == "+OK"
        for port in (8080, 26379, 8088, 50051, 9180, 18080):
            machine.run("bash", "-c", f"exec 3<>/dev/tcp/fd00::7/{port}")
        # Commands in the pod use 127.0.0.1.
        machine.run(PROGRAMS / "batchkv-admin", "status")


def test_pods_come_and_go_and_no_data_is_lost(kubernetes: Kubernetes, tmp_path: Path) -> None:
    kubernetes("apply", "--kustomize", DEPLOY)
    wait(kubernetes)
    assert size(kubernetes) == 3
    check_network_policy(kubernetes)
    upgrade_from_a_manifest_with_a_size(kubernetes)
    assert kubernetes.machine.redis("batchkv.default.svc", "SET fruit apple") == "+OK"
    pod = "batchkv-1.batchkv-peers.default.svc"
    until(lambda: kubernetes.machine.primary(pod) == f"{pod}:6379", "the pod's name in Sentinel mode")
    until(lambda: kubernetes.machine.primary(pod, 26379) == f"{pod}:6379", "the pod's sentinel port")
    until(lambda: kubernetes.machine.primary("batchkv.default.svc", 26379).endswith("-peers.default.svc:6379"), "the service's sentinel port")
    results = tmp_path / "results"
    misconfigured = MisconfiguredPods(kubernetes, tmp_path)
    client = load(kubernetes, results)
    misconfigured.check()

    variables = (f"{name}={value}" for name, value in kubernetes.variables.items())
    pods = StatefulSet(tuple(kubernetes.machine.command("env", *variables, "kubectl")))
    deleted = kubernetes("get", "pod", "batchkv-1", "--output", "jsonpath={.metadata.uid}")
    pods.delete_pods(1)
    assert deleted not in kubernetes("get", "pods", "--output", "jsonpath={.items[*].metadata.uid}")
    wait(kubernetes)
    pods.delete_pods(0, 1, 2)
    wait(kubernetes)
    allow_tls(kubernetes, tmp_path)
    wait(kubernetes)
    scale_by_hand(kubernetes, 5)
    scale_by_autoscaler(kubernetes, 5)

    # The budget keeps a majority on a node that is drained.
    assert not kubernetes.succeeds("drain", "node", "--ignore-daemonsets", "--timeout", "5s")
    kubernetes("uncordon", "node")
    wait(kubernetes)
    assert "writes audited" in judge(client, results, may_be_late=True)
    require_tls(kubernetes, tmp_path / "keys")
