"""Pure: where a run's programs ran, and what each node used, from its summary.

Studies print these figures too, so this module needs only the standard library.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import mode

from plots.summary import Summary

# The placements of summary.json, for readers.
PLACEMENTS = {
    "load": "balanced by load",
    "modulo": "placed by hash",
    "stored": "placed as the data directories store",
    "given": "placed as the servers' flags say",
}
CLIENT_LIMIT = "its client"
BRIDGE_LIMIT = "its bridge"
EITHER_LIMIT = "its client or the store"
# Begins the address of a store behind bridges. The addresses of its servers follow, with commas.
BRIDGE_SCHEME = "bridge://"
# By the kind of a summary's bottleneck.
LIMITS = {
    "offered-rate": "the offered rate",
    "link": "a link",
    "machine-cpu": "shared cores",
    "server-cpu": "the store",
    "client-cpu": CLIENT_LIMIT,
}


@dataclass(frozen=True)
class NodeUse:
    """One node's averages over the measured window. A colocated server and client are one node."""

    name: str
    roles: str
    cores: int
    # Of the whole machine; None on the testbed, whose nodes have no cores and no memory of their own.
    busy_cores: float | None
    busiest_core: float | None
    memory_used_bytes: float | None
    # Sums over the node's programs.
    process_cores: float
    process_memory_bytes: float
    cpu_ns_per_op: float
    received_bits_per_sec: float
    sent_bits_per_sec: float
    link_use: float | None  # of the busier direction, 0 to 1; None if the link's rate is unknown


@dataclass(frozen=True)
class ServerCpu:
    """One server's averages over the measured window."""

    number: int
    node: str
    user_cores: float
    system_cores: float
    active_threads: int | None
    busiest_thread: str
    busiest_thread_share: float | None


def server_cpu(summary: Summary) -> list[ServerCpu]:
    """Empty if the launcher did not start the servers, and in results of older programs."""
    threads = {each["program"]: each for each in summary.get("busiest_threads", ()) if each["role"] == "server"}
    return [
        ServerCpu(
            number=server["server"],
            node=server["node"],
            user_cores=server["user_cores"],
            system_cores=server["system_cores"],
            active_threads=server["active_threads"],
            busiest_thread=threads.get(server["server"], {}).get("name", ""),
            busiest_thread_share=threads.get(server["server"], {}).get("busy"),
        )
        for server in summary.get("server_cpu", ())
    ]


def bridged_servers(summary: Summary) -> list[str]:
    """The addresses of the servers behind the clients' bridges; empty in a run without bridges."""
    hosts = summary.get("flags", {}).get("hosts", "")
    return hosts.removeprefix(BRIDGE_SCHEME).split(",") if hosts.startswith(BRIDGE_SCHEME) else []


def bridge_cores(summary: Summary, node: str | None = None) -> float:
    """The CPU time per second of all bridges, or of this node's."""
    bridges = [each for each in summary.get("bridge_cpu", ()) if node in (None, each["node"])]
    return sum(each["user_cores"] + each["system_cores"] for each in bridges)


def of(summary: Summary) -> dict:
    """The summary's `deployment`; empty in results of older programs."""
    return summary.get("deployment") or {}


def scale(summary: Summary) -> float | None:
    """How many times as fast real links are as those of the testbed; None without a testbed."""
    return (of(summary).get("testbed") or {}).get("scale")


def projected_rate(summary: Summary) -> float | None:
    """The operations per second that a run on the testbed projects for real links; None if it makes no projection."""
    return (summary.get("projection") or {}).get("ops_per_sec")


def lacks_projection(runs: Sequence[Summary]) -> bool:
    """Whether these repetitions ran on a testbed, and at most half have a projection. The median of those would be too high."""
    return any(map(scale, runs)) and 2 * sum(projected_rate(run) is not None for run in runs) <= len(runs)


def bottleneck(summary: Summary) -> str:
    """The words that follow `Limited by`; empty in results of older programs."""
    return (summary.get("bottleneck") or {}).get("text", "")


def limit(summary: Summary) -> str:
    """The bottleneck in a few words, for a row of a comparison."""
    found = summary.get("bottleneck") or {}
    if found.get("kind") == "bridge-cpu":
        return BRIDGE_LIMIT
    by_kind = LIMITS.get(found.get("kind", ""), "not known")
    return {"yes": CLIENT_LIMIT, "maybe": EITHER_LIMIT}.get(found.get("client_limits", ""), by_kind)


def common_limit(summaries: Sequence[Summary]) -> str:
    """The limit of most runs."""
    return mode(map(limit, summaries))


def client_notice(name: str, summaries: Sequence[Summary]) -> str | None:
    """A warning without a full stop, if the client or its bridge may have held this store back."""
    if common_limit(summaries) == BRIDGE_LIMIT:
        return f"{name} was limited by its bridge: make the bridge faster, or give it more cores"
    verb = {CLIENT_LIMIT: "was", EITHER_LIMIT: "may have been"}.get(common_limit(summaries))
    return f"{name} {verb} limited by its client: give the client more cores and --threads" if verb else None


def load(runs: Sequence[Summary]) -> str:
    """A sentence with the tasks and batch sizes of these runs; empty if their summaries lack them."""
    flags = [run["flags"] for run in runs if {"tasks", "batch-size"} <= run.get("flags", {}).keys()]

    def span(name: str) -> str:
        values = sorted({int(each[name]) for each in flags})
        return f"{values[0]:,}" if len(values) == 1 else f"{values[0]:,} to {values[-1]:,}"

    return f"Tasks per client: {span('tasks')}; batch size: {span('batch-size')}." if flags else ""


def counts(summary: Summary) -> dict[str, int]:
    """The servers and the clients that ran; empty if the summary does not name them."""
    if "per_server" not in summary or "clients" not in summary:
        return {}
    return {"servers": len(bridged_servers(summary) or summary["per_server"]), "clients": summary["clients"]}


def split(summary: Summary) -> str:
    """Servers and clients, like `4+4`."""
    return "+".join(map(str, counts(summary).values()))


def node_count(summary: Summary) -> int:
    programs = counts(summary).values()
    return max(programs) if of(summary).get("colocated") else sum(programs)


def on_loopback(summary: Summary) -> bool:
    """Whether clients and servers of a run shared a machine, without links between them."""
    addresses = [server.get("address", "").rpartition("://")[2] for server in summary.get("per_server", ())]
    return bool(addresses) and all(address.startswith(("127.", "[::1]", "localhost")) for address in addresses)


def busy_cores(usage: dict) -> float:
    """A figure of a node's machine, averaged over the measured window."""
    return sum(float(usage[f"{kind}_cores"]) for kind in ("user", "system", "softirq"))


def process_cores(usage: dict, summary: Summary) -> float:
    """A program's CPU time per second of the whole measured window. A server that came or went has samples of only a part of it."""
    window_secs = max(program["usage"]["secs"] for program in summary["nodes"])
    return float(usage["process_cpu_secs"] / window_secs)


def traffic_bytes(usage: dict, summary: Summary) -> tuple[float, float]:
    """The bytes that a node received and sent. A colocated client reaches its own server by loopback, which loads no link."""
    link = "link_" if usage.get("link_sent_bytes") not in (None, "") and not on_loopback(summary) else ""
    return float(usage[f"{link}received_bytes"]), float(usage[f"{link}sent_bytes"])


def nodes(summary: Summary) -> list[NodeUse]:
    """Each node once; empty if the run did not observe its nodes."""
    programs: dict[str, list[dict]] = {}
    for program in summary.get("nodes", ()):
        programs.setdefault(program["name"], []).append(program)
    return [_node_use(each, summary) for each in programs.values()]


def _node_use(programs: list[dict], summary: Summary) -> NodeUse:
    usages = [program["usage"] for program in programs]
    testbed = of(summary).get("testbed")
    # Each program samples its machine at other moments, so the nodes of one machine share a single reading.
    machine = summary["nodes"][0]["usage"] if on_loopback(summary) else usages[0]
    received, sent = (8 * count / machine["secs"] for count in traffic_bytes(machine, summary))
    return NodeUse(
        name=programs[0]["name"],
        roles=" and ".join(dict.fromkeys(program["role"] for program in programs)),
        cores=machine["cores"],
        busy_cores=None if testbed else busy_cores(machine),
        busiest_core=None if testbed else machine["busiest_core"],
        memory_used_bytes=None if testbed else machine["memory_used_bytes"],
        process_cores=sum(process_cores(usage, summary) for usage in usages),
        process_memory_bytes=sum(usage["process_memory_bytes"] for usage in usages),
        cpu_ns_per_op=sum(program["cpu_ns_per_op"] or 0 for program in programs),
        received_bits_per_sec=received,
        sent_bits_per_sec=sent,
        link_use=max(received, sent) / testbed["link_bits_per_sec"] if testbed else machine.get("link_use") or None,
    )


def hardware(summary: Summary) -> str:
    """The nodes' memory and link speed, with equal nodes named together; empty in results of older programs."""
    emulated = (of(summary).get("testbed") or {}).get("link_bits_per_sec")
    names: dict[str, list[str]] = {}
    for name, node in summary.get("hardware", {}).items():
        memory = f"{node['memory_bytes'] / 2**30:,.1f} GiB of memory" if node["memory_bytes"] else "unknown memory"
        link = "loopback" if on_loopback(summary) else "a link of unknown speed"
        if bits_per_sec := emulated or node["link_bits_per_sec"]:
            link = f"a link of {bits_per_sec / 1e9:g} Gbit/s"
        names.setdefault(f"{memory} and {link}", []).append(name)
    if len(names) == 1:
        return ("one machine with " if emulated or on_loopback(summary) else "each node has ") + next(iter(names))
    return "; ".join(f"{', '.join(same)} with {text}" for text, same in names.items())


def nodes_note(summary: Summary) -> str:
    """Says which figures of `nodes` are a node's own, and which programs they leave out."""
    bridges = " The programs' CPU and memory exclude the bridges." if bridged_servers(summary) else ""
    return _shared_machines_note(summary) + bridges


def _shared_machines_note(summary: Summary) -> str:
    if scale(summary):
        return "The testbed's nodes share one real machine, so only their programs' CPU and memory are their own."
    if on_loopback(summary):
        return "All nodes are one machine, so only the programs' CPU and memory are their own. The network is its loopback."
    return "A machine counts once, even with a server and a client."


def emulation(summary: Summary) -> str:
    """Says what the testbed emulates; empty without a testbed."""
    testbed = of(summary).get("testbed")
    if not testbed:
        return ""
    return f"Testbed {testbed['name']}: only the links are emulated, at {testbed['link_bits_per_sec'] / 1e6:g} Mbit/s."


def testbed_notice(*summaries: Summary) -> str:
    """Says what the projections of these runs mean, and why some have none; empty without a testbed."""
    runs = list(filter(scale, summaries))
    if not runs:
        return ""
    said = [emulation(runs[0])]
    lacking = [run for run in runs if projected_rate(run) is None]
    if len(lacking) < len(runs):
        said.append(f"A projected rate is the measured one times {scale(runs[0]):g}; it was not measured on real nodes, whose CPUs may limit it.")
    if lacking:
        which = "" if len(lacking) == len(runs) else f" for {len(lacking)} of {len(runs)} runs"
        said.append(f"No projection{which}: {'; '.join(_projection_reasons(lacking))}.")
    return " ".join(said)


def _projection_reasons(runs: list[Summary]) -> list[str]:
    """Why these runs have no projection. One example stands for the reasons that differ only in their figures."""
    kinds: dict[str, list[str]] = {}
    for run in runs:
        reason = (run.get("projection") or {}).get("reason") or "the results are from an older program"
        kinds.setdefault(re.sub(r"\d[\d.,]*", "", reason), []).append(reason.rstrip("."))
    return [same[0] if len(set(same)) == 1 else f"for example, {same[0]}" for same in kinds.values()]


def placement(summary: Summary) -> str:
    """How the partitions were assigned to the servers: `128 partitions balanced by load`; empty if unknown."""
    name, partitions = of(summary).get("placement"), of(summary).get("partitions")
    if not name:
        return ""
    how = "balanced by bytes" if name == "load" and summary.get("reference_answers") else PLACEMENTS.get(name, name)
    return f"{partitions} partitions {how}" if partitions else f"partitions {how}"
