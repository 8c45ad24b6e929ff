"""The tables of a run's page."""

from __future__ import annotations

from plots import caveats, deployment, page, workload
from plots.page import Cell, Column, Table
from plots.summary import Summary
from plots.units import ms_text, ops_text

# Statistics of the latencies in summary.json, and their labels.
LATENCIES = {name: name for name in ("mean", "p50", "p95", "p99")} | {"p999": "p99.9", "max": "max"}


def results(summary: Summary) -> list[Table]:
    tables = [_latency_table(summary), _nodes_table(summary), _servers_table(summary), _server_cpu_table(summary)]
    return page.filled([*tables, _bridge_cpu_table(summary)])


def details(summary: Summary) -> list[Table]:
    """The tables that the page folds away."""
    return page.filled([_checks_table(summary), _flags_table(summary)])


def _latency_table(summary: Summary) -> Table:
    """The latency of operations, its parts, and that of each kind; without rows if nothing was measured."""
    bridge = "bridge, " if deployment.bridged_servers(summary) else ""
    meanings = {
        "fill": "until its batch was closed",
        "queue": "until its frame was written",
        "service": f"{bridge}network and server, until its answer was decoded",
        "server": "of the service: from reading a frame to finishing its answers",
        "network": "of the service: the rest, waiting in sockets included",
        "total": "from its start to its answer",
    }
    total = summary.get("latency_us")
    parts = {**(summary.get("latency_parts_us") or {}), "total": total} if total else {}
    kinds = summary.get("latency_by_kind_us", {})
    meanings |= {kind: f"the total of these {kinds[kind]['ops']:,} operations" for kind in workload.KINDS if kind in kinds}
    parts |= kinds

    def row(name: str, micros: dict) -> list[Cell]:
        figures = [page.number(ms_text(micros[key] / 1e3), micros[key]) for key in LATENCIES]
        return [Cell(name, name, "word"), Cell(meanings[name], meanings[name]), *figures]

    return Table(
        key="latency",
        title="Latency",
        note=f"{summary.get('pacing', '')}. The means of fill, queue and service add up to the "
        "total's; percentiles do not.",
        columns=[
            Column("part"),
            Column("meaning"),
            *(Column(name, "ms", "number") for name in LATENCIES.values()),
        ],
        rows=[row(name, parts[name]) for name in meanings if name in parts],
    )


def _nodes_table(summary: Summary) -> Table:
    """Utilization; without rows if the run did not observe its nodes."""

    def cell(value: float | None, form: str, unit: float = 1, detail: str = "") -> Cell:
        return page.number(format((value or 0) / unit, form), value, detail)

    def row(node: deployment.NodeUse) -> list[Cell]:
        return [
            Cell(node.name, node.name, "word"),
            Cell(node.roles, node.roles, "word"),
            cell(node.busy_cores, ".2f", detail=f"of {node.cores}"),
            cell(node.busiest_core, ".0f", 0.01),
            cell(node.process_cores, ".1f", 0.01),
            cell(node.cpu_ns_per_op, ",.0f"),
            cell(node.process_memory_bytes, ",.0f", 2**20),
            cell(node.received_bits_per_sec, ".3g", 1e9),
            cell(node.sent_bits_per_sec, ".3g", 1e9),
            cell(node.link_use, ".0f", 0.01),
        ]

    return Table(
        key="utilisation",
        title="Utilisation",
        note="Averages over the measured window, and memory at its end. CPU and memory are the sums of a node's programs; the other figures are its "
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


def _servers_table(summary: Summary) -> Table:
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

    behind_bridges = " All servers behind the bridges count as one." if deployment.bridged_servers(summary) else ""
    return Table(
        key="servers",
        title="Servers",
        note="Rates and shares are of the measured window, counts of the whole run." + behind_bridges,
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


def _server_cpu_table(summary: Summary) -> Table:
    def row(server: deployment.ServerCpu) -> list[Cell]:
        return [
            page.number(str(server.number), server.number),
            Cell(server.node, server.node, "word"),
            page.number(f"{server.user_cores:.2f}", server.user_cores),
            page.number(f"{server.system_cores:.2f}", server.system_cores),
            page.number(str(server.active_threads), server.active_threads),
            Cell(server.busiest_thread, server.busiest_thread),
            page.number(f"{(server.busiest_thread_share or 0) * 100:.0f}", server.busiest_thread_share),
        ]

    return Table(
        key="server-cpu",
        title="CPU time of the servers",
        note="Averages over the measured window, with all processes of a server. System time is spent in the kernel, "
        "for example on sockets and files.",
        columns=[
            Column("server", "", "number"),
            Column("node"),
            Column("user", "cores", "number"),
            Column("system", "cores", "number"),
            Column("active threads", "", "number"),
            Column("busiest thread"),
            Column("busy", "%", "number"),
        ],
        rows=[row(server) for server in deployment.server_cpu(summary)],
    )


def _bridge_cpu_table(summary: Summary) -> Table:
    def row(bridge: dict) -> list[Cell]:
        busiest = min(1, bridge["busiest_thread_cores"])
        return [
            Cell(bridge["node"], bridge["node"], "word"),
            page.number(f"{bridge['user_cores']:.2f}", bridge["user_cores"]),
            page.number(f"{bridge['system_cores']:.2f}", bridge["system_cores"]),
            page.number(f"{bridge['cpu_ns_per_op']:,.0f}", bridge["cpu_ns_per_op"]),
            page.number(f"{busiest * 100:.0f}", busiest),
        ]

    return Table(
        key="bridge-cpu",
        title="CPU time of the bridges",
        note="Averages over the measured window. The figures of clients and servers leave this time out. "
        "A server's CPU time per operation is divided by the operations of all servers.",
        columns=[
            Column("node"),
            Column("user", "cores", "number"),
            Column("system", "cores", "number"),
            Column("CPU", "ns/op", "number"),
            Column("busiest thread", "%", "number"),
        ],
        rows=[row(bridge) for bridge in summary.get("bridge_cpu", ())],
    )


# The words for a check: by the level of its finding, or else by its outcome in summary.json. The most serious come first.
OUTCOMES = {
    caveats.INVALID: "failed", caveats.DOUBT: "doubt", caveats.SETTING: "setting", caveats.CAVEAT: "caveat",
    caveats.NOTE: "note", "not-made": "no data", "fine": "passed",
}  # fmt: skip


def _checks_table(summary: Summary) -> Table:
    """The checks that apply to the run; without rows in results of older programs."""
    findings = {found["rule"]: found for found in reversed(summary.get("findings", ()))}

    def row(check: dict) -> list[Cell]:
        rule = check["rule"]
        found = findings.get(rule, {"rule": rule, "reason": check["on"]})
        outcome = caveats.kind(found, summary["verdict"]) if check["outcome"] == "spoke" else check["outcome"]
        detail = found["reason"]
        return [Cell(rule, rule, "word"), Cell(OUTCOMES[outcome], list(OUTCOMES).index(outcome), "word"), Cell(detail, detail)]

    rows = [row(check) for check in summary.get("checked", ()) if check["outcome"] != "not-asked"]
    return Table(
        key="checks",
        title="Checks",
        note="The checks that apply to this run. `batchkv-client rules` explains each.",
        columns=[Column("check"), Column("outcome"), Column("detail")],
        rows=sorted(rows, key=lambda cells: cells[1].sort),
    )


def _flags_table(summary: Summary) -> Table:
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
