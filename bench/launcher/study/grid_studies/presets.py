"""Pure: the named studies, with grids that suit the machines that they run on."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import TypeVar

from bench.launcher.command_line.arguments import parse as parse_launcher_args
from bench.launcher.common.errors import UsageError
from bench.launcher.deployments import kinds
from bench.launcher.machines.testbeds import WARMUP_SECS_MIN
from bench.launcher.programs import client_defaults
from bench.launcher.study.analysis import default_load
from bench.launcher.study.engine.options import QUICK_RECORDS
from bench.launcher.study.grid_studies import course, other_stores, tables
from bench.launcher.study.grid_studies.arguments import Arguments
from bench.launcher.study.grid_studies.axes import Axes, Value, parse_axes
from bench.launcher.study.grid_studies.plan import PLACING, Definition, Run, flag_names, key

T = TypeVar("T")
# The client's default once its tasks are given.
BATCH_SIZE_DEFAULT = int(client_defaults.STANDARD_JOB["batch-size"])
LOAD_BATCH_SIZE = 1024
# A study's highest load on a testbed, over the testbed's default load. More would wait in queues for most of a run.
TESTBED_LOAD_FACTOR_MAX = 4
# The flag of run-cluster.sh for servers that run already.
KUBERNETES = "--kubernetes"
# The axes of each grid of a study, as they are typed. {quarter} and {half} are times within the measured window.
Grids = dict[str, tuple[str, ...]]


@dataclass(frozen=True)
class Capacity:
    """The machines that a study can use."""

    cores: int  # of this machine
    nodes: int  # machines that run-cluster.sh would use, or those of a testbed; 0 if all programs run on this one
    cuts: bool  # whether links between servers can be cut
    colocated: bool = False  # whether a node runs a server and a client
    testbed_tasks: int | None = None  # the default of a testbed, which suits its slow links

    @property
    def servers_max(self) -> int:
        """With as many clients."""
        return self.nodes if self.colocated else self.nodes // 2


@dataclass(frozen=True)
class Preset:
    """A named study. Pairs hold the value of a whole study and that with --quick."""

    title: str
    grids: Callable[[bool, Capacity], Grids]
    repetitions: tuple[int, int] = (3, 3)
    secs: tuple[int, int] = (10, 1)
    warmup_secs: tuple[int, int] = (2, 1)
    server_args: str = ""
    client_args: str = ""  # precede those of the user
    table: tables.Table | None = None  # printed at the end
    report_tables: course.Tables = lambda *_: []  # printed at the end, and shown in the report
    quick_records: int | None = QUICK_RECORDS  # None: those of the standard job
    forbids_losses: bool = False  # whether a failed operation or a lost write fails the study, whatever the verdict is
    has_busy_loops: bool = False
    is_standard_job: bool = False  # instead of the default load
    has_connection_per_task: bool = False  # to a store from a description
    fits_batch_size: bool = False  # whether a slow store gets smaller batches. The user's axis batch-size overrides it


def definition(
    arguments: Arguments,
    capacity: Capacity,
    default_placement: str = Definition.default_placement,
    fitted_batch_size: int | None = None,
    shares_connections: bool = False,
) -> Definition:
    """The study that a command line asks for, without the points that do not fit the nodes; raises UsageError."""
    preset, quick = PRESETS[arguments.command], arguments.quick
    flags: dict[str, Value] = {"records": preset.quick_records} if quick and preset.quick_records else {}
    flags["secs"] = secs = given(arguments.secs, preset.secs[quick])
    warmup_secs_min = WARMUP_SECS_MIN if capacity.testbed_tasks and not quick else 0
    flags["warmup-secs"] = given(arguments.warmup_secs, max(warmup_secs_min, preset.warmup_secs[quick]))
    axes = arguments.axes
    is_placed = default_placement != "load" or PLACING & {*axes, *flag_names(arguments.launcher_args)}
    if arguments.command == "skew" and not is_placed:
        axes = axes | {"placement": ["modulo", "load"]}
    if fitted_batch_size:
        axes = {"batch-size": [fitted_batch_size], **axes}
    found = Definition(
        kind=arguments.command,
        title=arguments.title or preset.title,
        parts=parts(arguments.command, quick, capacity, axes, secs),
        repetitions=given(arguments.repetitions, preset.repetitions[quick]),
        order_seed=arguments.order_seed,
        flags=flags,
        server_args=given(arguments.server_args, preset.server_args),
        client_args=" ".join(filter(None, (preset.client_args, arguments.client_args))),
        launcher_args=launcher_args(arguments, capacity),
        default_placement=default_placement,
        fitted_batch_size=fitted_batch_size,
        shares_connections=shares_connections,
    )
    found.check()
    found = other_stores.fitted(found)
    if preset.is_standard_job or _mixes_loads(found):
        found = replace(found, load_args=" ".join(default_load.STANDARD_BATCHES))
    if preset.has_connection_per_task and not shares_connections:
        found = other_stores.with_connection_per_task(found)
    return fitted(found, capacity.nodes) if capacity.nodes else found


def _mixes_loads(study: Definition) -> bool:
    """Whether some points of a grid would take the default load, and others the rest of the standard job."""
    words = [(part, study.words(Run(0, part, point, 0))) for part, point in study.points]
    with_default = {part for part, flags in words if not default_load.is_named(flags)}
    return any(part in with_default and default_load.is_named_in_part(flags) for part, flags in words)


def fitted(study: Definition, nodes: int) -> Definition:
    """The study without the points that need more nodes; raises a UsageError if none is left."""
    refusals = {key(*at, 0): _refusal(study.words(Run(0, *at, 0)), nodes) for at in study.points}
    if all(refusals.values()):
        raise UsageError(f"no point fits: {next(iter(refusals.values()))}. Use fewer servers or clients, or more nodes")
    return replace(study, left_out=frozenset(point for point, refusal in refusals.items() if refusal))


def _refusal(words: list[str], nodes: int) -> str:
    """The reason that the launcher cannot fit a run onto these nodes; empty if it can."""
    config = parse_launcher_args(words)
    try:
        kinds.choose(config).roles([None] * nodes)
    except UsageError as error:
        return str(error)
    return ""


def launcher_args(arguments: Arguments, capacity: Capacity) -> list[str]:
    """The arguments of run-cluster.sh, with those that the study needs."""
    words = arguments.launcher_args
    if arguments.command == "kubernetes" and KUBERNETES not in words:
        return [*words, KUBERNETES, "kubectl"]
    # Separate machines need no namespaces: their links are cut on the machines themselves.
    isolates = arguments.command == "faults" and capacity.cuts and not capacity.nodes and "--isolate" not in words
    return [*words, "--isolate"] if isolates else words


def given(value: T | None, default: T) -> T:
    return default if value is None else value


def parts(kind: str, quick: bool, capacity: Capacity, given: Axes, secs: int) -> dict[str, Axes]:
    """The grids of a study. An axis in `given` replaces the axis of the same name. If no grid has that axis, it is added to
    every grid.
    """
    times = {"quarter": f"{secs / 4:g}s", "half": f"{secs / 2:g}s"}
    grids = {name: parse_axes(text.format(**times) for text in texts) for name, texts in PRESETS[kind].grids(quick, capacity).items()}
    for axes in grids.values():
        if capacity.testbed_tasks and "tasks" in axes:
            axes["tasks"] = _testbed_tasks(axes, capacity.testbed_tasks)
    for name, values in given.items():
        having = [axes for axes in grids.values() if name in axes]
        if kind == "course" and len(values) > 1:  # its other grids hold this axis still
            having = [axes for axes in having if len(axes[name]) > 1]
        for axes in having or grids.values():
            axes[name] = values
    return grids


def _testbed_tasks(axes: Axes, default: int) -> list[Value]:
    """The grid's tasks, all divided by the factor that makes the largest suit a testbed."""
    batch_size = max(map(int, axes.get("batch-size", [BATCH_SIZE_DEFAULT])))
    tasks_max = TESTBED_LOAD_FACTOR_MAX * default * BATCH_SIZE_DEFAULT // batch_size
    divisor = max(1, max(map(int, axes["tasks"])) // tasks_max)
    return list(dict.fromkeys(max(1, int(tasks) // divisor) for tasks in axes["tasks"]))


def record(_quick: bool, _capacity: Capacity) -> Grids:
    """Each step adds to the one before it. The launcher gives each role half of the nodes, or with --colocate all."""
    return {
        "half servers, p mod N": ("placement=modulo",),
        "half servers, dealt by load": ("placement=load",),
        "colocated": ("colocate=yes",),
        "colocated, repeated values": ("colocate=yes", "dedup-answers=yes"),
    }


def course_report(quick: bool, capacity: Capacity) -> Grids:
    every_node = f",{capacity.nodes}+{capacity.nodes}" if capacity.colocated and capacity.nodes else ""
    splits = f"split=1+1,2+2,2+4,2+6,4+2,4+4{every_node}"
    curves = "split=1+1,2+2,4+4" if quick else splits
    # Both sweeps start at one unbatched task. With more load, a full link would make them flat.
    grids: Grids = {
        course.SPLITS: (splits,),
        course.BATCH_SIZE: (curves, "batch-size=1,64,8192" if quick else "batch-size=1,8,64,512,2048,8192", "tasks=1"),
        course.TASKS: (curves, "tasks=1,8,128" if quick else "tasks=1,4,16,64,128,256", "batch-size=1"),
    }
    return grids if quick else grids | {course.STANDARD_JOB: (splits, "tasks=128", "batch-size=8192")}


def scaling(quick: bool, capacity: Capacity) -> Grids:
    servers, clients = _programs(quick, capacity)
    grids: Grids = {
        "batch size": ("batch-size=64..16384*16" if quick else "batch-size=64..16384*2",),
        "tasks": ("tasks=1..256*16" if quick else "tasks=1..256*2",),
        "servers and clients": (f"servers={servers}", f"clients={clients}"),
    }
    # Nodes are taken to have this machine's cores. On a testbed one thread fills a link.
    if capacity.cores > 1 and not capacity.testbed_tasks:
        grids[other_stores.THREADS_GRID] = (f"server-threads=1..{capacity.cores}*{4 if quick else 2},{capacity.cores}",)
    return grids


def _programs(quick: bool, capacity: Capacity) -> tuple[str, str]:
    """The numbers of servers and clients. On a cluster each gets half of the machines, or all if colocated. On one machine there
    are 1 to 4 server processes, as a course report asks for, and more than two clients only if there are enough cores.
    """
    if capacity.nodes >= 2:
        counts = f"1..{capacity.servers_max}*2"
        return counts, counts
    if quick:
        return "1,2", "1,2"
    return "1..4", "1,2" if capacity.cores < 8 else "1,2,4"


MIXES = "mix=95/5,50/50,5/95"


def load(quick: bool, _capacity: Capacity) -> Grids:
    return {"load": (MIXES, "tasks=1..64*8" if quick else "tasks=1..256*2", f"batch-size={LOAD_BATCH_SIZE}")}


def skew(quick: bool, capacity: Capacity) -> Grids:
    """`definition` adds both placements, unless the placement is decided."""
    if capacity.nodes:
        servers = f"2..{capacity.servers_max}*2" if capacity.servers_max >= 2 else "1"
    else:
        servers = "2" if quick else "2,4"
    thetas = "0,0.4,0.8,0.99,1.2" if quick else "0..0.8+0.2,0.99,1.2"
    return {"skew": (f"servers={servers}", f"theta={thetas}")}


def replication(quick: bool, _capacity: Capacity) -> Grids:
    """The same loads on the same number of servers: with one replica, and with three and each guarantee for puts and gets."""
    tasks = "tasks=1,32" if quick else "tasks=1..256*4"
    few_mixes, few_tasks = ("mix=50/50", "tasks=32") if quick else (MIXES, tasks)
    return {
        "replicas": ("servers=3", MIXES, "batch-size=1024", "replicas=1,3", tasks),
        "acknowledged": ("servers=3", few_mixes, "batch-size=1024", "replicas=3", "ack=all,leader", few_tasks),
        "read anywhere": ("servers=3", few_mixes, "batch-size=1024", "replicas=3", "reads=any", few_tasks),
    }


def faults(quick: bool, capacity: Capacity) -> Grids:
    """Each fault by itself, under a moderate load that leaves the servers time for elections."""
    at, lasts = ("3s", "2s") if quick else ("5s", "3s")
    forms = [f"{at} kill {{}}", f"{at} pause {{}} {lasts}", *([f"{at} cut {{}}|rest {lasts}"] if capacity.cuts else [])]
    events = [form.format(target) for form in forms for target in ("leader", "follower", "directory")]
    levels = ("replicas=3", "ack=quorum") if quick else ("replicas=3,5", "ack=quorum,leader")
    return {"faults": (*levels, f"event={';'.join(events)}", "tasks=8", "batch-size=256")}


def elastic(quick: bool, _capacity: Capacity) -> Grids:
    """A cluster without replicas at each size, and while it grows to that size or shrinks from it."""
    changed, at = ("5,20", "2s") if quick else ("5,10,15,20", "4s")
    return {
        "size": ("servers=1,5,10,15,20", "replicas=1"),
        "growing and shrinking": (f"servers={changed}", "replicas=1", f"event={at} add;{at} drain 1"),
    }


def kubernetes(quick: bool, _capacity: Capacity) -> Grids:
    """Each number of pods, and under a moderate load a deleted pod, a rolling restart, and a pod that leaves."""
    at, moderate = "3s" if quick else "5s", ("tasks=8", "batch-size=256")
    return {
        "size": ("servers=3,4,5", "tasks=32", "batch-size=1024"),
        "deleted and restarted": ("servers=3", f"event={at} stop leader;{at} stop follower;{at} restart", *moderate),
        "drained": ("servers=4", f"event={at} drain 3;", *moderate),
    }


def knobs(_quick: bool, _capacity: Capacity) -> Grids:
    """One setting of the standard job at a time. The table compares each point with the first one of its grid."""
    return {
        "batch size": ("batch-size=8192,64,256,1024",),
        "tasks": ("tasks=128,16..512*2",),
        "server threads": ("server-args=--threads 2;--threads 8", "connections=4,16"),
        "verification": ("client-args=--no-verify;--verify",),
        "repeated answers": ("client-args=--no-dedup-answers;--dedup-answers",),
        "repeated answers, uniform keys": ("client-args=--chooser uniform;--chooser uniform --dedup-answers",),
    }


def data_sizes(quick: bool, _capacity: Capacity) -> Grids:
    records = QUICK_RECORDS if quick else 1_000_000
    return {
        "records": (f"records={records},{10 * records}", "value-bytes=128"),
        "value size": (f"records={records}", "value-bytes=64,1024"),
    }


def honest_runs(_quick: bool, _capacity: Capacity) -> Grids:
    """Correct runs of many kinds, none of which may be INVALID."""
    pacings = (
        "client-args=--batch-size 8192;--batch-size 64;--batch-size 1 --tasks 16;--batch-size 256 --rate 20000;"
        "--batch-size 1024 --rate 200000 --arrivals poisson"
    )
    return {
        "workloads": ("workload=A,B,C,D", pacings),
        # A read-modify-write is two operations of a batch.
        "read-modify-write": ("workload=F", pacings.replace("--batch-size 1 ", "--batch-size 2 ")),
        "deletes": ("workload=B", "mix=read=0.6,update=0.25,delete=0.15;", pacings),
    }


def kills(_quick: bool, _capacity: Capacity) -> Grids:
    return {"kills": ("replicas=3", "workload=A", "records=20000", "event={half} kill leader")}


def large_cluster(quick: bool, capacity: Capacity) -> Grids:
    """20 servers, or as many as fit beside one client. Three replicas need five, because two leave."""
    fitting = capacity.nodes - (not capacity.colocated) if capacity.nodes else 20
    size = (f"servers={5 if quick else max(5, min(20, fitting))}", "partitions=64", "records=100000")
    return {
        "drained": (*size, "replicas=1", "event={half} drain 1"),
        "killed and drained": (*size, "replicas=3", "event={quarter} kill follower and {half} drain 1"),
    }


# Runs of clusters take seconds until their cluster is complete, and time for events and for the recovery from them.
PRESETS = {
    "record": Preset("Steps to the course record", record, (3, 1), (30, 10), (5, 5), report_tables=course.record, quick_records=None),
    "course": Preset(
        "Figures of a course report", course_report, (3, 1), (10, 2), report_tables=course.course,
        has_connection_per_task=True,
    ),
    "scaling": Preset("Scaling over batch size, tasks, servers, clients and server threads", scaling),
    "load": Preset("Latency and failures under rising load", load, has_connection_per_task=True, fits_batch_size=True),
    "skew": Preset("Shares of the servers under skew", skew),
    "replication": Preset("Latency and failures of a cluster with 1 and with 3 replicas", replication, (3, 1)),
    "faults": Preset(
        "Pauses and losses while servers are killed, paused and cut off", faults, (3, 1), (15, 8), (2, 1)
    ),
    # Enough partitions for each of 20 servers to have a share.
    "elastic": Preset(
        "Throughput and success of 1 to 20 servers, which join and leave",
        elastic, (3, 1), (15, 8), (2, 1), "--partitions 64",
    ),
    "kubernetes": Preset(
        "Throughput and availability of pods, which are deleted, restarted and drained", kubernetes, (3, 1), (60, 30), (2, 1)
    ),
    "knobs": Preset("One setting of the standard job at a time", knobs, (5, 1), (5, 1), is_standard_job=True, table=tables.knobs),
    "data-sizes": Preset(
        "Throughput and memory by record count and value size", data_sizes, (5, 1), is_standard_job=True, table=tables.data_sizes
    ),
    "honest-runs": Preset(
        "Findings of correct runs", honest_runs, (1, 1), warmup_secs=(1, 1), table=tables.findings, has_busy_loops=True
    ),
    "kills": Preset(
        "Pauses and losses when a leader is killed",
        kills, (20, 3), (8, 4), (1, 1), client_args="--threads 1", table=tables.kills, forbids_losses=True,
    ),
    "large-cluster": Preset(
        "Pauses and losses of a large cluster that loses servers",
        large_cluster, (1, 1), (20, 8), (1, 1), client_args="--threads 1", table=tables.losses, forbids_losses=True,
    ),
    "sweep": Preset("Sweep", lambda *_: {"grid": ()}),
}  # fmt: skip
