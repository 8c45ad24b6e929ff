"""A run's page: its charts and texts."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

from plots import caveats, deployment, events, findings, page, plot, run_tables, study_figures, violation_text, workload
from plots.page import Figure, Page
from plots.summary import MEMBERS, Summary
from plots.units import hit_rate_text, many, ms_text, ops_text, percent

# Title and caption of a run's figures, in the order of the page; other figures follow under their names.
PICTURES = {
    "violation": (
        "The violation",
        "No correct store allows these operations together. A bar lasts from an operation's sending to its answer.",
    ),
    "throughput": ("Throughput", "Operations answered in each second of the measured window."),
    "latency": (
        "Latency by percentile",
        "From an operation's start, or in an open loop its intended start, to its answer's "
        "decoding.",
    ),
    "latency-by-kind": ("Latency by kind of operation", "Operations that share a frame are answered together."),
    "latency-parts": (
        "Latency in parts",
        "Fill: until the operation's batch was closed. Queue: until its frame was written. "
        "Service: until its answer was decoded. Total: all of it.",
    ),
    "latency-over-time": ("Latency over time", "Each second's own percentiles."),
    "nodes": ("Resource usage of the nodes", "Each machine's CPU and its network in the busier direction, and the resident memory of its programs."),
    "shares": (
        "Share of the servers",
        "Measured shares, and those expected from the key distribution and placement.",
    ),
}


class RunError(Exception):
    """The reason that a directory gives no page; the text names the file."""


def make(directory: Path, ceilings: Path | None) -> tuple[Page, int]:
    """Draws a run's figures and writes its page. Returns the number of figures that could not be drawn."""
    summary = plot.read_summary(directory)
    if not summary:
        raise RunError(f"{directory / 'summary.json'} holds no summary of a run: give a directory like logs/latest")
    problems = plot.draw_run(directory)
    layers = [study_figures.draw_layers(ceilings, directory)] if ceilings else []
    verdict = summary["verdict"]
    return (
        Page(
            kind="run",
            store=workload.common_store([summary]),
            title=_headline(summary),
            workload=workload.line([summary]),
            byline=_byline(directory, summary),
            badges=[(verdict, 1)],
            notices=list(filter(None, [deployment.testbed_notice(summary)])),
            sentences=[
                " ".join(filter(None, [_result(summary), violation_text.audit_sentence(summary)])),
                *store_sentences(summary),
                *map(events.sentence, events.read(directory)),
                *_sentences(summary),
                *retries(summary),
            ],
            reasons=caveats.reasons(summary),
            figures=_figures(summary),
            images=images(directory, last=layers),
            tables=run_tables.results(summary),
            folded_tables=run_tables.details(summary),
            facts=_facts(directory, summary),
            command=_command(directory),
            caveats=caveats.caption([summary]),
        ),
        problems,
    )


def _headline(summary: Summary) -> str:
    rate = f"{ops_text(summary['ops_per_sec'])} operations per second" + (" on emulated links" if deployment.scale(summary) else "")
    if store := workload.store(summary):
        rate = f"{summary['flags'].get('store', store)}: {rate}"
    return f"INVALID run: {rate}" if summary["verdict"] == "INVALID" else rate


def _byline(directory: Path, summary: Summary) -> str:
    members = summary.get("store", {}).get(MEMBERS)
    servers = many(int(members), "member") if members else many(deployment.counts(summary)["servers"], "server")
    counts = f"{servers}, {many(summary['clients'], 'client')}"
    if deployment.of(summary).get("colocated"):
        counts += ", colocated"
    if replicas := _replicas(directory, summary):
        counts += f", {many(replicas, 'replica')}"
    measured_by = "measured by batchkv, " if workload.store(summary) else ""
    return f"{directory.resolve().name} · {counts} · {measured_by}commit {summary['commit']}"


def _replicas(directory: Path, summary: Summary) -> int:
    """The replicas of each partition: as the cluster reported them at the start of the window, else as requested. 0: no cluster."""
    status = (summary.get("cluster") or {}).get("at_begin")
    if status:
        return min(status["replicas"], status["members"])
    return (plot.read_record(directory).get("cluster") or {}).get("replicas", 0)


def _result(summary: Summary) -> str:
    if summary["verdict"] == "INVALID":
        bridge = " A finding about the store may also come from the bridge or its client library."
        return "The figures below are wrong, or not proven. Do not quote them." + (bridge if deployment.bridged_servers(summary) else "")
    doubted = caveats.doubted([summary])
    sound = f"The figures are sound: the checks found no fault in {summary['measured_secs']:g} measured seconds."
    return " ".join([*findings.limits(summary), f"In doubt: {doubted}." if doubted else sound])


def store_sentences(summary: Summary) -> list[str]:
    """The CPU time of the busiest server and of the bridges, and whether more connections would help. An INVALID run has none."""
    if summary["verdict"] == "INVALID":
        return []
    said = []
    if servers := deployment.server_cpu(summary):
        server = max(servers, key=lambda each: each.user_cores + each.system_cores)
        text = f"Server {server.number} used {server.user_cores:.2f} cores in user mode"
        text += f" and {server.system_cores:.2f} in the kernel."
        if server.busiest_thread_share is not None:
            text += f" Its busiest thread, {server.busiest_thread}, was {percent(server.busiest_thread_share, 0)} busy."
        said.append(text)
    if summary.get("bridge_cpu"):
        said.append(
            f"The clients reached the store through bridges, which used {deployment.bridge_cores(summary):.2f} cores. "
            "All latencies include the bridge."
        )
    if len(deployment.bridged_servers(summary)) > 1:
        said.append("The bridges chose the servers, so each server's rate is not known.")
    if advice := summary.get("connection_advice"):
        said.append(f"Connections: {advice['text']}.")
    return said


def _sentences(summary: Summary) -> list[str]:
    said = _deployment(summary)
    if latency := summary.get("latency_us"):
        said.append(
            f"Half of the operations were answered within {ms_text(latency['p50'] / 1e3)} ms, 99 % "
            f"within {ms_text(latency['p99'] / 1e3)} ms. {_loop(summary)}"
        )
    if parts := summary.get("latency_parts_us"):
        fill, queue, service = (
            ms_text(parts[part]["mean"] / 1e3) for part in ("fill", "queue", "service")
        )
        said.append(
            f"On average an operation waited {fill} ms until its batch was closed, {queue} ms more "
            f"until it was sent, and {service} ms for its answer."
        )
    return [*said, _checks(summary)]


def _deployment(summary: Summary) -> list[str]:
    """The placement with the servers' shares, and colocation; nothing for a single server on a node of its own."""
    said = []
    shares = ", ".join(percent(server["share"], 1) for server in summary["per_server"])
    if len(summary["per_server"]) > 1 and (placement := deployment.placement(summary)):
        said.append(f"With {placement}, the servers answered {shares} of the operations.")
    if deployment.of(summary).get("colocated"):
        said.append(f"Servers and clients were colocated on {many(deployment.node_count(summary), 'node')}.")
    return [" ".join(said)] if said else []


def _loop(summary: Summary) -> str:
    flags = summary["flags"]
    if flags.get("rate"):
        return f"The offered rate was {ops_text(float(flags['rate']) * summary['clients'])} ops/s."
    tasks = flags.get("tasks", "?")
    whose = " of each client" if summary["clients"] > 1 else ""
    waiting = f"1 task{whose} waits" if str(tasks) == "1" else f"{tasks} tasks{whose} wait"
    return (
        f"The loop is closed: {waiting} for the answers to requests of up to {flags.get('batch-size', '?')} "
        "operations, so more load means higher latency."
    )


def _checks(summary: Summary) -> str:
    hits = summary.get("hit_rate")
    found = f", {hit_rate_text(hits)} of the gets found a value" if hits is not None else ""
    unknown = f", {summary['unknown_ops']:,} have an unknown outcome" if summary.get("unknown_ops") else ""
    return (
        f"{summary['verified']:,} values were checked, {summary['verify_failures']:,} were wrong; "
        f"{summary['errors']:,} operations failed{unknown}{found}."
    )


@dataclass(frozen=True)
class Network:
    """The bytes a second on the clients' connections in the measured window."""

    sent: float
    received: float
    ops_per_sec: float

    @property
    def bytes_per_op(self) -> float:
        return (self.sent + self.received) / self.ops_per_sec

    @property
    def rate(self) -> str:
        amount, _, prefix = ops_text(8 * (self.sent + self.received)).partition(" ")
        return f"{amount} {prefix}bit/s"

    @property
    def detail(self) -> str:
        sent, received = self.sent / self.ops_per_sec, self.received / self.ops_per_sec
        return f"{sent:.1f} bytes sent and {received:.1f} received per operation"


def network(summary: Summary) -> Network | None:
    """The traffic on the clients' connections; None if nothing was measured."""
    secs, ops = summary.get("measured_secs"), summary.get("ops_per_sec")
    if not secs or not ops or "bytes_sent" not in summary:
        return None
    return Network(summary["bytes_sent"] / secs, summary["bytes_received"] / secs, ops)


def _figures(summary: Summary) -> list[Figure]:
    made = [
        Figure(
            "Throughput",
            f"{ops_text(summary['ops_per_sec'])} ops/s",
            f"{ops_text(summary['reads_per_sec'])} reads, "
            f"{ops_text(summary['writes_per_sec'])} writes",
        ),
    ]
    if projected := deployment.projected_rate(summary):
        made.append(projection_figure(projected, summary))
    if latency := summary.get("latency_us"):
        names = {"p50": "p50", "p95": "p95", "p999": "p99.9"}
        rest = ", ".join(f"{name} {ms_text(latency[key] / 1e3)}" for key, name in names.items())
        made.append(Figure("p99 latency", f"{ms_text(latency['p99'] / 1e3)} ms", rest))
    made += hit_rate_figures(summary.get("hit_rate")) + usage_figures(summary)
    if in_flight := summary.get("in_progress_mean"):
        digits = 2 if in_flight < 10 else 0
        made.append(Figure("In flight", f"{in_flight:,.{digits}f}", "unanswered operations, mean"))
    shares = [server["share"] for server in summary["per_server"]]
    if len(shares) > 1:
        detail = f"even would be {percent(1 / len(shares), 1)}"
        if expected := max(server.get("expected_share") or 0 for server in summary["per_server"]):
            detail += f", in theory {percent(expected, 1)}"
        made.append(Figure("Hottest server", percent(max(shares), 1), detail))
    medians = sum(server["median_ops_per_sec"] for server in summary["per_server"])
    return [*made, Figure("Sum of medians", f"{ops_text(medians)} ops/s", "of the servers; the terminal's total")]


def projection_figure(ops_per_sec: float, summary: Summary) -> Figure:
    return Figure("Projected", f"{ops_text(ops_per_sec)} ops/s", f"measured x {deployment.scale(summary):g}, if real CPUs keep up")


def hit_rate_figures(share: float | None) -> list[Figure]:
    """The hit rate if gets have missed: a miss costs less than a hit, so it raises the throughput."""
    return [Figure("Hit rate", hit_rate_text(share), "of the gets found a value")] if share is not None and share < 1 else []


def usage_figures(summary: Summary) -> list[Figure]:
    """CPU and memory of the store, and the network of the clients, as far as the run observed them."""
    cores: dict[str, float] = defaultdict(float)
    mebibytes: dict[str, float] = defaultdict(float)
    for program in summary.get("nodes", ()):
        usage = program["usage"]
        cores[program["role"]] += deployment.process_cores(usage, summary)
        mebibytes[program["role"]] += usage["process_memory_bytes"] / 2**20
    if summary.get("bridge_cpu"):
        cores["bridge"] = deployment.bridge_cores(summary)
    made = [_role_figure("CPU", cores, 2, "cores"), _role_figure("Memory", mebibytes, 0, "MiB")] if cores else []
    if moved := network(summary):
        peers = " to their bridges" if deployment.bridged_servers(summary) else ""
        made.append(Figure("Network", moved.rate, f"all clients{peers}, both directions; {moved.detail}"))
    return made


def _role_figure(name: str, by_role: dict[str, float], decimals: int, unit: str) -> Figure:
    """The servers' amount in large type. The clients' amount says nothing about the store."""
    texts = {role: f"{amount:,.{decimals}f} {unit}" for role, amount in by_role.items()}
    if "server" not in texts:
        return Figure(f"Clients' {name.replace('Memory', 'memory')}", texts["client"], "the store was not observed")
    others = [f"{role}s {texts[role]}" for role in ("client", "bridge") if role in texts]
    return Figure(name, texts["server"], "; ".join(["of the servers", *others]))


def images(
    base: Path, folder: str = "", last: Iterable[study_figures.Picture] = (), summary: Summary | None = None
) -> list[page.Image]:
    """All charts of a run in a subdirectory of the page's directory, the known ones first."""
    directory = base / folder
    summary = summary or plot.read_summary(directory)
    remarks = "The run is INVALID." if summary.get("verdict") == "INVALID" else ""
    words = {name: (title, f"{caption} {remarks}") for name, (title, caption) in PICTURES.items()}
    title, caption = words["nodes"]
    words["nodes"] = (title, f"{caption} {deployment.nodes_note(summary)}")
    words |= {picture.name: (picture.title, picture.caption) for picture in last}
    found = sorted({path.stem for kind in ("svg", "png") for path in directory.glob(f"*.{kind}")})
    known = [name for name in words if name in found]
    rest = [name for name in found if name not in words]
    return [
        page.image(base, str(PurePosixPath(folder, name)), *words.get(name, (_title(name), "")))
        for name in [*known, *rest]
    ]


def _title(name: str) -> str:
    return name.replace("-", " ").replace("_", " ").capitalize()


def host_text(summary: Summary) -> str:
    host = summary.get("host", {})
    if not host:
        return ""
    return f"{host.get('cpu_model')}, {host.get('cores')} cores, Linux {host.get('kernel')}"


def _facts(directory: Path, summary: Summary) -> list[tuple[str, str]]:
    workload = summary.get("workload", {})
    facts = [
        ("machine", host_text(summary)),
        ("nodes", deployment.hardware(summary)),
        ("commit", summary["commit"]),
        ("workload", workload.get("line")),
        ("fingerprint", workload.get("fingerprint")),
        ("placement", deployment.placement(summary)),
        ("cluster", _cluster(directory, summary)),
        ("files", str(directory.resolve())),
    ]
    return [(name, value) for name, value in facts if value]


def _cluster(directory: Path, summary: Summary) -> str:
    """The replication settings; empty for an unreplicated run."""
    replicas = _replicas(directory, summary)
    if not replicas:
        return ""
    args = (plot.read_record(directory).get("cluster") or {}).get("server_args")
    return f"{many(replicas, 'replica')} of each partition" + (f", servers with {args}" if args else "")


def retries(summary: Summary) -> list[str]:
    """The clients' retries and redirects; empty if the client does not report them."""
    retries = (summary.get("cluster") or {}).get("retries")
    if not retries:
        return []
    return [
        f"Of {retries['groups']:,} groups {retries['resent']:,} were resent and "
        f"{retries['redirected']:,} redirected; the longest pause was "
        f"{retries['longest_pause_secs']:.3g} s. {summary['errors']:,} operations failed, and "
        f"{summary['unknown_ops']:,} have an unknown outcome."
    ]


def _command(directory: Path) -> str:
    """The run's command line; empty if it was not kept."""
    path = directory / "command.txt"
    return path.read_text(encoding="utf-8").strip() if path.is_file() else ""
