"""Pure: what a run says of itself, and whether that agrees with its label and with other runs.

A label and a description both map settings to values, under the names of their flags. A label is what the user asked for.
A description is what summary.json reports. Summaries do not report every flag, and such a flag is taken on trust.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from bench.launcher.common.errors import UsageError
from bench.launcher.common.flag_words import NAMES, Settings
from plots import deployment
from plots.summary import Summary

# Fields that differ between honest repetitions, or repeat other fields.
IGNORED = {
    "hosts", "client", "line", "fingerprint", "value-check", "server leader", "server version", "shards", "reduced-load",
}  # fmt: skip
# The values of settings that a summary omits.
DEFAULTS = {"server-time": "false", "rate": "none", "in-flight": "none", "arrivals": "unused", "linger": "unused"}
# A summary spells these otherwise than their flags do, so only their effect is checked.
RESPELLED = {"workload", "mix", "event", "check-linearizability", "linger", "server sync", "target-options", "chooser", "store"}
PROGRAMS = ("commit", "server commit", "client program", "server program")
_NODES = ("servers", "clients", "placement", "threads", "machine")
_STORE = (*_NODES, "replicas", "ack", "reads", "colocate", "testbed", "target-options", "server ", "in-flight")
# The settings that may change with a labelled one, by the start of their names.
FOLLOWERS: dict[str, tuple[str, ...]] = {
    "workload": ("mix", "chooser", "theta"),
    "mix": ("workload",),
    "chooser": ("theta",),
    # -numClients and -batchSize bound the operations in flight, unless --window or --rate is given.
    "tasks": ("threads", "in-flight"),
    "batch-size": ("in-flight",),
    "window": ("in-flight",),
    "connections": ("threads",),
    "in-flight": ("tasks", "threads"),
    "operations": ("secs", "warmup-secs"),
    "rate": ("arrivals", "linger", "in-flight"),
    "cache": ("load",),
    "dedup-answers": ("tasks", "threads"),
    "assignment": ("placement",),
    "data-dir": ("server sync", "server file-system", "placement"),
    "target-options": ("server operations",),
    "replicas": (*_NODES, "ack", "reads"),
    "event": (*_NODES, "audit"),
    "colocate": (*_NODES, "shares-machine", "tasks"),
    "testbed": (*_NODES, "shares-machine", "tasks", "warmup-secs"),
    **dict.fromkeys(("servers", "clients", "hosts-file", "local"), _NODES),
    **dict.fromkeys(("target", "hosts", "kubernetes", "store"), _STORE),
    **dict.fromkeys(("commit", "bin-dir"), (*PROGRAMS, "placement", "linger")),
    # Files and properties can set anything.
    **dict.fromkeys(("config", "P", "p", "properties", "property"), ("",)),
}
# The seed changes with the repetition, and the launcher chooses as many partitions as the load needs.
FREE = ("seed", "partitions")
# The client fits these to --rate, and on a cluster to --in-flight, which then decides the load.
CLUSTER_SETTINGS = ("tasks", "threads", "window")


class Mislabelled(UsageError):
    """Runs are not what their labels say."""


@dataclass(frozen=True)
class Labelled:
    """A run, with the name of its side or point."""

    name: str
    label: Settings
    description: Settings


def describe(summary: Summary) -> Settings:
    """The settings that a summary reports."""
    found = _named(summary.get("workload") or {})
    if "flags" in summary:
        found |= DEFAULTS | _named(summary["flags"]) | _deployment(summary)
        found["check-linearizability"] = "off" if found.get("check-linearizability", "off") == "off" else "on"
    if found.get("chooser", "").startswith(("uniform", "hotspot")):
        found["theta"] = "unused"
    servers = [_named(server.get("settings") or {}, "server ") for server in summary.get("per_server", ())]
    for name in sorted({name for settings in servers for name in settings}):
        found[name] = ", ".join(sorted({settings[name] for settings in servers if name in settings}))
    found |= {f"{role} program": digest for role, digest in summary.get("programs", {}).items()}
    if store := summary.get("store"):
        found["server program"] = store["sha256"]
    elif "://" in found.get("hosts", ""):  # batchkv's server did not run
        found.pop("server program", None)
    if "commit" in summary:
        found["commit"] = summary["commit"]
    if host := summary.get("host"):
        found["machine"] = f"{host.get('cpu_model')}, {host.get('cores')} cores"
    return {name: value for name, value in found.items() if name not in IGNORED}


def _named(fields: dict[str, Any], prefix: str = "") -> Settings:
    names = (prefix + name.replace("_", "-") for name in fields)
    return {NAMES.get(name, name): str(value) for name, value in zip(names, fields.values())}


def _deployment(summary: Summary) -> Settings:
    cluster, deployed = summary.get("cluster") or {}, deployment.of(summary)
    found = {role: str(count) for role, count in deployment.counts(summary).items()}
    found |= {name: cluster.get(name, "unused") for name in ("ack", "reads")}
    found["replicas"] = str((cluster.get("at_begin") or {}).get("replicas", "none"))
    found["event"] = " and ".join(event["event"] for event in summary.get("events", ())) or "none"
    if summary.get("events"):  # servers may have joined and left
        found.pop("servers", None)
    if partitions := cluster.get("partitions") or deployed.get("partitions"):
        found["partitions"] = str(partitions)
    if deployed:
        found["placement"] = deployed.get("placement") or "unused"
        found["colocate"] = str(bool(deployed.get("colocated"))).lower()
        found["testbed"] = (deployed.get("testbed") or {}).get("name", "none")
    return found


def check_label(run: Labelled) -> None:
    """Raises Mislabelled if a run reports another value than its label has."""
    for name, asked in run.label.items():
        ran = run.description.get(name)
        if ran not in (None, "unused") and name not in RESPELLED and _contradicts(asked, str(ran)):
            raise Mislabelled(
                f"{run.name} is labelled {name} {asked}, but ran with {name} {ran}: remove the flag that overrides or limits it"
            )


def _contradicts(asked: str, ran: str) -> bool:
    """A number with a unit, like 8k, contradicts nothing: only the programs read units."""
    try:
        return abs(float(asked) - float(ran)) > 1e-6 * abs(float(asked))
    except ValueError:
        return asked.lower() != ran.lower() and not re.fullmatch(r"[\d_.]+ ?[A-Za-z]{1,3}|\d+_[\d_]+|.*(\.\.|:).*", asked)


def differing(first: Settings, second: Settings) -> list[str]:
    """The settings that have different values, or that one side lacks."""
    return [name for name in first | second if first.get(name) != second.get(name)]


def _follows(name: str, labelled: Iterable[str]) -> bool:
    return any(name == cause or name.startswith(FOLLOWERS.get(cause, ())) for cause in labelled)


def check_no_more(first: Labelled, second: Labelled, allowed: Iterable[str] = ()) -> None:
    """Raises Mislabelled if two runs differ in a setting that follows neither from their labels nor from `allowed`."""
    labelled = [*differing(first.label, second.label), *allowed]
    is_other_point = bool(set(labelled) - set(FREE))
    if is_other_point and "default-load" in first.description | second.description:
        # The client fits its default load to its threads and to the servers.
        labelled += ["tasks", "batch-size"]
    labelled += FREE
    fitted_runs = sum(bool({"cluster-load", "rate-load"} & run.description.keys()) for run in (first, second))
    # Two clients that fit the same load must agree.
    may_differ = fitted_runs == 1 or (fitted_runs == 2 and is_other_point)
    fitted: tuple[str, ...] = CLUSTER_SETTINGS if may_differ else ()
    if is_other_point and any(run.description.get("rate", "none") != "none" for run in (first, second)):
        fitted += ("window",)  # an open loop fits it to its tasks
    for name in differing(first.description, second.description):
        if name in fitted:
            continue
        # An older program lacks fields.
        if name in first.description and name in second.description and not _follows(name, labelled):
            raise Mislabelled(
                f"{first.name} ran with {name} {first.description[name]} and {second.name} with {second.description[name]}, "
                f"but no label says so: run both with the same {name}"
            )


def check_differ(first: Labelled, second: Labelled) -> None:
    """Raises Mislabelled if a difference of two labels had no effect. Equal labels are a deliberate A/A comparison."""
    labelled, ran = differing(first.label, second.label), differing(first.description, second.description)
    reported = [name for name in labelled if _is_reported(name, first) and _is_reported(name, second)]
    idle = [name for name in reported if not any(_follows(other, [name]) for other in ran)]
    for name in idle:
        # One label may spell out a default, as long as something else differs.
        if (name in first.label and name in second.label) or idle == labelled:
            value = first.description.get("server program" if name == "bin-dir" else name)
            raise Mislabelled(
                f"{first.name} and {second.name} should differ in {name}, but both ran with {name} {value}: "
                "remove the flag that overrides it, or vary a setting that has an effect"
            )


def _is_reported(name: str, run: Labelled) -> bool:
    if name == "store":  # two equal descriptions are an A/A comparison
        return False
    if name == "check-linearizability":  # only as on or off
        return False
    return ("server program" if name == "bin-dir" else name) in run.description


def difference_lines(differences: Sequence[tuple[str, str | None, str | None]]) -> list[str]:
    """Sentences about settings, each with its values in A and in B. None: that side does not have the setting."""
    lines = [f"{name}: A has {a}, B has {b}" for name, a, b in differences if a is not None and b is not None]
    only_a = [f"{name} {a}".rstrip() for name, a, b in differences if b is None]
    only_b = [f"{name} {b}".rstrip() for name, a, b in differences if a is None]
    return lines + [f"only {side} has {'; '.join(own)}" for side, own in (("A", only_a), ("B", only_b)) if own]
