"""Finds the machines that a grid can use."""

from __future__ import annotations

import os
from dataclasses import replace

from bench.launcher.command_line.arguments import Config
from bench.launcher.command_line.arguments import parse as parse_launcher_args
from bench.launcher.common.errors import UsageError
from bench.launcher.faults import isolation
from bench.launcher.run.preparation import find_hosts
from bench.launcher.study.analysis.report import complain
from bench.launcher.study.grid_studies import presets
from bench.launcher.study.grid_studies.arguments import Arguments
from bench.launcher.study.grid_studies.plan import Definition
from bench.launcher.study.grid_studies.point_texts import describe

# The flags of the study `record` where it has no nodes.
RECORD_TESTBED = ("--testbed", "m510")
# The most points that a notice names.
POINTS_NAMED_MAX = 8


def with_testbed(typed: Arguments) -> Arguments:
    """Adds the testbed if there are no nodes: loopback says nothing about the record. The testbed needs root."""
    config = parse_launcher_args(typed.launcher_args)
    if config.testbed or config.local or find_hosts(config):
        return typed
    if os.geteuid() != 0 and not typed.dry_run:
        raise UsageError(
            "record needs nodes: name them with -- --hosts-file FILE, or start it with sudo to emulate their links"
        )
    complain(f"there are no nodes, so this study emulates their links with {' '.join(RECORD_TESTBED)}")
    return replace(typed, launcher_args=[*typed.launcher_args, *RECORD_TESTBED])


def find_capacity(typed: Arguments) -> presets.Capacity:
    """The machines that the study can use."""
    config, cores = parse_launcher_args(typed.launcher_args), len(os.sched_getaffinity(0))
    # The commands of a sweep do not depend on the nodes, so they can be printed before the hosts file exists.
    is_unknown = typed.command == "sweep" and typed.dry_run and config.hosts_file and not config.hosts_file.exists()
    hosts = [] if is_unknown or config.kubernetes or typed.command == "kubernetes" else find_hosts(config)
    cuts = typed.command != "faults" or bool(hosts) or can_cut_here(config)
    if testbed := config.testbed:
        return presets.Capacity(cores, testbed.nodes, cuts, config.colocate, testbed.tasks)
    return presets.Capacity(cores, len(hosts), cuts, config.colocate)


def can_cut_here(config: Config) -> bool:
    """Whether links between this machine's servers can be cut. If not, says why."""
    if config.colocate:
        complain("with --colocate a server and a client share each link, so this study cuts off no server")
        return False
    try:
        isolation.check()
    except UsageError:
        complain("cutting links needs iproute2, and root or user namespaces, so this study cuts off no server")
        return False
    return True


def left_out_notice(definition: Definition, nodes: int) -> str:
    """Names the points by the axes that decide how many nodes they need."""
    axes = ("servers", "clients", "split", "colocate", "event")
    points = [point for _, point in definition.points_left_out]
    names = list(dict.fromkeys(describe({axis: point[axis] for axis in axes if axis in point}) for point in points))
    named = "; ".join(names[:POINTS_NAMED_MAX]) + ("; and more" if len(names) > POINTS_NAMED_MAX else "")
    total = len(points) + len(definition.points)
    return f"left out {len(points)} of {total} points, which do not fit {nodes} nodes: {named}"
