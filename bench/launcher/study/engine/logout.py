"""Keeps a study running after its user has logged out, with or without nohup.

A logout sends SIGHUP, removes the agent of `ssh -A`, and closes the terminal. `terminal` copes with the last.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Sequence
from contextlib import AbstractContextManager

from bench.launcher.command_line.arguments import Config
from bench.launcher.common.terminal import say
from bench.launcher.deployments import kinds
from bench.launcher.machines import ssh_masters
from bench.launcher.machines.nodes import Node
from bench.launcher.run import preparation


def announce(duration: str) -> None:
    """Tells a study's duration, and how to stop it once its terminal is gone."""
    say(f"the runs take about {duration}, and go on if you log out; Ctrl-C or `kill {os.getpid()}` stops them")


def ignore_hangups() -> None:
    """Applies to all later children, too."""
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    # An ssh that uses a master installs its own handler even under nohup, but it keeps the mask.
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGHUP])


def connected(runs: Sequence[Config]) -> AbstractContextManager[None]:
    """Keeps connections to the nodes of these runs. Enter it before the build, during which a user may log out."""
    nodes = [node for config in runs for node in _remote_nodes(config)]
    options = dict.fromkeys(option for config in runs for option in config.ssh_options)
    return ssh_masters.opened(nodes, tuple(options))


def _remote_nodes(config: Config) -> list[Node]:
    hosts = [] if config.kubernetes else preparation.find_hosts(config)
    if not hosts:
        return []
    return kinds.choose(config).roles(hosts)
