"""Pure: the key `violation` of summary.json, and the audit's result, in words."""

from __future__ import annotations

from typing import Any

from plots.summary import Summary


def time_text(operation: dict[str, Any]) -> str:
    begin, end = operation["begin_secs"], operation["end_secs"]
    if begin is None:
        return "after all writes" if end is None else f"before {end:.6f} s"
    return f"from {begin:.6f} s" if end is None else f"{begin:.6f} to {end:.6f} s"


def lines(violation: dict[str, Any]) -> list[str]:
    """One line for each operation."""
    said = []
    for operation in violation["operations"]:
        place = "" if operation["member"] is None else f" at member {operation['member']}"
        said.append(f"  {time_text(operation):<26} {operation['text']}{place}")
    return said


def audit_sentence(summary: Summary) -> str:
    """Empty if the run had no audit."""
    audit = summary.get("audit")
    if not audit or audit["records"] is None:
        return ""
    counts = f"{audit['acknowledged']:,} acknowledged writes to {audit['records']:,} audited records"
    return f"Audit: {counts}; {audit['lost']:,} lost."
