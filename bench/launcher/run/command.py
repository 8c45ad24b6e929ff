"""A command line of run-cluster.sh, from its words to its exit code."""

from __future__ import annotations

import shlex

from bench.launcher.command_line import properties, usage
from bench.launcher.command_line.arguments import USAGE, Config, parse
from bench.launcher.common import installation, status_line
from bench.launcher.common.errors import LaunchError, reason
from bench.launcher.common.passwords import hidden
from bench.launcher.common.terminal import say, warn
from bench.launcher.run import kubernetes, launch
from bench.launcher.supervision import live_view


def repeatable(argv: list[str], config: Config) -> str:
    """The command with YCSB's properties in place of their files, which may change."""
    _, _, others = properties.split(argv, bool(config.properties))
    return shlex.join([*installation.RUN.split(), *map(hidden, others), *config.properties])


def execute(argv: list[str]) -> int:
    """Executes a command line of run-cluster.sh and returns its exit code, after an error message if there was an error."""
    try:
        config = parse(argv)
        if config.help:
            text = usage.SHORT if "-h" in argv else USAGE
            say(text.rstrip())
            return 0
        if config.list_nodes:
            for host in launch.find_hosts(config):
                say(host.login_and_port)
            return 0
        run = kubernetes.run if config.kubernetes else launch.run
        with status_line.shown(live_view.expected_secs(config)):
            return run(config, repeatable(argv, config))
    except LaunchError as error:
        warn(hidden(str(error)))
        return error.exit_code
    except KeyboardInterrupt:
        warn("interrupted; everything that was started has been stopped")
        return launch.INTERRUPTED
    except OSError as error:
        warn(reason(error))
        return 1
