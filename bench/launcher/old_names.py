"""Released functions and constants that no module has in that form any more. Only `old_paths` uses them."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

from bench.launcher.command_line.arguments import Config
from bench.launcher.deployments import kinds
from bench.launcher.faults import events
from bench.launcher.machines.preflight import Programs
from bench.launcher.machines.site import Site
from bench.launcher.run import launch, plan, preparation
from bench.launcher.study.analysis import report, turns_page
from bench.launcher.study.analysis.table import Table
from bench.launcher.study.compare_study import saved_results
from bench.launcher.study.engine import usage
from bench.launcher.study.engine.options import Options
from bench.launcher.study.grid_studies import grid
from bench.launcher.study.main import OWN_FLAGS
from bench.launcher.supervision.program import Program


def _taking_config(function: Callable[..., Any]) -> Callable[..., Any]:
    return lambda config, *others, **named: function(kinds.choose(config), *others, **named)


def _prepare_programs(config: Config, servers: int, minimal: bool) -> tuple[Config, Programs]:
    deployment, programs = preparation.prepare_programs(kinds.choose(config), servers, 1, minimal)
    return deployment.config, programs


def _restarted(config: Config, site: Site, hosts: list[str], index: int, restarts: int) -> Program:
    return kinds.choose(config).server([site] * len(hosts), hosts, index, restarts)


def _check_events(
    planned: list[events.Event], servers: int, is_cluster: bool, window_secs: float, links_change: bool = False,
    clients: int = 1,
) -> None:  # fmt: skip
    events.check_window(planned, window_secs)
    events.check_each(planned, kinds.choose(Config(replicas=1 if is_cluster else None)).event_refusal)
    events.check_nodes(planned, servers, clients, links_change)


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
    "events": {"check": _check_events},
    "launch": {
        "roles": _taking_config(lambda deployment, machines: deployment.roles(machines)),
        "choose_nodes": _taking_config(preparation.choose_nodes),
        "find_programs": _taking_config(preparation.find_programs),
        "prepared_session": _taking_config(launch.prepared_session),
        "prepare_programs": _prepare_programs,
    },
    "plan": {"make_plan": _taking_config(plan.make_plan), "restarted": _restarted},
    "study.arguments": {"USAGE": usage.FULL},
    "study.compare": {"main": OWN_FLAGS["compare"]},
    "study.knee": {"main": OWN_FLAGS["knee"]},
    "study.measurement": {"SHORT": ("--secs", "10", "--warmup-secs", "2")},
    "study.replication_cost": {"main": OWN_FLAGS["replication-cost"]},
    "study.saved_results": {"main": _compare_saved},
    "study.stores": {"main": OWN_FLAGS["stores"]},
    "study.time_estimate": {"of_study": grid.estimated_secs},
    "study.turns_commands": {"start_compare": OWN_FLAGS["compare"], "start_stores": OWN_FLAGS["stores"]},
    "study.turns_page": {"write": _write_page},
}
