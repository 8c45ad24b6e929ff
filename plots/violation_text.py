"""Pure: the key `violation` of summary.json, and the audit's result, in words."""

from __future__ import annotations

from typing import Any

from plots.summary import Summary


def time_text(operation: dict[str, Any]) -> str:
    begin, end = operation["begin_secs"], operation["end_secs"]
    if begin is None:
        return "after all writes" if end is None else f"before {end:.6f} s"
    return f"from {begin:.6f} s" if end is None else f"{begin:.6f} to {end:.6f} s"


def place(summary: Summary, operation: dict[str, Any]) -> str:
    """The server that has answered; empty if it is unknown."""
    noun = "member" if summary.get("member_reads") else "server"
    return "" if operation["member"] is None else f"{noun} {operation['member']}"


def lines(summary: Summary) -> list[str]:
    """One line for each operation of the run's violation."""
    said = []
    for operation in summary["violation"]["operations"]:
        what = " at ".join(filter(None, [operation["text"], place(summary, operation)]))
        said.append(f"  {time_text(operation):<26} {what}")
    return said


def audit_sentence(summary: Summary) -> str:
    """Empty if the run had no audit."""
    audit = summary.get("audit")
    if not audit or audit["records"] is None:
        return ""
    counts = f"{audit['acknowledged']:,} acknowledged writes to {audit['records']:,} audited records"
    return f"Audit: {counts}; {audit['lost']:,} lost."
