"""--kubernetes: a run on the servers that deploy/kubernetes started. It needs kubectl alone.

A pod of the servers' image generates the load. That image has no shell: a second container of the pod copies the results back.
Before the run the StatefulSet gets the wanted number of pods, and after it the number that it had.

    stop T      kubectl delete pod: the server transfers its leaderships and ends, and Kubernetes starts it again
    restart     kubectl rollout restart: all servers, one after the other
    drain T     the partitions of the last server leave, then its pod
"""

from __future__ import annotations

import json
import random
import secrets
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from datetime import datetime
from functools import partial
from typing import Any

from bench.launcher.command_line import flags
from bench.launcher.command_line.arguments import Config
from bench.launcher.common import signals, status_line
from bench.launcher.common.errors import LaunchError, UsageError
from bench.launcher.common.signals import postponed
from bench.launcher.common.terminal import say, warn
from bench.launcher.faults.events import Event, Outcome, check_each, check_window, find_target
from bench.launcher.programs import versions
from bench.launcher.programs.names import CLIENT_BINARY
from bench.launcher.programs.queries import PRINT_SETTINGS, settings_of
from bench.launcher.result_files import results
from bench.launcher.result_files.run_record import Record
from bench.launcher.run import launch
from bench.launcher.run.stateful_set import SET, WAIT_SECS, StatefulSet, addresses
from bench.launcher.supervision.live_view import MEASURING, ClientSteps

EVENTS = ("stop", "restart", "drain")
ASK_AGAIN_SECS = 0.5
# The reasons of containers that will not start.
HOPELESS = ("ImagePullBackOff", "InvalidImageName", "CreateContainerConfigError")
# Longer than any run. A pod that a killed launcher leaves ends after this time.
POD_SECS = 2 * 86_400
# Where the pod's containers see the results.
RESULTS = "/results"
# The network policy of deploy/kubernetes admits only pods with this label.
CLIENT_LABELS = {"batchkv-client": "true"}
# Settings of the servers' pods that the load's pod needs to be allowed on the same nodes.
SHARED_SETTINGS = ("securityContext", "imagePullSecrets", "nodeSelector", "tolerations")


def run(config: Config, command: str) -> int:
    """Executes the whole run and returns its exit code. Raises LaunchError if the run was not possible."""
    results.check_logs(config.logs)
    config = check(config)
    pods = StatefulSet(config.kubernetes)
    check_each(config.events, partial(event_refusal, config.servers or pods.size()))
    pods.wait_for_pods()
    version_line = pods.run(CLIENT_BINARY, "--version")
    versions.check("the servers' image", version_line, cure="upgrade the StatefulSet to an image of that version")
    args = config.client_args
    try:
        printed = pods.run(CLIENT_BINARY, *args, *PRINT_SETTINGS)
    except LaunchError as error:
        raise UsageError(str(error)) from None
    config = replace(config, client_settings=settings_of(printed))
    check_window(config.events, flags.window_secs(config))
    status_line.expect(launch.expected_secs(config))
    record = Record(results.make_run_dir(config.logs, datetime.now()), command, [])
    return launch.recorded(record, lambda: measure(config, pods, args, record))


def check(config: Config) -> Config:
    """The run's flags, all of them for the client. Raises a UsageError about those that deploy/kubernetes decides."""
    decided = {
        "--server-args": config.server_args or config.server_port,
        "--replicas": config.replicas,
        "--hosts-file": config.hosts_file,
        "--isolate": config.isolate,
        "--clients": config.clients not in (None, 1),
    }
    for flag in (flag for flag, is_given in decided.items() if is_given):
        raise UsageError(f"{flag} is not for --kubernetes: deploy/kubernetes has the servers' flags, and one pod makes the load")
    return flags.assign(config, client_takes=lambda _: True, server_takes=lambda _: False)


def event_refusal(servers: int, event: Event) -> str | None:
    if event.action not in EVENTS or (event.action == "restart" and event.target):
        return f"with --kubernetes allowed are stop T, restart and drain {servers - 1}"
    if event.action == "drain" and event.target != str(servers - 1):
        return f"only the last server can leave, which is {servers - 1}"
    if (event.target or "").isdigit() and int(event.target or 0) >= servers:
        return f"there are the servers 0 to {servers - 1}"
    return None


def measure(config: Config, pods: StatefulSet, args: tuple[str, ...], record: Record) -> int:
    """Executes the load and the events, and copies the results back. Returns the run's exit code."""
    status_line.enter(status_line.Step.SERVERS)
    with resized(pods, config.servers):
        say(f"{pods.size()} pods; files: {record.run_dir}")
        # The service's address leads each connection to another pod, and the results would count those pods as one server.
        hosts = ",".join(addresses(pods.status()))
        with load(pods, (*args, "--hosts", hosts, *flags.summary_flags(config)), config.tools_image) as pod:
            events = Events(pods, config, record)
            try:
                watch(pods, pod, record, events)
                code = wait_for(pods, pod, "terminated")["exitCode"]
            finally:
                events.finish()
            archive = pods.fetch("exec", pod, "--container", "files", "--", "tar", "-cf", "-", "-C", RESULTS, ".")
            results.unpack(archive, record.run_dir)
    if not (record.run_dir / "summary.json").exists():
        error = UsageError if code == UsageError.exit_code else LaunchError
        raise error(f"the client ended with exit code {code} and left no results: see {log_of(record)}")
    launch.present(config, record)
    return code


@contextmanager
def resized(pods: StatefulSet, servers: int | None) -> Iterator[None]:
    """Gives the StatefulSet this many pods, and at the end those that it had."""
    before = pods.size()
    try:
        pods.resize(servers or before)
        yield
    finally:
        pods.resize(before)


@contextmanager
def load(pods: StatefulSet, args: tuple[str, ...], tools_image: str) -> Iterator[str]:
    """A pod that generates the load, as soon as it runs."""
    name = f"{SET}-load-{secrets.token_hex(4)}"
    template = pods.described["spec"]["template"]["spec"]
    server = template["containers"][0]
    shared = {"securityContext": server.get("securityContext", {}), "volumeMounts": [{"name": "results", "mountPath": RESULTS}]}
    client = {"name": "client", "image": server["image"], "imagePullPolicy": server["imagePullPolicy"], **shared}
    client |= {"command": [CLIENT_BINARY], "args": [*args, "--output", RESULTS]}
    files = {"name": "files", "image": tools_image, "imagePullPolicy": "IfNotPresent", "command": ["sleep", str(POD_SECS)], **shared}
    spec = {
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": 1,
        "automountServiceAccountToken": False,
        "containers": [client, files],
        "volumes": [{"name": "results", "emptyDir": {}}],
        **{name: template[name] for name in SHARED_SETTINGS if name in template},
    }
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": CLIENT_LABELS}, "spec": spec}
    pods.do("create", "--filename", "-", given=json.dumps(pod))
    try:
        wait_for(pods, name, "running", WAIT_SECS)
        yield name
    finally:
        pods.do("delete", "pod", name, "--wait=false")


def wait_for(pods: StatefulSet, pod: str, wanted: str, secs: float = float("inf")) -> dict[str, Any]:
    """Waits until the client is in this state or has ended, and the other container runs. Returns the client's state."""
    deadline = time.monotonic() + secs
    while True:
        status = json.loads(pods.do("get", "pod", pod, "--output", "json"))["status"]
        states = {each["name"]: each["state"] for each in status.get("containerStatuses", ())}
        client = states.get("client", {})
        if (wanted in client or "terminated" in client) and "running" in states.get("files", {}):
            return client.get(wanted, {})
        waiting = [state["waiting"] for state in states.values() if "waiting" in state]
        if time.monotonic() > deadline or any(each["reason"] in HOPELESS for each in waiting):
            said = [each.get("message", "") for each in waiting or status.get("conditions", ())]
            raise LaunchError(f"the pod {pod} did not start: {'; '.join(filter(None, said)) or status['phase']}")
        time.sleep(ASK_AGAIN_SECS)


def log_of(record: Record) -> str:
    return str(record.run_dir / "kvsclient.log")


def watch(pods: StatefulSet, pod: str, record: Record, events: Events) -> None:
    """Shows the client's output until it ends, and begins the events with the measured window."""
    command = pods.command("logs", "--follow", pod, "--container", "client")
    steps = ClientSteps()
    with open(log_of(record), "w", buffering=1, encoding="utf-8") as log:
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace")
        try:
            for line in signals.interruptible(process.stdout or ()):
                log.write(line)
                steps.follow(line)
                say(line.rstrip("\n"))
                if line.startswith(MEASURING):
                    events.begin()
        finally:
            process.kill()
            process.wait()


class Events:
    """Executes a run's events, one after the other."""

    def __init__(self, pods: StatefulSet, config: Config, record: Record) -> None:
        self._pods = pods
        self._draw = random.Random(flags.client_seed(config))
        record.outcomes = self._outcomes = [Outcome(event) for event in sorted(config.events, key=lambda event: event.at_secs)]
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._perform_all)
        self._start = 0.0

    @postponed()
    def begin(self) -> None:
        self._start = time.monotonic()
        self._thread.start()

    def finish(self) -> None:
        """Waits for the event that has begun, and begins no other."""
        self._over.set()
        if self._start:
            self._thread.join()
        for outcome in self._outcomes:
            if not outcome.took:
                warn(f"the event {outcome.event.text!r} did not take effect: {outcome.detail or 'the run ended first'}")

    def _perform_all(self) -> None:
        for outcome in self._outcomes:
            if self._over.wait(max(0.0, self._start + outcome.event.at_secs - time.monotonic())):
                return
            say(f"starting    {outcome.event.text}")
            try:
                self._perform(outcome)
                outcome.took = True
                outcome.end_secs = self._now()
                say(f"event       {outcome.event.text}")
            except LaunchError as error:
                outcome.detail = str(error)

    def _now(self) -> float:
        return round(time.monotonic() - self._start, 3)

    def _perform(self, outcome: Outcome) -> None:
        event = outcome.event
        if event.action == "restart":
            outcome.begin_secs = self._now()
            self._pods.do("rollout", "restart", f"statefulset/{SET}")
            self._pods.wait()
            return
        outcome.server = self._find(event)
        outcome.begin_secs = self._now()
        if event.action == "drain":
            self._pods.drain(outcome.server)
        else:
            self._pods.delete_pods(outcome.server)
            self._pods.wait()

    def _find(self, event: Event) -> int:
        """The number of the pod that an event's target stands for."""
        status = self._pods.status()
        hosts = addresses(status)
        return find_target(event.target or "", status, hosts, range(len(hosts)), self._draw)
