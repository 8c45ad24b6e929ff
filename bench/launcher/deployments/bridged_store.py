"""--store with a bridge: the servers speak their own protocol, and each client reaches them through a program on its node.

    client -> loopback -> bridge, with the user's client library -> network -> servers

The bridge chooses the server of each key, so a client sees the whole store as one server.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from bench.launcher.command_line.arguments import Config
from bench.launcher.common.errors import LaunchError, UsageError
from bench.launcher.deployments.described_store import DescribedStore
from bench.launcher.deployments.placement import Placement
from bench.launcher.deployments.replicated_store import ReplicatedStore
from bench.launcher.deployments.servers import Servers
from bench.launcher.faults.events import Event
from bench.launcher.machines import preflight, scripts
from bench.launcher.machines.nodes import Node
from bench.launcher.machines.shell import Shell, on_all
from bench.launcher.machines.site import Site, endpoint
from bench.launcher.other_stores import bridge_recheck
from bench.launcher.other_stores.store_description import filled
from bench.launcher.supervision.program import Program, again
from bench.launcher.supervision.supervisor import NodeFailed
from plots.summary import RECHECK, Summary

LOOPBACK = "127.0.0.1"
PORTS_TRIED = 3


class BridgedStore(DescribedStore):
    @staticmethod
    def fits(config: Config) -> bool:
        return bool(config.store and config.store.bridge)

    def title(self, servers: int) -> str:
        return f"{super().title(servers)} behind bridges"

    def assign_flags(self, programs: Path, servers: int) -> Config:
        if self.config.shards or self.config.placement == "modulo":
            raise UsageError(f"the bridge of {self.store.name} chooses the server of each key: leave out --placement and --assignment")
        return super().assign_flags(programs, servers)

    def store_record(self, programs: Path) -> dict[str, object]:
        return super().store_record(programs) | {"bridge": shlex.join(self.store.bridge)}

    def placed(self, programs: Path, servers: dict[Shell, Site]) -> tuple[Placement, Config]:
        return Placement(None), self.config

    @contextmanager
    def provided(self, programs: Path, shells: list[Shell], sites: list[Site]) -> Iterator[list[Site]]:
        with super().provided(programs, shells, sites) as with_files:
            site_of = dict(zip(shells, with_files))
            yield on_all(shells, lambda shell: _with_bridge_port(shell, site_of[shell]))

    @property
    def only_listens(self) -> bool:
        return True

    def bridges(self, sites: list[Site], hosts: Sequence[str]) -> tuple[Program, ...]:
        return tuple(self._bridge(sites, hosts, site) for site in sites[len(hosts) :])

    def _bridge(self, sites: list[Site], hosts: Sequence[str], site: Site, is_recheck: bool = False) -> Program:
        """The bridge beside the client of `site`. `sites` are those of all nodes."""
        values = {
            "address": LOOPBACK,
            "port": site.bridge_port,
            "host": _bridge_host(site),
            "hosts": ",".join(hosts),
            # With the old bridge's id, a store might drop the new bridge's requests as duplicates.
            "index": len(sites) - len(hosts) if is_recheck else site.node.index - len(hosts),
        }
        restarts = int(is_recheck)
        command = [*site.wrapper, site.binary, "run-store", "--bridge", *self.address_flags([_bridge_host(site)])]
        command += self.runner_flags(site, self.store)
        command += ["--only-listens", "--recheck-store"] if is_recheck else []
        command += ["--resources-file", f"{site.directory}/{again(restarts)}bridge-resources-{site.node.name}.csv"]
        command += ["--", *filled(self.store.bridge, values)]
        node = replace(site.node, role="bridge")
        return Program(node, f"{site.store_directory}/files", tuple(command), restarts, runs_store=True)

    def client_flags(self, sites: list[Site], hosts: Sequence[str]) -> list[str]:
        # A bridge may hang up while a server is away. The client then waits for it as for a shard that restarts.
        waits = ["--restarted-shards", "0"] if self.config.events else []
        return [*self.identity_flags(sites), "--bridged-servers", ",".join(hosts), *waits]

    def own_client_flags(self, site: Site) -> list[str]:
        return self.address_flags([_bridge_host(site)])

    def start(self, servers: Servers) -> None:
        super().start(servers)
        try:
            servers.start_and_await(servers.plan.bridges, self.ready_secs)
        except NodeFailed as failure:
            if failure.node.role == "bridge":
                _check_servers_survived(servers)
            raise

    def stop_bridges(self, servers: Servers, failures: list[NodeFailed]) -> list[NodeFailed]:
        supervisor = servers.supervisor
        failed = [failure.node for failure in failures]
        found = []
        # The recheck is needed only if no failed server or bridge explains the clients' failures.
        if all(node.role == "client" for node in failed):
            found = self._recheck(servers, failed)
        known = {*failed, *(failure.node for failure in found)}
        for node, code in supervisor.stop([program.node for program in servers.plan.bridges]).items():
            if code != 0 and node not in known and not supervisor.restarts(node):
                found.append(supervisor.ended_badly(node, code))
        return found

    def _recheck(self, servers: Servers, failed_clients: list[Node]) -> list[NodeFailed]:
        """Keeps the result in the run's record, and returns the failure of a bridge that has stopped serving."""
        summaries = {client: _summary_on_node(servers, client) for client in failed_clients}
        client = bridge_recheck.choose_client(summaries)
        if client is None:
            return []
        shell = servers.shell_of(client)
        site = _with_bridge_port(shell, servers.site_of(client))
        bridge = self._bridge(servers.sites, servers.plan.hosts, site, is_recheck=True)
        result, failures = bridge_recheck.recheck(servers.supervisor, shell, bridge, summaries[client], self.ready_secs)
        if servers.record.store:
            servers.record.store[RECHECK] = result
        return failures


class BridgedMembers(BridgedStore, ReplicatedStore):
    """The bridge's library searches for the leader."""

    @staticmethod
    def fits(config: Config) -> bool:
        return BridgedStore.fits(config) and ReplicatedStore.fits(config)

    @property
    def may_tell_roles(self) -> bool:
        return False

    def event_refusal(self, event: Event) -> str | None:
        if event.has_role:
            return "members behind a bridge tell no roles: name one by its number"
        return super().event_refusal(event)

    def late_client_flags(self, servers: Servers) -> list[str]:
        return self.memory_flags(servers)


def _bridge_host(site: Site) -> str:
    return endpoint(LOOPBACK, site.bridge_port or 0)


def _with_bridge_port(shell: Shell, site: Site) -> Site:
    """A client's site gets a free port of its node's loopback address. Raises a LaunchError."""
    if site.node.role != "client":
        return site
    port = preflight.free_port(shell, LOOPBACK, preflight.local_ports(PORTS_TRIED))
    if port is None:
        raise LaunchError(f"{shell.node.label}: found no free port for the bridge")
    return replace(site, bridge_port=port)


def _check_servers_survived(servers: Servers) -> None:
    """Stops the servers. Raises a NodeFailed if one had ended by itself, which explains a bridge that did not start."""
    for node, code in servers.supervisor.stop(servers.nodes).items():
        if code != 0:
            raise servers.supervisor.ended_badly(node, code)


def _summary_on_node(servers: Servers, client: Node) -> Summary:
    """Empty if the client has ended before the run, or if its node is lost. The client's own failure reports both."""
    path = f"{servers.site_of(client).directory}/client-{client.name}/summary.json"
    try:
        (text,) = scripts.parse_output(servers.shell_of(client).run(scripts.ask_programs([("cat", path)])))
        return json.loads(text)
    except (LaunchError, ValueError):
        return {}
