"""Released functions and constants that no module has in that form any more. Only `old_paths` uses them."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from bench.launcher.command_line import flags
from bench.launcher.command_line.arguments import Config
from bench.launcher.common.flag_words import flag_value
from bench.launcher.deployments import kinds, placement
from bench.launcher.deployments.cluster import BatchkvCluster
from bench.launcher.deployments.described_store import DescribedStore
from bench.launcher.deployments.placement import Placement
from bench.launcher.deployments.replicated_store import RespCluster, member_event_refusal
from bench.launcher.deployments.servers import await_ready
from bench.launcher.faults import events
from bench.launcher.faults.events import Event
from bench.launcher.machines import testbeds
from bench.launcher.machines.nodes import Node
from bench.launcher.machines.preflight import Programs
from bench.launcher.machines.shell import Shell
from bench.launcher.machines.site import Site
from bench.launcher.other_stores.known_stores import BATCHKV
from bench.launcher.other_stores.store_description import StoreDescription
from bench.launcher.run import kubernetes, launch, plan, preparation
from bench.launcher.study.analysis import report, turns_page
from bench.launcher.study.analysis.table import Table
from bench.launcher.study.compare_study import saved_results, sides
from bench.launcher.study.engine import measurement, usage
from bench.launcher.study.engine.options import Options
from bench.launcher.study.grid_studies import grid, tables
from bench.launcher.study.main import OWN_FLAGS
from bench.launcher.supervision.program import Program
from bench.launcher.supervision.supervisor import Supervisor
from plots import older_programs
from plots.summary import Summary

_SHORT = ("--secs", "10", "--warmup-secs", "2")


def _taking_config(function: Callable[..., Any]) -> Callable[..., Any]:
    return lambda config, *others, **named: function(kinds.choose(config), *others, **named)


def _prepare_programs(config: Config, servers: int, minimal: bool) -> tuple[Config, Programs]:
    deployment, programs = preparation.prepare_programs(kinds.choose(config), servers, 1, minimal)
    return deployment.config, programs


def _assign_flags(config: Config, programs: Programs, servers: int) -> Config:
    deployment = kinds.choose(config)
    clients = sum(node.role == "client" for node in preparation.choose_nodes(deployment))
    return preparation.with_flags(deployment, programs.directory, servers, clients).config


def _founding_flags(config: Config) -> tuple[str, ...]:
    return BatchkvCluster(config).first_server_flags(1) if BatchkvCluster.fits(config) else ()


def _server_flags(config: Config, servers: int) -> tuple[str, ...]:
    return (*config.server_args, *(_founding_flags(config) or ("--servers", str(servers))))


def _target_flags(store: StoreDescription, hosts: Sequence[str]) -> list[str]:
    return DescribedStore(Config(store=store)).address_flags(hosts)


def _cluster_replicas(config: Config) -> int | None:
    return RespCluster(config).replication.members if RespCluster.fits(config) else config.replicas


def _decide_placement(config: Config, programs: Path, servers: dict[Shell, Site]) -> Placement:
    return kinds.choose(config).placed(programs, servers)[0]


def _deal(config: Config, client: Path, servers: int) -> Placement:
    client_flags = kinds.choose(config).checked_client_flags
    return placement.deal(client, client_flags, servers, flag_value(config.server_args, "--partitions"))


def _keep_deployment(config: Config, placed: Placement, run_dir: Path) -> None:
    launch.keep_deployment(config, placed, int(kinds.choose(config).server_program is not None), run_dir)


def _await_ready(supervisor: Supervisor, servers: list[Node], store: StoreDescription | None = None) -> None:
    await_ready(supervisor, servers, store.ready_secs if store else 0)


def _restarted(config: Config, site: Site, hosts: list[str], index: int, restarts: int) -> Program:
    return kinds.choose(config).server([site] * len(hosts), hosts, index, restarts)


def _check_events(
    planned: list[Event], servers: int, is_cluster: bool, window_secs: float, links_change: bool = False,
    clients: int = 1,
) -> None:  # fmt: skip
    events.check_window(planned, window_secs)
    events.check_each(planned, kinds.choose(Config(replicas=1 if is_cluster else None)).event_refusal)
    events.check_nodes(planned, servers, clients, links_change)


def _check_independent(planned: Collection[Event]) -> None:
    events.check_each(planned, DescribedStore(Config()).event_refusal)


def _check_of_members(planned: Collection[Event], members: int) -> None:
    events.check_each(planned, partial(member_event_refusal, members=members))


def _check_kubernetes_events(config: Config, servers: int) -> None:
    events.check_each(config.events, partial(kubernetes.event_refusal, servers))
    events.check_window(config.events, flags.window_secs(config))


def _split(argv: list[str]) -> tuple[list[str], list[str]]:
    at = argv.index("--") if "--" in argv else len(argv)
    return argv[:at], [*_SHORT, *argv[at + 1 :]]


def _checkout(revision: str, studies: Path) -> Path:
    sources = sides.commit_sources(revision, studies)
    sides.check_out(sources)
    return sources


def _run_replication_cost(programs: Path, store: str | None, flags: str, files: Path) -> Summary:
    return measurement.run_programs(programs, ["--local", "--store", store or BATCHKV, *flags.split()], files)


def _write_page(
    directory: Path, argv: list[str], sentences: list[str], notices: list[str], runs: dict, settings: Table,
    **named: Any,  # noqa: ANN401 (those of `write_files`)
) -> None:  # fmt: skip
    turns_page.write_files(directory, argv, sentences, notices, runs, settings, **named)
    report.report(directory)


def _compare_saved(a: Path, b: Path, studies: Path, argv: list[str]) -> int:
    return saved_results.main(a, b, Options("compare", studies=studies), ["compare", *argv])


# By the old module's path within the package.
NAMES: dict[str, dict[str, object]] = {
    "events": {"check": _check_events, "check_independent": _check_independent, "check_of_members": _check_of_members},
    "flags": {
        "WARMUP_SECS_DEFAULT": int(older_programs.CLIENT_DEFAULTS["warmup-secs"]),
        "WINDOW_SECS_DEFAULT": float(older_programs.CLIENT_DEFAULTS["secs"]),
        "SEED_DEFAULT": int(older_programs.CLIENT_DEFAULTS["seed"]),
        "server_flags": _server_flags,
        "client_flags": _taking_config(lambda deployment: deployment.checked_client_flags),
    },
    "kubernetes": {"check_events": _check_kubernetes_events},
    "launch": {
        "roles": _taking_config(lambda deployment, machines: deployment.roles(machines)),
        "choose_nodes": _taking_config(preparation.choose_nodes),
        "find_programs": _taking_config(preparation.find_programs),
        "prepared_session": _taking_config(launch.prepared_session),
        "prepare_programs": _prepare_programs,
        "assign_flags": _assign_flags,
        "measure_and_conclude": _taking_config(launch.measure_and_conclude),
        "start_and_watch": _taking_config(launch.start_and_watch),
        "announce": _taking_config(launch.announce),
        "conclude": _taking_config(launch.conclude),
        "keep_deployment": _keep_deployment,
    },
    "live_view": {"expected_secs": launch.expected_secs},
    "placement": {"decide": _decide_placement, "deal": _deal},
    "plan": {
        "make_plan": _taking_config(plan.make_plan),
        "restarted": _restarted,
        "cluster_replicas": _cluster_replicas,
        "founding_flags": _founding_flags,
        "target_flags": _target_flags,
    },
    "session": {"await_ready": _await_ready},
    "tools": {"PART_IS_MISSING": "was built without"},
    "study.arguments": {"USAGE": usage.FULL, "TEXTS": ("--name", "--server-args", "--client-args", "--on-failure")},
    "study.compare": {"main": OWN_FLAGS["compare"], "checkout": _checkout},
    "study.default_load": {"NAMING": older_programs.LOAD_FLAGS},
    "study.knee": {"main": OWN_FLAGS["knee"]},
    "study.measurement": {"SHORT": _SHORT, "ERRORS": "errors.log", "split": _split},
    "study.overwrite": {"confirm": measurement.confirm_overwrite},
    "study.presets": {"TESTBED_WARMUP_SECS_MIN": testbeds.WARMUP_SECS_MIN},
    "study.replication_cost": {"main": OWN_FLAGS["replication-cost"], "run": _run_replication_cost},
    "study.runner": {"has_busy_loop": tables.has_busy_loop},
    "study.saved_results": {"main": _compare_saved},
    "study.stores": {"main": OWN_FLAGS["stores"]},
    "study.time_estimate": {"of_study": grid.estimated_secs},
    "study.turns_commands": {"start_compare": OWN_FLAGS["compare"], "start_stores": OWN_FLAGS["stores"]},
    "study.turns_page": {"write": _write_page},
}
