"""A command line of run-cluster.sh, from its words to its exit code."""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable

from bench.launcher.command_line import properties, usage
from bench.launcher.command_line.arguments import Config, parse
from bench.launcher.common import installation, status_line
from bench.launcher.common.errors import INTERRUPTED, LaunchError, as_launch_error
from bench.launcher.common.passwords import hidden
from bench.launcher.common.terminal import say, warn
from bench.launcher.deployments import kinds
from bench.launcher.faults import user_namespace
from bench.launcher.programs import tools
from bench.launcher.run import kubernetes, launch, preparation


def repeatable(argv: list[str], config: Config) -> str:
    """The command with YCSB's properties in place of their files, which may change."""
    _, _, others = properties.split(argv, bool(config.properties))
    return shlex.join([*installation.RUN.split(), *map(hidden, others), *config.properties])


def run(argv: list[str]) -> int:
    """Executes a command line of run-cluster.sh and returns its exit code. Raises a LaunchError."""
    config = parse(argv)
    if config.help:
        say((usage.SHORT if "-h" in argv else usage.FULL).rstrip())
        return 0
    if config.list_nodes:
        for host in preparation.find_hosts(config):
            say(host.login_and_port)
        return 0
    tools.require(config.needs_build, config.plots, no_report_flag="--no-plots")
    if config.isolate and os.geteuid() != 0:
        return run_in_user_namespace(config, argv)
    start = kubernetes.run if config.kubernetes else launch.run
    with status_line.shown({status_line.Step.BUILD: 1}):
        return start(config, repeatable(argv, config))


def run_in_user_namespace(config: Config, argv: list[str]) -> int:
    """Builds the programs first, while the network can be reached."""
    with status_line.shown({status_line.Step.BUILD: 1}):
        preparation.prepare(kinds.choose(config))
    return user_namespace.run([*installation.launcher_command(), *argv])


def execute(argv: list[str], on_error: Callable[[LaunchError], None] = lambda _: None) -> int:
    """As `run`, but prints an error, and returns its exit code."""
    try:
        return run(argv)
    except KeyboardInterrupt:
        warn("interrupted; everything that was started has been stopped")
        return INTERRUPTED
    except (LaunchError, OSError) as raised:
        error = as_launch_error(raised)
        on_error(error)
        warn(hidden(str(error)))
        return error.exit_code
