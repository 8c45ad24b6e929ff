"""The steps before a run touches a node: it chooses the nodes, builds the programs, and lets them check their flags."""

from __future__ import annotations

import resource
import shutil
from dataclasses import replace
from pathlib import Path

from bench.launcher.command_line import flags, unknown_flags
from bench.launcher.command_line.arguments import Config
from bench.launcher.common.errors import LaunchError, UsageError
from bench.launcher.common.system_packages import install_command
from bench.launcher.deployments.deployment import Deployment
from bench.launcher.faults import events, isolation
from bench.launcher.machines import cloudlab
from bench.launcher.machines.nodes import Host, Node, parse_hosts_file
from bench.launcher.machines.preflight import Programs
from bench.launcher.programs import queries, tools, versions
from bench.launcher.programs.names import ADMIN_BINARY, CLIENT_BINARY, SERVER_BINARY

# The open files per node (its pipes and processes), and those that Python and the build need.
FILES_PER_NODE = 8
FILES_BESIDE_NODES = 64
FILES_MAX = 1 << 16


def prepare(deployment: Deployment) -> tuple[Deployment, list[Node], Programs]:
    """The deployment with the flags of each program, its nodes, and the programs. Raises a LaunchError."""
    config = deployment.config
    nodes = choose_nodes(deployment)
    fit_open_files(len(nodes))
    clients = sum(node.role == "client" for node in nodes)
    founders = len(nodes) - clients - events.added(config.events)
    deployment.check_server_count(founders)
    is_local = nodes[0].host is None
    events.check_each(config.events, deployment.event_refusal)
    events.check_nodes(config.events, founders, clients, links_change=config.has_namespaces or not is_local)
    # The machines of an experiment have the cores to build everything, and runs of all kinds before them.
    minimal = is_local and deployment.fits_minimal_build and not config.tls
    deployment, programs = prepare_programs(deployment, founders, minimal)
    events.check_window(config.events, flags.window_secs(deployment.config))
    return deployment, nodes, programs


def find_hosts(config: Config) -> list[Host]:
    """The machines of the run; empty if all programs run on this one."""
    if config.hosts_file:
        return parse_hosts_file(config.hosts_file)
    return [] if config.local or config.testbed else list(cloudlab.discover())


def choose_nodes(deployment: Deployment) -> list[Node]:
    config = deployment.config
    hosts = find_hosts(config)
    nodes = deployment.roles([None] * config.testbed.nodes if config.testbed else hosts)
    if config.has_namespaces:
        if hosts:
            raise UsageError("--isolate is for servers of this machine: add --local")
        if config.colocate and any(event.action in events.OF_LINKS for event in config.events):
            raise UsageError(
                "with --colocate a server and a client share each link, so events cannot change it: leave one out"
            )
        isolation.check("--testbed" if config.testbed else "--isolate")
    if hosts and shutil.which("ssh") is None:
        raise LaunchError(f"ssh is missing: {install_command('openssh-client')}")
    return nodes


def fit_open_files(nodes: int) -> None:
    """Raises the soft limit of open files. Raises a LaunchError if even the hard limit is too low."""
    needed = FILES_BESIDE_NODES + FILES_PER_NODE * nodes
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    most = FILES_MAX if hard == resource.RLIM_INFINITY else min(hard, FILES_MAX)
    if soft != resource.RLIM_INFINITY and soft < most:
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, hard))
    if hard != resource.RLIM_INFINITY and hard < needed:
        raise LaunchError(
            f"{nodes} nodes need {needed} open files here, but {hard} are allowed: "
            f"raise the hard limit (`ulimit -Hn`), or take fewer nodes"
        )


def prepare_programs(deployment: Deployment, servers: int, minimal: bool) -> tuple[Deployment, Programs]:
    """The run's programs, with all parts that its flags need, and the flags of each. `minimal`: see `tools.build`."""
    try:
        programs = find_programs(deployment, minimal)
        return with_flags(deployment, programs.directory, servers), programs
    except queries.PartMissing:
        programs = find_programs(deployment, minimal=False)
        return with_flags(deployment, programs.directory, servers), programs


def find_programs(deployment: Deployment, minimal: bool) -> Programs:
    """The launcher's own programs, or those of --bin-dir. `minimal`: see `tools.build`."""
    config = deployment.config
    needed = (SERVER_BINARY, CLIENT_BINARY, *([ADMIN_BINARY] if deployment.has_admin or config.tls else []))
    if config.bin_dir:
        versions.check_bin_dir(config.bin_dir, needed if deployment.server_program else [CLIENT_BINARY])
    directory = config.bin_dir.resolve() if config.bin_dir else tools.own_programs(needed, minimal)
    return Programs(directory, deployment.has_admin, deployment.server_program or CLIENT_BINARY)


def with_flags(deployment: Deployment, programs: Path, servers: int) -> Deployment:
    """The deployment with each flag at the program that takes it, and with the client's settings."""
    assigned = replace(deployment, config=deployment.assign_flags(programs, servers))
    client = programs / CLIENT_BINARY
    unknown_flags.check(client, assigned.checked_client_flags)
    settings = queries.client_settings(client, assigned.checked_client_flags)
    return replace(assigned, config=replace(assigned.config, client_settings=settings))
