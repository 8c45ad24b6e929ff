"""Checks that the nodes have the system's programs that runs need, before the first of these runs."""

from __future__ import annotations

from collections.abc import Iterable

from bench.launcher.command_line.arguments import Config
from bench.launcher.deployments.deployment import Deployment
from bench.launcher.faults import events, node_links
from bench.launcher.machines import preflight
from bench.launcher.machines.nodes import Host, Node
from bench.launcher.machines.shell import Shell, on_all, shell_for


def check(runs: Iterable[tuple[Deployment, list[Node]]]) -> None:
    """Asks each machine once for each need of these runs. Raises a UsageError that says how to install a missing program."""
    for_links: dict[Host | None, Shell] = {}
    for_stores: dict[tuple[str, ...], dict[Host | None, Shell]] = {}
    for deployment, nodes in runs:
        config = deployment.config
        shells = [shell_for(node, config.ssh_options) for node in nodes]
        servers = [shell for shell in shells if shell.node.role == "server"]
        if changes_nodes(config):
            for_links |= {shell.node.host: shell for shell in shells[: linked(config, len(servers))]}
        if names := deployment.system_program_names:
            for_stores.setdefault(names, {}).update({shell.node.host: shell for shell in servers})
    node_links.check(list(for_links.values()))
    for names, by_host in for_stores.items():
        _require_on_all(list(by_host.values()), names)


def _require_on_all(shells: list[Shell], names: tuple[str, ...]) -> None:
    on_all(shells, lambda shell: preflight.require_program(shell, *names))


def changes_nodes(config: Config) -> bool:
    """Whether events cut or slow the network of other machines."""
    return not config.has_namespaces and any(event.action in events.OF_LINKS for event in config.events)


def linked(config: Config, servers: int) -> int | None:
    """The number of nodes whose links change; None for all."""
    return None if events.cut_clients(config.events) else servers
