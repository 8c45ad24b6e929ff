"""Pure: the steps of the study `record`, in words for readers. Result files have their short names."""

from __future__ import annotations

from plots import deployment
from plots.summary import Summary
from plots.units import many

# What each step changes, by its name in result files.
CHANGES = {
    "half servers, p mod N": "hash placement",
    "half servers, dealt by load": "load-balanced partitions",
    "colocated": "load-balanced partitions",
    "colocated, repeated values": "repeated values sent once",
}


def label(part: str, summary: Summary) -> str:
    """Like `4 servers + 4 clients, hash placement`. The summary is that of any run of the step, or empty."""
    if part not in CHANGES:
        return part
    counts = deployment.counts(summary)
    if part.startswith("colocated"):
        nodes = f"server + client on each of {many(deployment.node_count(summary), 'node')}" if counts else "server + client on each node"
    else:
        nodes = f"{many(counts['servers'], 'server')} + {many(counts['clients'], 'client')}" if counts else "separate servers and clients"
    return f"{nodes}, {CHANGES[part]}"
