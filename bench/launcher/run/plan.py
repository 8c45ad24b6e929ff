"""Pure: the deployment and the nodes' answers -> the command of every node."""

from __future__ import annotations

from bench.launcher.command_line.flags import fault_flags
from bench.launcher.deployments.deployment import Deployment
from bench.launcher.faults.events import added
from bench.launcher.machines.certificates import client_access
from bench.launcher.machines.site import Site, endpoint, thread_flags
from bench.launcher.supervision.program import Plan, Program

SERVER_PORT = 8080


def server_ports(addresses: list[str], port: int | None) -> list[int]:
    """The port of each server: the requested one, counted up for servers that share an address."""
    first = SERVER_PORT if port is None else port
    return [first + addresses[:index].count(address) for index, address in enumerate(addresses)]


def make_plan(deployment: Deployment, sites: list[Site], ports: list[int], barrier_port: int) -> Plan:
    """The commands of a run. `ports` holds one port per server, in the order of the nodes."""
    server_sites = [site for site in sites if site.node.role == "server"]
    client_sites = [site for site in sites if site.node.role == "client"]
    hosts = tuple(endpoint(site.address, port) for site, port in zip(server_sites, ports, strict=True))
    founders = len(hosts) - added(deployment.config.events)
    given = deployment.config.client_args
    to_servers = [*deployment.client_flags(server_sites, hosts[:founders]), *fault_flags(deployment.config)]
    clients = []
    for index, site in enumerate(client_sites):
        command = [*site.wrapper, site.binary, *given, *thread_flags(site, given), *to_servers, *deployment.own_client_flags(site)]
        command += ["--client", f"{index}/{len(client_sites)}"]
        if len(client_sites) > 1:
            command += ["--barrier", endpoint(client_sites[0].address, barrier_port)]
        command += ["--output", f"{site.directory}/client-{site.node.name}", *client_access(site)]
        clients.append(Program(site.node, site.directory, tuple(command)))
    return Plan(
        servers=tuple(deployment.server(server_sites, hosts, index) for index in range(len(hosts))),
        clients=tuple(clients),
        hosts=hosts,
        founders=founders,
        peers=deployment.peers(server_sites),
        sentinels=deployment.sentinels(server_sites, hosts),
        bridges=deployment.bridges(sites, hosts),
    )
