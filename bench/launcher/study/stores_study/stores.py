"""stores [STORE...] [flags] [-- flags of each run]

Starts each store that is installed, alone and in turns, and measures all with the same number of
operations in flight.

A STORE is one of these:
  a known name           batchkv, batchkv-resp, redis, valkey, kvrocks, garnet, memcached, etcd;
                         with -replicated three members, and redis-replicated-async and the like
  mine.toml              the description of your own store
  redis://HOST:PORT      a store that runs already; the runs write its keys 0, 1, 2 and so on

Trials first find each store's best form: single or multi-key commands, threads and connections.
The page has that form's throughput, latency and CPU time, and the commands that ran. Trials leave
the settings of your flags for batchkv-client alone, like --rate 4000 --connections 8.

Flags of stores:
  --repetitions COUNT    runs of each [default: 3]
  --no-trials            takes each store's first form: single commands, advised threads
  --hosts-file FILE      as for a run; servers run on the first hosts, the client on the last
  --ssh-option OPTION    one more -o OPTION for ssh
  --event 'TIME WHAT'    a fault of each store, as for a run: kill, stop, restart, pause, cut or
                         slow. The client reads all its writes back, and the table shows the losses
                         and the outages. There are no trials
  --down-after-ms MS     the timeout after which sentinels fail over [default: 5000]
"""

from __future__ import annotations

import math
import os
import shlex
from contextlib import AbstractContextManager
from dataclasses import replace
from pathlib import Path
from typing import ClassVar

from bench.launcher.command_line import flags, properties
from bench.launcher.command_line.arguments import Config, located
from bench.launcher.common import installation
from bench.launcher.common.errors import LaunchError, UsageError
from bench.launcher.common.flag_words import Settings, flag_value, label_of
from bench.launcher.common.passwords import hidden
from bench.launcher.common.terminal import say
from bench.launcher.faults import events
from bench.launcher.machines import preflight, ssh_masters
from bench.launcher.machines.nodes import Node, parse_hosts_file
from bench.launcher.other_stores import store_description
from bench.launcher.other_stores.known_stores import DOWN_AFTER_MILLIS, STORES, Store
from bench.launcher.programs import client_defaults
from bench.launcher.study.analysis import default_load, description
from bench.launcher.study.analysis.description import Labelled, Mislabelled
from bench.launcher.study.engine import options, time_estimate
from bench.launcher.study.engine.measurement import InvalidRun
from bench.launcher.study.engine.progress import duration
from bench.launcher.study.engine.runner import Request
from bench.launcher.study.engine.series import Series
from bench.launcher.study.stores_study import faults, servers, store_forms, stores_page
from bench.launcher.study.stores_study.store_catalog import Form, find, of_file
from bench.launcher.study.stores_study.store_nodes import Machines, checked
from bench.launcher.study.stores_study.store_run import Job, figures, place_words, run_words
from bench.launcher.study.stores_study.store_tables import Row, Run
from plots.summary import WRONG_ANSWERS, Summary

BATCH_SIZE, TASKS = 512, 32
# The client's default batches are this many times as large, for the same operations in flight.
DEFAULT_BATCH_RATIO = 4
# Settings that the store or its form decides.
OF_THE_STORE = ("target", "hosts", "store", "event", "tasks", "connections")
URLS = "redis://, memcached:// or etcd:// with HOST:PORT"
# The flags of a run that the study sets itself, with their cures.
RESERVED = {
    **dict.fromkeys(("--hosts", "--target", "--store"), "name each store or URL before --. A rate is --rate"),
    **dict.fromkeys(("--output", "--logs"), "give --studies before --"),
    **dict.fromkeys(("--servers", "--clients", "--replicas", "--server-args"), "to choose it, use sweep store=A,B"),
}


def store(text: str) -> tuple[str, Store]:
    """A store with the name of its row."""
    if found := find(text):
        return hidden(text), found
    path = located(Path(text).expanduser())
    if not path.is_file():
        allowed = f"{', '.join(STORES)}, a description's file, or {URLS}"
        raise UsageError(f"unknown store {hidden(text)!r}; choose one of {allowed}")
    described = store_description.read(path)
    return described.name, of_file(text, described)


def by_name(given: list[tuple[str, Store]]) -> dict[str, Store]:
    """A description whose name is taken goes by its path."""
    named: dict[str, Store] = {}
    for name, store in given:
        is_taken = (STORES | named).get(name, store) != store
        named[store.name if is_taken and store.name else name] = store
    return named


class Stores(Series):
    name = "stores"
    help = __doc__ or ""
    examples = ("", "batchkv redis --secs 5")
    run_flags_read = ("--bin-dir", "--hosts-file", "--ssh-option", "--down-after-ms", "--event")
    own_flags: ClassVar = options.with_values(*run_flags_read) | {"--no-trials": None, "--event": faults.parse_event}
    dry_run_note = (
        "These runs have each store's first form for this machine. Trials may precede them, and choose another."
    )

    def __init__(self, argv: list[str]) -> None:
        super().__init__(argv)
        self._named = by_name(list(map(store, self.operands)))
        # The client's host may lack YCSB's files.
        files, pairs, others = properties.split(self.flags)
        defaults = [word for name, value in self.defaults.items() for word in (f"--{name}", value)]
        self.flags = [
            *properties.expand(files, pairs, lambda name: located(Path(name).expanduser())),
            *defaults,
            *others,
        ]
        for name, cure in RESERVED.items():
            if flag_value(self.flags, name) is not None:
                raise UsageError(f"{name} is set by stores for each run: {cure}")
        self._events = [event for group in self.values.get("--event", ()) for event in group]
        if alone := [name for name, each in self._named.items() if self._events and each.members == 1]:
            raise UsageError(
                f"--event: {alone[0]} has a single member, or runs already; "
                "take a replicated store that the study starts"
            )
        self._hosts_file: Path | None = self.values.get("--hosts-file")
        self._hosts = parse_hosts_file(self._hosts_file) if self._hosts_file else []
        self._ssh_options = tuple(self.values.get("--ssh-option", ()))
        members_min = min((each.members for each in self._named.values()), default=faults.MEMBERS)
        faults.check_members(self._events, members_min)
        fitting = 1 if 0 < len(self._hosts) <= 3 and not self._events else 3
        self._members = max((each.members for each in self._named.values()), default=fitting)
        self._rounds = self.options.repetitions or 3
        self._has_trials = not (self._events or "--no-trials" in self.values)
        self._first: Labelled | None = None
        self._batch_size = BATCH_SIZE
        self._is_bounded = bool(self._base_load()) and not {"rate", "in-flight"} & label_of(self.flags).keys()
        # Until `check` has asked the nodes and the client, this machine and the client's defaults stand for them.
        self._machines: Machines | None = None
        self._cores = len(os.sched_getaffinity(0))
        self._rows = self._chosen()
        self._job = self._job_for(client_defaults.settings(label_of([*self._base_load(), *self.flags])))

    def _chosen(self) -> list[Row]:
        """The named stores, or else all that are installed and fit the machines, with their default partitions."""
        members = range(1 + bool(self._events), self._members + 1)
        fitting = [name for name, each in STORES.items() if each.members in members and not each.partitions]
        named = self._named or {name: STORES[name] for name in fitting if servers.installed(name, self._machines)}
        return [Row(name, each) for name, each in named.items()]

    def _base_load(self) -> list[str]:
        """The flags that precede the user's, unless YCSB's threads are the load."""
        has_threads = properties.value_of(self.flags, "threadcount")
        return [] if has_threads else ["--batch-size", str(self._batch_size), "--tasks", str(TASKS)]

    def _job_for(self, settings: Settings) -> Job:
        """`settings` are the client's, with the base load."""
        window_secs = flags.window_secs(Config(client_settings=settings))
        planned = [faults.within(event, window_secs) for event in self._events]
        events.check_window(planned, window_secs)
        common = [*self._base_load(), *["--audit"] * bool(planned)]
        if self._is_bounded:
            common += in_flight_flags(settings)
        return Job(common, self.flags, planned, self.values.get("--down-after-ms", DOWN_AFTER_MILLIS))

    def _choices(self, row: Row) -> store_forms.Choices:
        return store_forms.choices(row.store, self._cores, self.flags)

    def _request(self, row: Row, form: Form, prefix: str, place: list[str]) -> Request:
        return Request(self._run_name(row, prefix), run_words(row.store, form, self._job, place), f"{prefix} {row.name}")

    def _run_name(self, row: Row, prefix: str) -> str:
        """The prefix is the number of a round, or names a trial or the pilot run."""
        if row.store.name in STORES:
            return f"{prefix}-{row.name}"
        return f"{prefix}-{'url' if row.store.is_running else 'file'}{self._rows.index(row) + 1}"

    def planned(self) -> list[Request]:
        place = ["--hosts-file", str(self._hosts_file)] if self._hosts else ["--local"]
        runs = [(str(number), row) for number in range(1, self._rounds + 1) for row in self._rows]
        return [self._request(row, store_forms.first(self._choices(row)), prefix, place) for prefix, row in runs]

    def connected(self, planned: list[Request]) -> AbstractContextManager[None]:
        hosts = self._hosts
        nodes = [Node(index, "client" if host is hosts[-1] else "server", host) for index, host in enumerate(hosts)]
        return ssh_masters.opened(nodes, self._ssh_options)

    def check_node_software(self, planned: list[Request]) -> None:
        """Only the named stores must be installed. `check` chooses the others among those that are."""
        names = {each.name for each in self._named.values()}
        super().check_node_software([request for request, row in zip(planned, self._rows) if row.store.name in names])

    def duration(self, planned: list[Request]) -> str:
        run_secs = time_estimate.of_run(self.flags)
        trials = f" plus {duration(run_secs)} per trial" if self._has_trials else ""
        return f"{duration(self._rounds * run_secs)} per store{trials}"

    def check(self, planned: list[Request]) -> None:
        self._machines = checked(self.runner.own_programs(), self._members, self._hosts, self._ssh_options)
        self._cores = preflight.cores(self._machines.servers[0])
        self._rows = self._chosen()
        self._job = self._job_for(self._client_settings(self._base_load()))
        if self._has_own_load() and "reduced-load" in (default := self._client_settings([])):
            self._reduce_batches(max(2, int(default["batch-size"]) // DEFAULT_BATCH_RATIO), "the values are long")
        if self._is_bounded and "--in-flight" not in self._job.common:
            raise UsageError("write --batch-size, --tasks and --window as digits for --launcher, or give --in-flight")

    def _has_own_load(self) -> bool:
        """Whether the study chooses the load, and not the user."""
        return bool(self._base_load()) and not default_load.is_named(self.flags)

    def _reduce_batches(self, batch_size: int, cause: str) -> None:
        """The tasks stay, because the trials give a store up to one connection for each."""
        if batch_size >= self._batch_size:
            return
        self._batch_size = batch_size
        self._job = self._job_for(self._client_settings(self._base_load()))
        say(f"{cause}, so all stores get {shlex.join(self._base_load())}")

    def _fit_load_to(self, row: Row) -> None:
        """Makes a short run with the client's default load, which shows whether the user's store is slow."""
        assert self._machines  # `check` precedes the first run
        job = replace(self._job, common=[], flags=[*self.flags, *default_load.PILOT_FLAGS], events=[])
        name = self._run_name(row, default_load.PILOT_DIRECTORY)
        place = place_words(row.store, self._machines, self.folder.path / name)
        try:
            summary = self.run(Request(name, run_words(row.store, Form(), job, place), f"load of {row.name}"))
        except InvalidRun as invalid:
            summary = invalid.summary
        except LaunchError as error:  # the store's own runs show the failure
            self.tolerate(error)
            return
        if default_load.is_reduced_for_speed(summary):
            size = default_load.spread(default_load.operations(summary), TASKS, [summary])
            self._reduce_batches(size, f"{row.name} is slow")

    def _client_settings(self, load: list[str]) -> Settings:
        """Only the client reads all units. One store that takes the flags is enough: another may lack a feature."""
        job = replace(self._job, common=load, events=[])
        refusals = []
        for row in self._rows:
            try:
                return self.runner.check(Request("", run_words(row.store, Form(), job, ["--local"])))
            except UsageError as refusal:
                refusals.append(refusal)
        raise refusals[0]

    def measure(self) -> None:
        for row in self._rows:
            if row.store.name not in STORES and self._has_own_load():
                self._fit_load_to(row)
        forms = {row.name: self._best_form(row) for row in self._rows}
        for number in range(1, self._rounds + 1):
            for row in self._rows:
                if run := self._measure(row, forms[row.name], str(number)):
                    row.runs.append(run)

    def _best_form(self, row: Row) -> Form:
        """The trials count for no result: the best of several noisy runs would flatter a store with many forms."""

        def trial(form: Form) -> Summary | None:
            run = self._measure(row, form, f"trial{len(row.trials) + len(row.failures) + 1}")
            row.trials += [run] if run else []
            return run.summary if run else None

        tried = self._choices(row)
        return store_forms.best(tried, trial) if self._has_trials else store_forms.first(tried)

    def _measure(self, row: Row, form: Form, prefix: str) -> Run | None:
        if row.is_refused:
            return None
        try:
            run = self._run_store(row, form, prefix)
            self.check_run(row, run)
        except LaunchError as error:
            self.tolerate(error)
            row.is_refused = isinstance(error, UsageError) and not (row.trials or row.runs)
            if all(each.is_refused for each in self._rows):
                raise
            is_wrong = isinstance(error, InvalidRun) and bool(error.faults & WRONG_ANSWERS)
            row.has_wrong_answers |= is_wrong
            row.failures.insert(0 if is_wrong else len(row.failures), hidden(str(error)))
            say(f"{prefix:>6} {row.name:<24} {hidden(str(error))}")
            return None
        remark = f"longest wait {run.longest_wait_secs():.2f} s" if self._events else run.summary["verdict"]
        say(f"{prefix:>6} {row.name:<24} {run.ops_per_sec:>14,.0f} ops/s  {remark}  {run.form}")
        return run

    def _run_store(self, row: Row, form: Form, prefix: str) -> Run:
        """With events the run may be INVALID."""
        assert self._machines  # `check` precedes the first run
        files = self.folder.path / self._run_name(row, prefix)
        request = self._request(row, form, prefix, place_words(row.store, self._machines, files))
        try:
            summary = self.run(request)
        except InvalidRun as invalid:
            if not self._events:
                raise
            summary = invalid.summary
        return figures(row.store, form, summary, request, files)

    def check_run(self, row: Row, run: Run) -> None:
        """Raises a LaunchError if the wrong product has run, and Mislabelled if load or version has changed."""
        if not run.version.startswith(row.store.product):
            raise LaunchError(f"{row.store.program} is {run.version}: put the right program first in PATH")
        if others := {earlier.version for earlier in (*row.trials, *row.runs)} - {run.version}:
            raise Mislabelled(f"{row.name} was {others.pop()}, and is now {run.version}: use another --name")
        labelled = Labelled(row.name, label_of(self.flags), description.describe(run.summary))
        self._first = self._first or labelled
        description.check_label(labelled)
        description.check_no_more(self._first, labelled, OF_THE_STORE)

    def sum_up(self) -> int:
        if self._machines and any(row.runs for row in self._rows):
            machines = (*self._machines.servers, self._machines.client) if self._hosts else ()
            hosts = [shell.node.label for shell in machines]
            command = shlex.join([*installation.STUDY.split(), *map(hidden, self.argv)])
            stores_page.write(self._rows, bool(self._events), hosts, command, self.folder.path)
            self.report()
        return int(any(len(row.runs) < self._rounds or row.has_wrong_answers for row in self._rows))


def in_flight_flags(settings: Settings) -> list[str]:
    """Bounds a closed loop to the operations that one server would have. Predicted settings may still have their units."""
    sizes = [settings[name] for name in ("batch-size", "tasks", "window")]
    return ["--in-flight", str(math.prod(map(int, sizes)))] if all(map(str.isdecimal, sizes)) else []
