"""Starts each store that is installed, alone and in turns, and measures all with the same number of operations in flight.

Your own store is named by its description, like mine.toml. A store that runs already is named by its URL, like redis://HOST:PORT.
The runs overwrite its keys 0, 1, 2 and so on.

Trials first find each store's best form: single or multi-key commands, threads and connections. The page has that form's
throughput, latency and CPU time, and the commands that ran. Words after -- are flags of batchkv-client for each run, for example
--secs 5 --rate 4000. Trials leave the settings of these flags alone.

With --event a member of each store dies or hangs while it is measured: 'TIME kill T', 'TIME stop T' or 'TIME pause T SECS', where T is
leader, follower or a member's number. The client then reads all its writes back, and the table shows the losses. There are no trials.
"""

from __future__ import annotations

import argparse
import json
import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from bench.launcher.command_line import properties
from bench.launcher.command_line.arguments import Config, located
from bench.launcher.command_line.flags import window_secs
from bench.launcher.common import installation
from bench.launcher.common.errors import LaunchError, SshFailed, UsageError
from bench.launcher.common.passwords import hidden
from bench.launcher.common.terminal import say
from bench.launcher.faults import events
from bench.launcher.machines import preflight
from bench.launcher.machines.nodes import parse_hosts_file
from bench.launcher.other_stores import store_description
from bench.launcher.programs import tools
from bench.launcher.result_files.run_record import write_whole
from bench.launcher.run.plan import CLIENT_BINARY, flag_value
from bench.launcher.study.analysis import turns_page
from bench.launcher.study.analysis.description import (
    Labelled,
    Mislabelled,
    check_label,
    check_no_more,
    describe,
    label_of,
)
from bench.launcher.study.analysis.report import report
from bench.launcher.study.engine import measurement
from bench.launcher.study.engine.measurement import InvalidRun, Summary
from bench.launcher.study.stores_study import faults, servers, store_forms, store_tables
from bench.launcher.study.stores_study.store_catalog import DOWN_AFTER_MILLIS, STORES, Form, Store, find, of_file
from bench.launcher.study.stores_study.store_nodes import Machines, checked
from bench.launcher.study.stores_study.store_run import Job, measure
from bench.launcher.study.stores_study.store_tables import Row, Run

BATCH_SIZE, TASKS = 512, 32
# Settings that the store or its form decides.
OF_THE_STORE = ("target", "hosts", "store", "event", "tasks", "connections")
URLS = "redis://, memcached:// or etcd:// with HOST:PORT"
# The flags that must not follow --, with their cures.
RESERVED = {
    **dict.fromkeys(("--hosts", "--target", "--store"), "name each store or URL before --. A rate is --rate"),
    **dict.fromkeys(("--output", "--logs"), "give --studies before --"),
    **dict.fromkeys(("--hosts-file", "--event"), "give it before --"),
    **dict.fromkeys(("--servers", "--clients", "--replicas", "--server-args"), "to choose it yourself, use sweep store=A,B"),
}
# No overload excuses these rules of the verdict.
WRONG_ANSWERS = {"wrong-values", "stale-reads", "misses", "lost-writes", "not-linearizable", "wrong-counters", "not-atomic"}
WIDE_COLUMNS = ("unequal", "flags", "client", "reason")


def store(text: str) -> tuple[str, Store]:
    """A store with the name of its row."""
    if found := find(text):
        return hidden(text), found
    path = located(Path(text).expanduser())
    if not path.is_file():
        raise argparse.ArgumentTypeError(f"{hidden(text)!r} is no store; allowed are {', '.join(STORES)}, a description's file, and {URLS}")
    description = store_description.read(path)
    return description.name, of_file(text, description)


def by_name(given: list[tuple[str, Store]]) -> dict[str, Store]:
    """A description whose name is taken goes by its path."""
    named: dict[str, Store] = {}
    for name, store in given:
        is_taken = (STORES | named).get(name, store) != store
        named[store.name if is_taken and store.name else name] = store
    return named


def parse(words: list[str]) -> argparse.Namespace:
    parser = measurement.parser("stores", __doc__ or "")
    parser.add_argument("stores", nargs="*", type=store, metavar="STORE", help=f"{', '.join(STORES)}, a file, a URL; default: all installed")
    parser.add_argument("--rounds", type=int, default=3, help="runs of each (3)")
    parser.add_argument("--no-trials", action="store_true", help="takes each store's first form: single commands, advised threads")
    parser.add_argument("--hosts-file", type=Path, help="as for a run; members run on the first hosts, the client on the last")
    parser.add_argument("--ssh-option", action="append", default=[], metavar="OPTION", help="one more -o OPTION for ssh")
    parser.add_argument("--event", type=faults.parse_event, action="extend", default=[], help="see above")
    parser.add_argument("--down-after-ms", type=int, default=DOWN_AFTER_MILLIS, help="timeout after which sentinels fail over (5000)")
    return parser.parse_args(words)


def main(argv: list[str]) -> int:
    own, flags = measurement.split(argv)
    typed = parse(own)
    # The client's host may lack YCSB's files.
    files, pairs, others = properties.split(flags)
    flags = [*properties.expand(files, pairs, Path), *others]
    for name, cure in RESERVED.items():
        if flag_value(flags, name) is not None:
            raise UsageError(f"{name} is set by stores for each run: {cure}")
    named = by_name(typed.stores)
    if alone := [name for name, store in named.items() if typed.event and store.members == 1]:
        raise UsageError(f"--event: {alone[0]} has a single member, or runs already; take a replicated store that the study starts")
    window = window_secs(Config(client_args=tuple(flags)))
    planned = [faults.within(event, window) for event in typed.event]
    events.check(planned, faults.MEMBERS, is_cluster=True, window_secs=window)
    hosts = parse_hosts_file(typed.hosts_file) if typed.hosts_file else []
    members = max((store.members for store in named.values()), default=1 if 0 < len(hosts) <= 3 and not typed.event else 3)
    machines = checked(measurement.programs(typed), members, hosts, typed.ssh_option)
    rows = [Row(name, store) for name, store in chosen(named, bool(planned), machines).items()]
    job = Job(machines, common_flags(flags, bool(planned), machines.programs), flags, planned, typed.down_after_ms)
    series = Series(job, turns_page.new_directory(typed.studies.absolute(), "stores"), rows)
    series.run(max(1, typed.rounds), has_trials=not (planned or typed.no_trials))
    if any(row.runs for row in rows):
        write(series, shlex.join([*installation.STUDY.split(), "stores", *map(hidden, argv)]))
    return int(any(len(row.runs) < typed.rounds or row.has_wrong_answers for row in rows))


def chosen(named: dict[str, Store], has_events: bool, machines: Machines) -> dict[str, Store]:
    """The stores that were named, or else all that are installed and fit the machines, with their default partitions."""
    for store in named.values():
        if store.name in STORES and not store.is_batchkv:
            for machine in machines.members[: store.members]:
                machine.require(store.program)
    fitting = [name for name, store in STORES.items() if has_events < store.members <= len(machines.members) and not store.partitions]
    return named or {name: STORES[name] for name in fitting if servers.installed(name, machines)}


def common_flags(flags: Sequence[str], has_events: bool, programs: Path) -> list[str]:
    """The flags that precede the user's. A closed loop gets the operations in flight that one server would have, or YCSB's threads."""
    if properties.value_of(flags, "threadcount"):
        return ["--audit"] * has_events
    common = ["--batch-size", str(BATCH_SIZE), "--tasks", str(TASKS), *["--audit"] * has_events]
    label = label_of([*common, "--window", "1", *flags])
    if "rate" in label or "in-flight" in label or not tools.takes(programs / CLIENT_BINARY, ("--in-flight", "1")):
        return common
    sizes = [label[name] for name in ("batch-size", "tasks", "window")]
    if not all(size.isascii() and size.isdigit() for size in sizes):
        raise UsageError(f"--batch-size, --tasks and --window are {', '.join(sizes)}: write them as digits, or give --in-flight")
    return [*common, "--in-flight", str(int(sizes[0]) * int(sizes[1]) * int(sizes[2]))]


@dataclass
class Series:
    """The trials and rounds of all stores."""

    job: Job
    files: Path
    rows: list[Row]
    first: Labelled | None = None

    def run(self, rounds: int, has_trials: bool) -> None:
        forms = {row.name: self._best_form(row, has_trials) for row in self.rows}
        for number in range(1, rounds + 1):
            for row in self.rows:
                if run := self._measure(row, forms[row.name], str(number)):
                    row.runs.append(run)

    def _best_form(self, row: Row, has_trials: bool) -> Form:
        """The trials count for no result: the best of several noisy runs would flatter a store with many forms."""
        tried = store_forms.choices(row.store, preflight.cores(self.job.machines.members[0].shell), self.job.flags)

        def trial(form: Form) -> Summary | None:
            run = self._measure(row, form, f"trial{len(row.trials) + len(row.failures) + 1}")
            row.trials += [run] if run else []
            return run.summary if run else None

        return store_forms.best(tried, trial) if has_trials else store_forms.first(tried)

    def _measure(self, row: Row, form: Form, turn: str) -> Run | None:
        try:
            run = measure(row.store, form, self.job, self.files / f"{turn}-{self._file_name(row)}")
            self.check(row, run)
        except (Mislabelled, SshFailed):
            raise
        except LaunchError as error:
            is_wrong = isinstance(error, InvalidRun) and bool(error.faults & WRONG_ANSWERS)
            row.has_wrong_answers |= is_wrong
            row.failures.insert(0 if is_wrong else len(row.failures), hidden(str(error)))
            say(f"{turn:>6} {row.name:<24} {hidden(str(error))}")
            return None
        remark = f"longest wait {run.latency_ms('max') / 1e3:.2f} s" if self.job.events else run.summary["verdict"]
        say(f"{turn:>6} {row.name:<24} {run.ops_per_sec:>14,.0f} ops/s  {remark}  {run.form}")
        return run

    def _file_name(self, row: Row) -> str:
        if row.store.name in STORES:
            return row.name
        return f"{'url' if row.store.is_running else 'file'}{self.rows.index(row) + 1}"

    def check(self, row: Row, run: Run) -> None:
        """Raises a LaunchError if another store has answered, and Mislabelled if the run had another load than the first."""
        if not run.version.startswith(row.store.product):
            raise LaunchError(f"{row.store.program} is {run.version}: put the right program first in PATH")
        labelled = Labelled(row.name, label_of(self.job.flags), describe(run.summary))
        self.first = self.first or labelled
        check_label(labelled)
        check_no_more(self.first, labelled, OF_THE_STORE)


def write(series: Series, command: str) -> None:
    """Prints the tables in Markdown, and makes the report."""
    has_events = bool(series.job.events)
    rows = [row for row in series.rows if row.runs]
    groups = [group for name in ("single", "replicated") if (group := [row for row in rows if row.group == name])]
    tables = [[store_tables.table_row(row, group[0], has_events) for row in store_tables.best_first(group, has_events)] for group in groups]
    say(f"\nmedians of runs in turns: {command}")
    for table in tables:
        show([{name: text for name, text in row.items() if name not in WIDE_COLUMNS} for row in table])
    notices = [notice for group in groups if (notice := store_tables.unequal_load(group))]
    notices += store_tables.client_notices(rows)
    notices += [store_tables.failure_notice(row) for row in series.rows if row.failures]
    sentences = [sentence for group in groups for sentence in store_tables.speed_sentences(group)]
    sentences = [store_tables.fault_sentence(row) for row in rows] if has_events else sentences
    if for_disks := [row.name for row in rows if row.store.is_for_disks]:
        sentences.append(f"Built for disks, and measured with their files in memory: {', '.join(for_disks)}.")
    say("\n".join(["", *notices, *sentences]))
    machines = series.job.machines
    content = {
        "command": command,
        **store_tables.chart_data(groups, has_events),
        "table": [row for table in tables for row in table],
        "summary": rows[0].runs[0].summary,
        "groups": {group[0].group: [row.name for row in group] for group in groups},
        "runs": {row.name: [run.directory for run in row.runs] for row in rows},
        "trials": [trial for row in series.rows for trial in store_tables.trial_rows(row)],
        "verdicts": [run.summary["verdict"] for row in rows for run in row.runs],
        "sentences": sentences,
        "notices": notices,
        "reasons": store_tables.reasons(series.rows),
        "hosts": [] if machines.is_local else [machine.shell.node.label for machine in (*machines.members, machines.client)],
    }
    write_whole(series.files / "stores.json", json.dumps(content, indent=1) + "\n")
    report(series.files)


def show(table: list[dict[str, str]]) -> None:
    say("")
    for line in (list(table[0]), ["---"] * len(table[0]), *(list(row.values()) for row in table)):
        say(f"| {' | '.join(line)} |")
