"""A run's page: its figures, texts and tables."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

from plots import deployment, events, findings, page, plot, study_figures
from plots.page import Cell, Column, Figure, Page, Table
from plots.style import ms_text, ops_text, percent

# Title and caption of a run's figures, in the order of the page; other figures follow under their names.
PICTURES = {
    "throughput": ("Throughput", "Operations answered in each second of the measured window."),
    "latency": (
        "Response time by percentile",
        "From an operation's generation, or in an open loop its intended start, to its answer's "
        "decoding.",
    ),
    "latency-parts": (
        "Response time in parts",
        "Fill: until the operation's batch was closed. Queue: until its frame was written. "
        "Service: network and server, until its answer was decoded. Total: all of it.",
    ),
    "latency-over-time": ("Response time over time", "Each second's own percentiles."),
    "nodes": ("Resource usage of the nodes", "CPU, memory and network of each node in each second."),
    "shares": (
        "Share of the servers",
        "Measured shares, and those expected from the key distribution and placement.",
    ),
}


# Statistics of the latencies in summary.json, and their labels.
LATENCIES = {name: name for name in ("mean", "p50", "p95", "p99")} | {"p999": "p99.9", "max": "max"}


class RunError(Exception):
    """The reason that a directory gives no page; the text names the file."""


def make(directory: Path, ceilings: Path | None) -> tuple[Page, int]:
    """Draws a run's figures and writes its page. Returns the number of figures that could not be drawn."""
    summary = plot.read_summary(directory)
    if not summary:
        raise RunError(f"{directory / 'summary.json'} holds no summary of a run")
    problems = plot.draw_run(directory)
    layers = [study_figures.draw_layers(ceilings, directory)] if ceilings else []
    verdict = summary["verdict"]
    return (
        Page(
            kind="run",
            title=f"{ops_text(summary['ops_per_sec'])} operations a second on average",
            byline=_byline(directory, summary),
            badges=[(verdict, 1)],
            notices=list(filter(None, [deployment.testbed_notice(summary)])),
            sentences=[
                *_sentences(summary),
                *map(events.sentence, events.read(directory)),
                *retries(summary),
            ],
            reasons=[(verdict, reason) for reason in summary["reasons"]],
            figures=_figures(summary),
            images=images(directory, last=layers),
            tables=_tables(summary),
            facts=_facts(directory, summary),
            command=_command(directory),
        ),
        problems,
    )


def _byline(directory: Path, summary: dict) -> str:
    counts = f"{_many(len(summary['per_server']), 'server')}, {_many(summary['clients'], 'client')}"
    if deployment.of(summary).get("colocated"):
        counts += ", colocated"
    if replicas := _replicas(directory, summary):
        counts += f", {_many(replicas, 'replica')}"
    return f"{directory.resolve().name} · {counts} · commit {summary['commit']}"


def _replicas(directory: Path, summary: dict) -> int:
    """The replicas of each partition: as the cluster reported them at the start of the window, else as requested. 0: no cluster."""
    status = (summary.get("cluster") or {}).get("at_begin")
    if status:
        return min(status["replicas"], status["members"])
    return (plot.read_record(directory).get("cluster") or {}).get("replicas", 0)


def _many(count: int, what: str) -> str:
    return f"{count} {what}{'s' * (count != 1)}"


def _sentences(summary: dict) -> list[str]:
    ops, secs = summary["ops_per_sec"], summary["measured_secs"]
    good = {
        "VALID": "the checks that ran found no fault in the figures",
        "QUALIFIED": "correct, with the caveats listed",
        "INVALID": "the figures are wrong or not provably right",
    }[summary["verdict"]]
    said = [
        f"{ops_text(ops)} operations were answered per second, on average over {secs:g} s. The run is "
        f"{summary['verdict']}: {good}.",
        *_deployment(summary),
    ]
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
    said.append(_checks(summary))
    return said + findings.limits(summary)


def _deployment(summary: dict) -> list[str]:
    """The placement with the servers' shares, and colocation; nothing for a single server on a node of its own."""
    said = []
    shares = ", ".join(percent(server["share"], 1) for server in summary["per_server"])
    if len(summary["per_server"]) > 1 and (placement := deployment.placement(summary)):
        said.append(f"With {placement}, the servers answered {shares} of the operations.")
    if deployment.of(summary).get("colocated"):
        said.append(f"Servers and clients were colocated on {_many(deployment.node_count(summary), 'node')}.")
    return [" ".join(said)] if said else []


def _loop(summary: dict) -> str:
    flags = summary["flags"]
    if flags.get("rate"):
        return f"The offered rate was {flags['rate']}."
    return (
        f"The loop is closed: {flags.get('tasks', '?')} tasks with {flags.get('batch-size', '?')} "
        "operations per request wait for their answers, so more load means higher latency."
    )


def _checks(summary: dict) -> str:
    hits = summary.get("hit_rate")
    found = f", {percent(hits, 4)} of the gets found a value" if hits is not None else ""
    return (
        f"{summary['verified']:,} values were checked, {summary['verify_failures']:,} were wrong; "
        f"{summary['errors']:,} operations failed{found}."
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
        return f"{(self.sent + self.received) * 8 / 1e9:.3g} Gbit/s"

    @property
    def detail(self) -> str:
        sent, received = self.sent / self.ops_per_sec, self.received / self.ops_per_sec
        return f"{sent:.1f} bytes sent and {received:.1f} received per operation"


def network(summary: dict) -> Network | None:
    """The traffic on the clients' connections; None if nothing was measured."""
    secs, ops = summary.get("measured_secs"), summary.get("ops_per_sec")
    if not secs or not ops or "bytes_sent" not in summary:
        return None
    return Network(summary["bytes_sent"] / secs, summary["bytes_received"] / secs, ops)


def _figures(summary: dict) -> list[Figure]:
    made = [
        Figure(
            "Final throughput",
            f"{ops_text(summary['ops_per_sec'])} ops/s",
            f"mean: {ops_text(summary['reads_per_sec'])} reads, "
            f"{ops_text(summary['writes_per_sec'])} writes",
        ),
        Figure(
            "Sum of medians",
            f"{ops_text(sum(server['median_ops_per_sec'] for server in summary['per_server']))} ops/s",
            "each server's median second; the terminal's total",
        ),
    ]
    if scale := deployment.scale(summary):
        made.append(Figure("Scaled", f"{ops_text(summary['ops_per_sec'] * scale)} ops/s", f"mean x {scale:g}; only the links are emulated"))
    if latency := summary.get("latency_us"):
        names = {"p50": "p50", "p95": "p95", "p999": "p99.9"}
        rest = ", ".join(f"{name} {ms_text(latency[key] / 1e3)}" for key, name in names.items())
        made.append(Figure("p99", f"{ms_text(latency['p99'] / 1e3)} ms", rest))
    if in_flight := summary.get("in_progress_mean"):
        digits = 2 if in_flight < 10 else 0
        made.append(Figure("In flight", f"{in_flight:,.{digits}f}", "operations generated and not yet answered, on average"))
    shares = [server["share"] for server in summary["per_server"]]
    if len(shares) > 1:
        detail = f"even would be {percent(1 / len(shares), 1)}"
        if expected := max(server.get("expected_share") or 0 for server in summary["per_server"]):
            detail += f", in theory {percent(expected, 1)}"
        made.append(Figure("Hottest server", percent(max(shares), 1), detail))
    if moved := network(summary):
        made.append(Figure("Network", moved.rate, moved.detail))
    return made


def images(
    base: Path, folder: str = "", last: Iterable[study_figures.Picture] = ()
) -> list[page.Image]:
    """All figures in a subdirectory of the page's directory, the known ones first."""
    directory = base / folder
    words = PICTURES | {picture.name: (picture.title, picture.caption) for picture in last}
    found = sorted({path.stem for kind in ("svg", "png") for path in directory.glob(f"*.{kind}")})
    known = [name for name in words if name in found]
    rest = [name for name in found if name not in words]
    return [
        page.image(base, str(PurePosixPath(folder, name)), *words.get(name, (_title(name), "")))
        for name in [*known, *rest]
    ]


def _title(name: str) -> str:
    return name.replace("-", " ").replace("_", " ").capitalize()


def _tables(summary: dict) -> list[Table]:
    makers = (_latency_table, _servers_table, _nodes_table, _checks_table, _flags_table)
    tables = [make_table(summary) for make_table in makers]
    return [page.dense(table) for table in tables if table.rows]


def _latency_table(summary: dict) -> Table:
    """The latency of operations and its parts; without rows if nothing was measured."""
    meanings = {
        "fill": "until its batch was closed",
        "queue": "until its frame was written",
        "service": "network and server, until its answer was decoded",
        "server": "of the service: from reading a frame to finishing its answers",
        "network": "of the service: the rest, waiting in sockets included",
        "total": "from its generation to its answer",
    }
    total = summary.get("latency_us")
    parts = {**(summary.get("latency_parts_us") or {}), "total": total} if total else {}

    def row(name: str, micros: dict) -> list[Cell]:
        figures = [page.number(ms_text(micros[key] / 1e3), micros[key]) for key in LATENCIES]
        return [Cell(name, name, "word"), Cell(meanings[name], meanings[name]), *figures]

    return Table(
        key="latency",
        title="Response time",
        note=f"{summary.get('pacing', '')}. The means of fill, queue and service add up to the "
        "total's; percentiles do not.",
        columns=[
            Column("part"),
            Column("meaning"),
            *(Column(name, "ms", "number") for name in LATENCIES.values()),
        ],
        rows=[row(name, parts[name]) for name in meanings if name in parts],
    )


def _nodes_table(summary: dict) -> Table:
    """Utilization; without rows if the run did not observe its nodes."""

    scale = deployment.scale(summary)

    def cell(value: float | None, form: str, unit: float = 1, detail: str = "") -> Cell:
        return page.number(format((value or 0) / unit, form), value, detail)

    def rate(bits_per_sec: float) -> Cell:
        return cell(bits_per_sec, ".3g", 1e9, f"scaled {bits_per_sec * scale / 1e9:.3g}" if scale else "")

    def row(node: deployment.NodeUse) -> list[Cell]:
        return [
            Cell(node.name, node.name, "word"),
            Cell(node.roles, node.roles, "word"),
            cell(node.busy_cores, ".2f", detail=f"of {node.cores}"),
            cell(node.busiest_core, ".0f", 0.01),
            cell(node.process_cores, ".1f", 0.01),
            cell(node.cpu_ns_per_op, ",.0f"),
            cell(node.process_memory_bytes, ",.0f", 2**20),
            rate(node.received_bits_per_sec),
            rate(node.sent_bits_per_sec),
            cell(node.link_use, ".0f", 0.01),
        ]

    return Table(
        key="utilisation",
        title="Utilisation",
        note="Averages over the measured window. CPU and memory are the sums of a node's programs; the other figures are its "
        f"machine's. {deployment.nodes_note(summary)}",
        columns=[
            Column("node"),
            Column("role"),
            Column("busy cores", "", "number"),
            Column("busiest core", "%", "number"),
            Column("CPU", "% of a core", "number"),
            Column("CPU", "ns/op", "number"),
            Column("memory", "MiB", "number"),
            Column("received", "Gbit/s", "number"),
            Column("sent", "Gbit/s", "number"),
            Column("link", "%", "number"),
        ],
        rows=[row(node) for node in deployment.nodes(summary)],
    )


def _servers_table(summary: dict) -> Table:
    def row(index: int, server: dict) -> list[Cell]:
        answered, unknown = server["answered"], server["unknown"]
        expected = server.get("expected_share")
        return [
            page.number(str(index), index),
            Cell(server["address"], server["address"]),
            page.number(ops_text(server["ops_per_sec"]), server["ops_per_sec"]),
            page.number(ops_text(server["median_ops_per_sec"]), server["median_ops_per_sec"]),
            page.number(f"{server['share'] * 100:.1f}", server["share"]),
            page.number(f"{(expected or 0) * 100:.1f}", expected),
            page.number(f"{answered['gets']:,}", answered["gets"]),
            page.number(f"{answered['puts']:,}", answered["puts"]),
            page.number(f"{sum(unknown.values()):,}", sum(unknown.values())),
        ]

    return Table(
        key="servers",
        title="Servers",
        note="Rates and shares are of the measured window, counts of the whole run.",
        columns=[
            Column("server", "", "number"),
            Column("address"),
            Column("throughput", "ops/s", "number"),
            Column("median second", "ops/s", "number"),
            Column("share", "%", "number"),
            Column("in theory", "%", "number"),
            Column("gets", "answered", "number"),
            Column("puts", "answered", "number"),
            Column("unknown", "", "number"),
        ],
        rows=[row(index, server) for index, server in enumerate(summary["per_server"])],
    )


# The outcomes of a check in summary.json, and the words for readers.
OUTCOMES = {
    "spoke": "failed",
    "not-made": "not run",
    "fine": "passed",
    "not-asked": "not run",
}


def _checks_table(summary: dict) -> Table:
    """The checks of the run, failed ones first; without rows in results of older programs."""
    checked = sorted(summary.get("checked", ()), key=lambda check: list(OUTCOMES).index(check["outcome"]))
    return Table(
        key="checks",
        title="Checks",
        note="`batchkv-client rules` explains each.",
        columns=[Column("check"), Column("outcome"), Column("looked at")],
        rows=[
            [
                Cell(check["rule"], check["rule"], "word"),
                Cell(OUTCOMES[check["outcome"]], list(OUTCOMES).index(check["outcome"]), "word"),
                Cell(check["on"], check["on"]),
            ]
            for check in checked
        ],
    )


def _flags_table(summary: dict) -> Table:
    return Table(
        key="flags",
        title="Flags",
        note="The flags of one client of the run, with defaults.",
        columns=[Column("flag"), Column("value")],
        rows=[
            [Cell(f"--{name}", name), Cell(value, value)]
            for name, value in sorted(summary["flags"].items())
        ],
    )


def host_text(summary: dict) -> str:
    host = summary.get("host", {})
    if not host:
        return ""
    return f"{host.get('cpu_model')}, {host.get('cores')} cores, Linux {host.get('kernel')}"


def _facts(directory: Path, summary: dict) -> list[tuple[str, str]]:
    workload = summary.get("workload", {})
    facts = [
        ("machine", host_text(summary)),
        ("commit", summary["commit"]),
        ("workload", workload.get("line")),
        ("fingerprint", workload.get("fingerprint")),
        ("placement", deployment.placement(summary)),
        ("cluster", _cluster(directory, summary)),
        ("files", str(directory.resolve())),
    ]
    return [(name, value) for name, value in facts if value]


def _cluster(directory: Path, summary: dict) -> str:
    """The replication settings; empty for an unreplicated run."""
    replicas = _replicas(directory, summary)
    if not replicas:
        return ""
    args = (plot.read_record(directory).get("cluster") or {}).get("server_args")
    return f"{_many(replicas, 'replica')} of each partition" + (f", servers with {args}" if args else "")


def retries(summary: dict) -> list[str]:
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
