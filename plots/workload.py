"""Pure: the workload of runs in one line, for the top of a page."""

from __future__ import annotations

from collections.abc import Iterable

from plots.summary import Summary

# The kinds of operations, in the order of a mix.
KINDS = ("read", "update", "insert", "rmw", "delete", "scan", "incr", "cas")


def line(summaries: Iterable[Summary]) -> str:
    """The properties that all these runs share. A study's axes name the others."""
    described = [_properties(summary) for summary in summaries if summary.get("workload")]
    if not described:
        return ""
    return " · ".join(text for text in described[0] if all(text in other for other in described))


def common_store(summaries: Iterable[Summary]) -> str:
    """The store of all these runs; empty if they have several."""
    stores = {store(summary) or "batchkv" for summary in summaries if summary}
    return stores.pop() if len(stores) == 1 else ""


def store(summary: Summary) -> str:
    """The name and the version of another store; empty for batchkv's own protocol."""
    flags = summary.get("flags") or {}
    if "://" not in flags.get("hosts", ""):
        return ""
    told = next(filter(None, ((server.get("settings") or {}).get("store") for server in summary["per_server"])), None)
    name = flags.get("store")
    if told and not (name and told.endswith("unknown version")):
        return f"{name} ({told})" if name and name.lower() != told.split()[0].lower() else told
    if name and summary.get("store"):
        return f"{name} (build {summary['store']['sha256']})"
    return name or flags["hosts"]


def _properties(summary: Summary) -> list[str]:
    spec = summary["workload"]
    said = [spec.get("name", ""), _mix(spec.get("mix", "")), _distribution(spec)]
    if records := spec.get("records"):
        said.append(f"{int(records):,} records")
    if size := spec.get("value_bytes"):
        said.append(f"values of {size} bytes")
    if ttl := spec.get("ttl"):
        said.append(f"expiry after {ttl}")
    if summary.get("flags", {}).get("cache") == "true":
        said.append("a put after each miss")
    return list(filter(None, said))


def _mix(text: str) -> str:
    """Converts `read=0.95,update=0.05`."""
    pairs = (pair.split("=") for pair in text.split(",") if "=" in pair)
    return ", ".join(f"{float(share) * 100:.4g} % {kind}" for kind, share in pairs)


def _distribution(spec: dict) -> str:
    chooser = spec.get("chooser")
    if not chooser:
        return ""
    has_theta = not chooser.startswith(("uniform", "hotspot"))
    return f"{chooser} keys" + (f", theta {spec['theta']}" if has_theta else "")
