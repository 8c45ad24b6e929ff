"""One run of `stores`: its flags for run-cluster.sh, and its figures."""

from __future__ import annotations

import shlex
from dataclasses import dataclass
from pathlib import Path

from bench.launcher.command_line.arguments import Config
from bench.launcher.command_line.flags import target_options
from bench.launcher.common.errors import LaunchError
from bench.launcher.common.flag_words import flag_value
from bench.launcher.deployments.cluster import BatchkvCluster
from bench.launcher.faults.events import OF_LINKS, Event
from bench.launcher.machines import preflight
from bench.launcher.other_stores.known_stores import Store
from bench.launcher.study.engine import measurement
from bench.launcher.study.engine.runner import Request
from bench.launcher.study.stores_study.store_catalog import Form
from bench.launcher.study.stores_study.store_nodes import Machines
from bench.launcher.study.stores_study.store_tables import Run
from plots.summary import Summary


@dataclass(frozen=True)
class Job:
    """The conditions that all runs share."""

    common: list[str]  # flags of the client, which a form may override
    flags: list[str]  # the user's, which override all others
    events: list[Event]
    down_after_millis: int


def run_words(store: Store, form: Form, job: Job, place: list[str]) -> list[str]:
    """The flags of run-cluster.sh. `place` are those that name the machines."""
    found = [*_store_words(store, form, job, "--local" in place), *client_words(store, job, form.client_words(store))]
    return measurement.without_servers([*found, *place]) if store.is_running else [*found, *place]


def figures(store: Store, form: Form, summary: Summary, request: Request, files: Path) -> Run:
    """Raises a LaunchError if the run has not measured what it should."""
    if missed := [event for event in summary.get("events", ()) if not event["took"]]:
        raise LaunchError(f"the event {missed[0]['event']!r} did not take effect: {missed[0]['detail']}")
    if not summary["latency_us"]:
        raise LaunchError(f"no operation was answered in the measured window, see {files}")
    server_command = _server_command(store, form, summary)
    return Run(summary, form.threads, server_command, request.command, _store_cores(store, summary), request.name)


def client_words(store: Store, job: Job, own: list[str]) -> list[str]:
    """The client's flags. The user's target options are added to the store's."""
    words = [*job.common, *own, *job.flags]
    if not store.options or flag_value(job.flags, "--target-options") is None:
        return words
    return [*words, "--target-options", target_options(store.options, job.flags)]


def _store_words(store: Store, form: Form, job: Job, is_local: bool) -> list[str]:
    if store.is_running:
        return shlex.split(store.client)
    words = [str(store.members), "1"]
    if not store.is_native:
        words += ["--store", store.name]
    elif store.members > 1:
        words += ["--replicas", str(store.members)]
    if store.partitions:
        words += ["--partitions", str(store.partitions)]
    if store.has_sentinels:
        words += ["--down-after-ms", str(job.down_after_millis)]
    server_args = [f"--threads {form.threads}"] if form.threads else []
    if not is_local:  # another program may have the launcher's default port
        server_args.append(f"--port {preflight.local_ports(1)[0]}")
    if server_args:
        words += ["--server-args", " ".join(server_args)]
    if is_local and any(event.action in OF_LINKS for event in job.events):
        words.append("--isolate")
    return [*words, *(word for event in job.events for word in ("--event", event.text))]


def place_words(store: Store, machines: Machines, files: Path) -> list[str]:
    """Writes the run's own hosts file, so that the client of every store has the same host."""
    if machines.is_local:
        return ["--local"]
    files.mkdir(parents=True, exist_ok=True)
    (files / "hosts").write_text(machines.hosts_file_text(0 if store.is_running else store.members), encoding="utf-8")
    return ["--hosts-file", str(files / "hosts"), *(f"--ssh-option={option}" for option in machines.ssh_options)]


def _server_command(store: Store, form: Form, summary: Summary) -> str:
    if store.is_running:
        return "not started by the study"
    if store.is_native:
        founding = BatchkvCluster(Config(replicas=store.members)).first_server_flags(1) if store.members > 1 else ()
        return " ".join([store.program, store.flags.format(threads=form.threads), *founding])
    return str(summary["store"]["first_server"])


def _store_cores(store: Store, summary: Summary) -> float | None:
    """None unless all members have samples of the measured window."""
    usages = [node["usage"] for node in summary["nodes"] if node["role"] == "server"]
    if len(usages) < store.members:
        return None
    # A killed member has samples of only a part of the window.
    window_secs = max(usage["secs"] for usage in usages)
    return float(sum(usage["process_cpu_secs"] for usage in usages) / window_secs)
