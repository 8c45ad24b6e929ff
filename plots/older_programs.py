"""Pure: all that Python guesses, where today's programs say it as data. Each guess has the form of those data.

The launcher also uses the guesses about flags before the build, when no program can be asked.
tests/test_program_data.py compares these with the programs.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from plots.summary import Finding, Summary

# Findings. A summary before 0.1.2 has no `kind` and no `figure`.
BOTH = "throughput and latency"
DOUBTS = {
    **dict.fromkeys(("crowded", "cpu-quota", "client-stutters", "server-stutters", "missing-replicas"), BOTH),
    **dict.fromkeys(("latency-does-not-fit", "client-dominates", "dropped-arrivals"), "latency"),
    "stalled": BOTH,
    "hidden-stalls": "latency percentiles",
    "rate-missed": "offered rate and latency",
}
SETTINGS = (
    "not-checked", "not-loaded", "not-verified", "clock-set", "clients-limit", "shared-machine", "bridge", "conflicts",
    "repeated-answers", "planned-faults",
)  # fmt: skip
NOTES = ("ended-by-hand", "few-hits", "unsteady", "client-late", "link-full")
# The share of the time from which a thread counts as full.
CPU_FULL = 0.85

# Flags. A client before 0.1.3 has no --print-settings.
STANDARD_JOB = {"tasks": "128", "batch-size": "8192", "window": "1"}
CLIENT_DEFAULTS = {"secs": "30", "warmup-secs": "5", "seed": "1", **STANDARD_JOB}
# With any of these, the client takes the rest of its load from the standard job.
LOAD_FLAGS = {*STANDARD_JOB, "in-flight", "rate"}
# The flags of the client and of the server that take no value. Each has an opposite with `no-`.
SWITCHES = (
    "allow-public", "audit", "bootstrap", "cache", "check", "cluster", "dedup-answers", "drain-on-exit",
    "grpc-reflection", "load", "overwrite", "print-settings", "resp-single-key-transactions", "s", "scatter",
    "server-time", "shares-machine", "t", "verify",
)  # fmt: skip

# Failures. Before 0.1.3 the programs have only messages, and run.json has no `kind`.
_PROGRAM_FAILURES = {
    "overwrite-refused": r"(?P<finding>.* that no benchmark wrote.*)\. The benchmark did not start.*\n\s*(?P<cure>.*)",
    "unknown-flag": r"unexpected argument '(?P<flag>\S+)' found",
    "part-missing": r"was built without",
}
SSH_FAILURE = "ssh failed"


def judged(finding: Finding, verdict: str) -> Finding:
    """The finding with its `kind`. A rule that no table has is of the kind `caveat` in a QUALIFIED run."""
    rule = finding["rule"]
    kind = "caveat" if verdict == "QUALIFIED" else "fault"
    if rule in NOTES or verdict == "VALID":
        kind = "note"
    elif rule in DOUBTS:
        kind = "doubt"
    elif rule in SETTINGS:
        kind = "setting"
    return {"kind": kind, "figure": DOUBTS.get(rule, ""), **finding}


def is_store_on_loopback(summary: Summary) -> bool:
    """Whether another store shared the client's machine. Before 0.1.2 such a run had no finding for that."""
    addresses = [server.get("address", "").rpartition("://")[2] for server in summary.get("per_server", ())]
    is_local = bool(addresses) and all(address.startswith(("127.", "[::1]", "localhost")) for address in addresses)
    return is_local and "target-options" in summary.get("flags", {}) and is_before_0_1_2(summary)


def is_before_0_1_2(summary: Summary) -> bool:
    """Such a client also overstates the total latency."""
    return "latency_by_kind_us" not in summary


def client_limits(summary: Summary) -> str:
    """`client_limits` of the bottleneck, which a summary before 0.1.3 lacks."""
    kind = (summary.get("bottleneck") or {}).get("kind")
    if kind not in ("machine-cpu", "client-cpu") or (summary.get("busiest_worker") or 0) <= CPU_FULL:
        return "yes" if kind == "client-cpu" else "no"
    threads = [(server.get("told") or {}).get("busiest_thread") for server in summary["per_server"]]
    usages = [node["usage"] for node in summary["nodes"] if node["role"] == "server"]
    processes = [usage["process_cpu_secs"] / usage["secs"] for usage in usages]
    server_use = max([use for use in threads if use is not None] or processes, default=1)
    return "yes" if server_use <= CPU_FULL else "maybe"


def client_settings(given: Mapping[str, str]) -> dict[str, str]:
    """`flags` of --print-settings, for these flags without their dashes. Values stay as they were typed."""
    settings = dict(CLIENT_DEFAULTS)
    if {"operations", "p"} & given.keys():
        settings["secs"] = "inf"
    if not LOAD_FLAGS & given.keys():
        settings["default-load"] = "true"
    return settings | dict(given)


def program_failure(message: str, exit_code: int) -> dict[str, str]:
    """The data of common/cli/src/failure.rs, from a program's error message."""
    for kind, pattern in _PROGRAM_FAILURES.items():
        if found := re.search(pattern, message):
            return {"kind": kind, "message": message, **found.groupdict()}
    return {"kind": "usage" if exit_code == 2 else "failed", "message": message}


def failure_in_log(last_lines: list[str], exit_code: int) -> dict[str, str]:
    """As `program_failure`, from the end of a program's log. Its last line with the program's name begins the error."""
    messages = re.split(r"^batchkv-(?:client|server): ", "\n".join(last_lines), flags=re.MULTILINE)
    return program_failure(messages[-1] if len(messages) > 1 else "", exit_code)


def run_failures(recorded: list[dict], complaints: str, exit_code: int) -> list[dict]:
    """The failures of run.json with their kinds, from those without and from the launcher's error messages."""
    for message in re.split(r"^(?:run-cluster\.sh|batchkv run): (?:FAILED: )?", complaints, flags=re.MULTILINE):
        if SSH_FAILURE in message:
            return [{"node": None, "role": None, "kind": "ssh", "reason": message.strip()}]
    # The launcher quotes the end of a log, where the program's error is.
    failure = failure_in_log(re.findall(r"^    (.*)", complaints, re.MULTILINE), exit_code)
    if not recorded:
        last_lines = [line.strip() for line in complaints.splitlines() if line.strip()][-5:]
        recorded = [{"node": None, "role": None, "reason": "; ".join(last_lines)}] if last_lines else []
    return [failure | each for each in recorded]
