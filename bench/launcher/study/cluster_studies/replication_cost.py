"""replication-cost [flags] [-- flags of each run]

Measures batchkv with and without replication, and replicated Redis and etcd, in turns on this
machine.

All stores keep their data in memory. Redis has two replicas, and each batch with a write waits for
one of them (WAIT 1). Three members of etcd execute each batch as one transaction over HTTP. These
two are compared with a cluster that has the same operations in flight; `stores` also searches each
one's best form. Two more measurements follow: the latency of a single put at low load, and the
cost of an idle cluster of three.

Flags of replication-cost:
  --repetitions COUNT    runs of each [default: 3]
  --secs SECONDS         seconds that each run measures [default: 5]
"""

from __future__ import annotations

from statistics import median

from bench.launcher.common.errors import LaunchError
from bench.launcher.common.flag_words import label_of
from bench.launcher.common.terminal import say
from bench.launcher.other_stores.known_stores import BATCHKV
from bench.launcher.study.analysis import turns_page
from bench.launcher.study.cluster_studies import idle
from bench.launcher.study.engine.runner import Request
from bench.launcher.study.engine.series import Series
from plots.summary import Summary

STANDARD_JOB = "--tasks 128 --batch-size 8192 --warmup-secs 2"
EQUAL_JOB = "--batch-size 512 --tasks 32 --in-flight 16384 --records 100000 --warmup-secs 1"
# Each row's other store, and its flags of run-cluster.sh.
ROWS: dict[str, tuple[str | None, str]] = {"one server, 1 replica, B": (None, f"--servers 1 --replicas 1 {STANDARD_JOB}")} | {
    f"{name}, {workload}": (store, f"{flags} --workload {workload}")
    for workload in "BA"
    for name, store, flags in (
        ("static", None, STANDARD_JOB),
        ("3 servers, 3 replicas", None, f"--servers 3 --replicas 3 {STANDARD_JOB}"),
        ("3 replicas, equal load", None, f"--servers 3 --replicas 3 {EQUAL_JOB} --tasks 1"),
        ("redis, WAIT 1", "redis-replicated", f"{EQUAL_JOB} --target-options wait=1,multi"),
        ("etcd", "etcd-replicated", EQUAL_JOB),
    )
}
# A row, and the row that it is divided by.
RATIOS = [("one server, 1 replica, B", "static, B")] + [
    (f"{name}, {workload}", f"{base}, {workload}")
    for name, base in (("3 servers, 3 replicas", "static"), ("3 replicas, equal load", "redis, WAIT 1"), ("3 replicas, equal load", "etcd"))
    for workload in "BA"
]
LOW_LOAD = "--replicas 3 --mix update=1 --records 100000 --batch-size 1 --tasks 4 --rate 500"


class ReplicationCost(Series):
    name = "replication-cost"
    help = __doc__ or ""

    def __init__(self, argv: list[str]) -> None:
        super().__init__(argv)
        self.refuse_operands()
        self._rounds = self.options.repetitions or 3
        self._turns = [(number, row) for number in range(1, self._rounds + 1) for row in ROWS]
        self._runs: dict[str, list[Summary]] = {row: [] for row in ROWS}
        self._by_name: dict[str, Summary] = {}
        self._sentences: list[str] = []

    def _request(self, name: str, store: str | None, flags: str) -> Request:
        defaults = self.defaults if self.options.quick else {"secs": "5"}
        typed = label_of(self.flags)
        left_open = [word for flag, value in defaults.items() if flag not in typed for word in (f"--{flag}", value)]
        return Request(name, ["--local", "--store", store or BATCHKV, *flags.split(), *left_open, *self.flags])

    def planned(self) -> list[Request]:
        rounds = [self._request(f"{number}-{row}", *ROWS[row]) for number, row in self._turns]
        return [*rounds, self._request("low-load", None, LOW_LOAD)]

    def measure(self) -> None:
        *rounds, low_load = self.planned()
        for (number, row), request in zip(self._turns, rounds):
            try:
                summary = self.run(request)
            except LaunchError as error:
                self.tolerate(error)
                say(f"{number:3} {row:<24} {error}")
                continue
            self._runs[row].append(summary)
            self._by_name[request.name] = summary
            figures = f"{summary['ops_per_sec']:>14,.0f} ops/s  {summary['in_progress_mean']:,.0f} in flight"
            say(f"{number:3} {row:<24} {figures}  {summary['verdict']}")
        say(f"\nmedians of {self._rounds} rounds")
        for line in ratios(self._runs):
            self._say(line)
        self._by_name[low_load.name] = summary = self.run(low_load)
        millis = {name: micros / 1e3 for name, micros in summary["latency_us"].items()}
        self._say(f"one put at 500 per second: p50 {millis['p50']:.2f} ms, p99 {millis['p99']:.2f} ms")
        self._say(idle.measure(self.runner.own_programs(), servers=3, replicas=3))

    def _say(self, line: str) -> None:
        say(line)
        self._sentences.append(f"{line}.")

    def sum_up(self) -> int:
        settings = turns_page.settings_table({"first run": next(iter(self._by_name.values()))})
        title = "The cost of replication"
        turns_page.write_files(self.folder.path, self.argv, self._sentences, [], self._by_name, settings, title=title)
        self.report()
        # Other stores may lose operations under overload; batchkv may not.
        return int(any(len(self._runs[row]) < self._rounds for row, (store, _) in ROWS.items() if store is None))


def ratios(runs: dict[str, list[Summary]]) -> list[str]:
    """The ratios of the median throughputs, except those of a row without a run."""
    rates = {name: median(summary["ops_per_sec"] for summary in summaries) for name, summaries in runs.items() if summaries}
    return [f"{name:<26} {rates[name] / rates[base]:>9.3f} times {base}" for name, base in RATIOS if {name, base} <= rates.keys()]
