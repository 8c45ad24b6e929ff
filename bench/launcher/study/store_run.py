"""One run of `stores`: starts a store, runs the client on its machine, and measures the store's CPU time."""

from __future__ import annotations

import re
import shlex
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from bench.launcher import results
from bench.launcher.errors import LaunchError
from bench.launcher.events import Event
from bench.launcher.passwords import hidden
from bench.launcher.plan import CLIENT_BINARY, flag_value
from bench.launcher.study import measurement, servers
from bench.launcher.study.faults import Faults
from bench.launcher.study.measurement import Summary, WindowHook
from bench.launcher.study.store_catalog import Form, Store
from bench.launcher.study.store_nodes import Machines
from bench.launcher.study.store_tables import Run

# The share of the window in which CPU time is measured; the rest is a margin for ssh.
CPU_WINDOW_SHARE = 0.85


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
    files.mkdir(parents=True, exist_ok=True)
    with servers.started(store, form, job.machines, files, job.down_after_millis) as server, ThreadPoolExecutor(store.members) as pool:
        faults, busy = Faults(server, job.events), list[Future[float]]()

        def begin(line: str) -> None:
            faults.begin()
            if (secs := re.match(r"measuring for (\d+) s", line)) and not job.events:
                busy.extend(pool.submit(member.busy_cores, CPU_WINDOW_SHARE * int(secs[1])) for member in server.members.values())

        words = client_words(store, job, server.words)
        try:
            summary = _run_client(job.machines, words, files, begin)
        finally:
            faults.cancel()
        faults.check()
        if not job.events:
            measurement.require_valid(summary, files)
        if not summary["latency_us"]:
            raise LaunchError(f"no operation was answered in the window, see {files}")
        started = [shlex.join([store.program, *member.command[1:]]) for member in server.members.values()]
        commands = next(iter(started), "not started by the study"), shlex.join([CLIENT_BINARY, *map(hidden, words)])
        return Run(summary, form.threads, *commands, sum(cores.result() for cores in busy) if busy else None)


def client_words(store: Store, job: Job, own: list[str]) -> list[str]:
    """The client's flags. The user's target options are added to the store's, on which its name and guarantee depend."""
    words = [*job.common, *own, *job.flags]
    given = flag_value(job.flags, "--target-options")
    if given is None or not store.options:
        return words
    names = {option.partition("=")[0] for option in store.options}
    if clashing := [option for option in given.split(",") if option.partition("=")[0] in names]:
        raise LaunchError(f"--target-options {clashing[0]} would replace {','.join(store.options)}, which defines this store: leave it out")
    return [*words, "--target-options", ",".join([*store.options, given])]


def _run_client(machines: Machines, words: list[str], files: Path, begin: WindowHook) -> Summary:
    client = machines.client
    if machines.is_local:
        return measurement.run([client.site.binary, *words, "--output", str(files)], files, files / "summary.json", begin)
    there = f"{client.site.directory}/{files.name}"
    client.ask('mkdir -p "$0/results"', there)
    command = [*client.shell.argv[:-1], shlex.join([client.site.binary, *words, "--output", f"{there}/results"])]
    return measurement.run(command, files, files / "summary.json", begin, lambda: results.gather(client.shell, there, files))
