"""Fits a study to the stores that it measures, or says why it cannot measure them."""

from __future__ import annotations

from dataclasses import replace
from math import prod
from pathlib import Path

from bench.launcher.command_line.arguments import Config
from bench.launcher.command_line.arguments import parse as parse_launcher_args
from bench.launcher.common.errors import UsageError
from bench.launcher.common.flag_words import label_of
from bench.launcher.deployments import kinds
from bench.launcher.study.analysis import default_load
from bench.launcher.study.analysis.description import Mislabelled
from bench.launcher.study.engine.outcome import COUNTED
from bench.launcher.study.grid_studies.plan import Definition, Run, all_axes, key
from bench.launcher.study.grid_studies.study_dir import Row
from plots.summary import Summary

# The studies that measure a feature of batchkv, with that feature.
OWN_FEATURES = {
    **dict.fromkeys(("replication", "faults", "elastic", "kills", "large-cluster"), "replicated clusters"),
    **dict.fromkeys(("record", "knobs"), "references to repeated values (--dedup-answers)"),
    "kubernetes": "pods",
}
THREADS_GRID = "server threads"
STORE_AXES = ("store", "target")
LOAD_AXES = (*default_load.SETTINGS, "window", "in-flight", "rate")
# Of all clients to one server. A simple server fails at 1,024 open files.
CONNECTIONS_MAX = 1000
# Of a client with the default load, which then has as many tasks.
DEFAULT_LOAD_CONNECTIONS = 64


def fitted(study: Definition) -> Definition:
    """The study without a grid that its stores lack; raises a UsageError."""
    others = [config for config in _configs(study) if config.store or config.target]
    if not others:
        return study
    if feature := OWN_FEATURES.get(study.kind):
        raise UsageError(f"the study {study.kind} measures batchkv's {feature}, so it takes no other store: use sweep, which also takes events")
    if "placement" in all_axes(study.parts.values()) and any(config.store and config.store.bridge for config in others):
        raise UsageError(f"the study {study.kind} varies the placement, which a bridge decides itself: use sweep with other axes")
    varies_servers = any({"servers", "split"} & axes.keys() for axes in study.parts.values())
    if varies_servers and any(config.replication for config in others):
        raise UsageError(
            f"the study {study.kind} varies the number of servers, so it takes no replicated store: "
            "use knee, or sweep with other axes, such as batch-size=1,64,1024"
        )
    if varies_servers and any(config.target for config in others):
        raise UsageError(f"the study {study.kind} varies the number of servers, so it must start them: use --store in place of --target")
    if all(config.store and config.store.uses("threads") for config in others):
        return study
    parts = {name: axes for name, axes in study.parts.items() if name != THREADS_GRID}
    if "server-threads" in all_axes(parts.values()):
        raise UsageError("the axis server-threads needs the placeholder {threads} in the store's command: add it, or vary server-args")
    return replace(study, parts=parts)


def with_connection_per_task(study: Definition) -> Definition:
    """Gives each task a connection of its own to a store from a description, unless the user's flags decide.

    Such a store may execute a connection's commands in order. Tasks that share a connection would then add no load.
    The stores that the study compares with it get as many connections.
    """
    runs = [Run(0, part, point, 0) for part, point in study.points]
    configs = [parse_launcher_args(study.words(run)) for run in runs]
    groups = {load_group(run) for run, config in zip(runs, configs) if config.store and config.store.directory}
    connections = {}
    for run, config in zip(runs, configs):
        label = label_of([word for words in config.passed_on for word in words]) | label_of(study.words(run))
        tasks = label.get("tasks", str(DEFAULT_LOAD_CONNECTIONS))
        if load_group(run) in groups and tasks.isdecimal() and "connections" not in label:
            connections[run.key] = min(int(tasks), max(1, CONNECTIONS_MAX // (config.clients or 1)))
    return replace(study, connections=connections)


def load_group(run: Run) -> str:
    """The same text for all runs that differ only in their store or repetition. They get the same default load."""
    return key(run.part, {axis: value for axis, value in run.point.items() if axis not in STORE_AXES}, 0)


def pilot_points(study: Definition, run: Run) -> list[Run]:
    """The points in a run's load group whose stores may be slow; none if the group has a single store."""
    group = [each for part, point in study.points if load_group(each := Run(0, part, point, 0)) == load_group(run)]
    if len(group) == 1 or default_load.is_named(study.words(run)):
        return []
    return [each for each in group if _may_be_slow(parse_launcher_args(study.words(each)))]


def points_with_default_load(study: Definition) -> list[Run]:
    """The study's points whose stores may be slow, without the axes that name a load."""
    runs = {}
    for part, point in study.points:
        run = Run(0, part, {axis: value for axis, value in point.items() if axis not in LOAD_AXES}, 0)
        runs[run.key] = run
    return [run for run in runs.values() if _may_be_slow(parse_launcher_args(study.words(run)))]


def requests_max(study: Definition) -> int:
    """The most requests that a client has at one server, at any point. It is 0 if another flag bounds all loads."""
    labels = [label_of(study.words(Run(0, part, point, 0))) for part, point in study.points]
    unbounded = [label for label in labels if not {"in-flight", "rate"} & label.keys()]
    factors = [(label.get("tasks", "1"), label.get("window", "1")) for label in unbounded]
    return max((prod(int(text) for text in pair if text.isdecimal()) for pair in factors), default=0)


def _may_be_slow(config: Config) -> bool:
    """Described and running stores may be slow. So may known stores that are built for disks."""
    if config.store:
        return config.store.directory is not None or config.store.has_files_in_memory
    return "://" in (config.target or "")


def earlier_load(run: Run, rows: list[Row]) -> Summary | None:
    """The summary of the first run in a run's load group that had the default load."""
    for row in rows:
        is_of_group = load_group(Run(0, row["part"], row["point"], 0)) == load_group(run)
        summary = row["summary"] or {}
        if is_of_group and "default-load" in summary.get("flags", {}) and summary.get("ops_per_sec"):
            return row["summary"]
    return None


def check_builds(study: Definition, programs: Path, earlier: list[Row]) -> None:
    """Raises Mislabelled if a store's command or files have changed since the study's earlier runs."""
    records = [kinds.choose(config).store_record(programs) for config in _configs(study)]
    builds = {record["sha256"] for record in records if record}
    for row in earlier:
        store = (row["summary"] or {}).get("store")
        if store and row["verdict"] in COUNTED and store["sha256"] not in builds:
            raise Mislabelled(f"the store {store['name']} has changed since this study measured its build {store['sha256']}")


def _configs(study: Definition) -> list[Config]:
    """One for each store."""
    values = all_axes(study.parts.values())
    choices = [[f"--{axis}={value}"] for axis in ("store", "target") for value in values.get(axis, ())]
    # The study `faults` adds this flag, and a running store would be refused for it.
    flags = [word for word in study.launcher_args if word != "--isolate"]
    return [parse_launcher_args([*choice, *flags]) for choice in choices or [[]]]
