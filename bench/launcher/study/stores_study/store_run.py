"""One run of `stores`: its flags for run-cluster.sh, and its figures."""

from __future__ import annotations

import shlex
from dataclasses import dataclass
from pathlib import Path

from bench.launcher.command_line.arguments import Config
from bench.launcher.command_line.flags import target_options
from bench.launcher.common import installation
from bench.launcher.common.errors import LaunchError
from bench.launcher.common.passwords import hidden
from bench.launcher.faults.events import Event
from bench.launcher.machines import preflight
from bench.launcher.run.plan import flag_value, founding_flags
from bench.launcher.study.engine import measurement
from bench.launcher.study.engine.measurement import InvalidRun, Summary
from bench.launcher.study.stores_study.store_catalog import Form, Store
from bench.launcher.study.stores_study.store_nodes import Machines
from bench.launcher.study.stores_study.store_tables import Run


@dataclass(frozen=True)
class Job:
    """The conditions that all runs share."""

    machines: Machines
    common: list[str]  # flags of the client, which a form may override
    flags: list[str]  # the user's, which override all others
    events: list[Event]
    down_after_millis: int


def measure(store: Store, form: Form, job: Job, files: Path) -> Run:
    """Raises a LaunchError if the store does not start, or the run fails. With events the run may be INVALID."""
    words = [*_store_words(store, form, job), *client_words(store, job, form.client_words(store))]
    words += _place_words(store, job.machines, files)
    start = measurement.run_client if store.is_running else measurement.run_programs
    try:
        summary = start(job.machines.programs, words, files)
    except InvalidRun as invalid:
        if not job.events:
            raise
        summary = invalid.summary
    if missed := [event for event in summary.get("events", ()) if not event["took"]]:
        raise LaunchError(f"the event {missed[0]['event']!r} did not take effect: {missed[0]['detail']}")
    if not summary["latency_us"]:
        raise LaunchError(f"no operation was answered in the measured window, see {files}")
    command = shlex.join([*installation.RUN.split(), *map(hidden, words)])
    return Run(summary, form.threads, _server_command(store, form, summary), command, _store_cores(store, summary), files.name)


def client_words(store: Store, job: Job, own: list[str]) -> list[str]:
    """The client's flags. The user's target options are added to the store's."""
    words = [*job.common, *own, *job.flags]
    if not store.options or flag_value(job.flags, "--target-options") is None:
        return words
    return [*words, "--target-options", target_options(store.options, job.flags)]


def _store_words(store: Store, form: Form, job: Job) -> list[str]:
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
    if not job.machines.is_local:  # another program may have the launcher's default port
        server_args.append(f"--port {preflight.local_ports(1)[0]}")
    if server_args:
        words += ["--server-args", " ".join(server_args)]
    return [*words, *(word for event in job.events for word in ("--event", event.text))]


def _place_words(store: Store, machines: Machines, files: Path) -> list[str]:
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
        founding = founding_flags(Config(replicas=store.members)) if store.members > 1 else ()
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
