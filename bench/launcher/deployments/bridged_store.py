"""--store with a bridge: the servers speak their own protocol, and each client reaches them through a program on its node.

    client -> loopback -> bridge, with the user's client library -> network -> servers

The bridge chooses the server of each key, so a client sees the whole store as one server.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from bench.launcher.command_line.arguments import Config
from bench.launcher.common.errors import LaunchError, UsageError
from bench.launcher.common.terminal import warn
from bench.launcher.deployments.described_store import DescribedStore
from bench.launcher.deployments.placement import Placement
from bench.launcher.deployments.replicated_store import ReplicatedStore
from bench.launcher.deployments.servers import Servers
from bench.launcher.faults.events import Event
from bench.launcher.machines import preflight, scripts
from bench.launcher.machines.nodes import Node
from bench.launcher.machines.shell import Shell, on_all
from bench.launcher.machines.site import Site, endpoint
from bench.launcher.other_stores.store_description import filled
from bench.launcher.programs import queries
from bench.launcher.programs.names import CLIENT_BINARY
from bench.launcher.supervision.program import Program, again
from bench.launcher.supervision.supervisor import CONTRACT, NodeFailed

LOOPBACK = "127.0.0.1"
PORTS_TRIED = 3
BRIDGED_SERVERS = "--bridged-servers"
# The exit code of `run-store --probe-store` if the bridge runs, but the store does not serve.
STORE_FAILS = 3
# The time limit for that probe, after the bridge's start.
PROBE_SECS = 60
KILL_SECS = 15


class BridgedStore(DescribedStore):
    @staticmethod
    def fits(config: Config) -> bool:
        return bool(config.store and config.store.bridge)

    def title(self, servers: int) -> str:
        return f"{super().title(servers)} behind bridges"

    def assign_flags(self, programs: Path, servers: int, clients: int) -> Config:
        client = programs / CLIENT_BINARY
        if not queries.takes(client, (*self.address_flags([LOOPBACK]), BRIDGED_SERVERS, LOOPBACK)):
            raise UsageError(f"{client} knows no bridges: use a client of 0.1.3 or later")
        if self.config.shards or self.config.placement == "modulo":
            raise UsageError(f"the bridge of {self.store.name} chooses the server of each key: leave out --placement and --assignment")
        return super().assign_flags(programs, servers, clients)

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

    def _bridge(self, sites: list[Site], hosts: Sequence[str], site: Site, is_probe: bool = False) -> Program:
        """The bridge beside the client of `site`. `sites` are those of all nodes."""
        values = {
            "address": LOOPBACK,
            "port": site.bridge_port,
            "host": _bridge_host(site),
            "hosts": ",".join(hosts),
            "index": site.node.index - len(hosts),
        }
        restarts = int(is_probe)
        command = [*site.wrapper, site.binary, "run-store", "--bridge", *self.address_flags([_bridge_host(site)])]
        command += ["--ready-secs", str(self.store.ready_secs), "--scratch", site.store_directory]
        command += ["--only-listens", "--probe-store"] if is_probe else []
        command += ["--resources-file", f"{site.directory}/{again(restarts)}bridge-resources-{site.node.name}.csv"]
        command += ["--", *filled(self.store.bridge, values)]
        node = replace(site.node, role="bridge")
        return Program(node, f"{site.store_directory}/files", tuple(command), restarts, runs_store=True)

    def client_flags(self, sites: list[Site], hosts: Sequence[str]) -> list[str]:
        # A bridge may hang up while a server is away. The client then waits for it as for a shard that restarts.
        waits = ["--restarted-shards", "0"] if self.config.events else []
        return [*self.identity_flags(sites), BRIDGED_SERVERS, ",".join(hosts), *waits]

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
        found = []
        only_clients_failed = all(failure.node.role == "client" for failure in failures)
        unserved = (failure.node for failure in failures if only_clients_failed and _was_unserved(servers, failure))
        client = next(unserved, None)
        if client and supervisor.runs(replace(client, role="bridge")):
            found += self._probe_store(servers, client)
        known = {failure.node for failure in (*failures, *found)}
        others = [program.node for program in servers.plan.bridges if program.node not in known]
        codes = supervisor.stop(others)
        return [*found, *(supervisor.ended_badly(node, code) for node, code in codes.items() if code not in (0, STORE_FAILS))]

    def _probe_store(self, servers: Servers, client: Node) -> list[NodeFailed]:
        """Replaces the bridge of a client that got no service, and tries the store through the new one.

        Returns a failure of the old bridge, unless the store fails the new one too.
        """
        supervisor = servers.supervisor
        site = _with_bridge_port(servers.shell_of(client), servers.site_of(client))
        probe = self._bridge(servers.sites, servers.plan.hosts, site, is_probe=True)
        replaced = supervisor.failure(probe.node, "probably hangs, or has lost its connections: the store still serves a new bridge")
        in_doubt = supervisor.failure(probe.node, "or the store has stopped serving, and a new bridge could not try the store")
        with suppress(LaunchError):  # it has just ended
            supervisor.end(probe.node, "KILL")
        supervisor.await_end(probe.node, KILL_SECS)
        servers.start(probe)
        code = supervisor.await_end(probe.node, self.ready_secs + PROBE_SECS)
        if code == STORE_FAILS:
            warn(str(supervisor.failure(probe.node, "was replaced, and the store does not serve the new bridge either")))
            return []
        return [replaced if code == 0 else in_doubt]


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


def _was_unserved(servers: Servers, failure: NodeFailed) -> bool:
    """Whether a client has failed because its bridge no longer answered it, or only with errors."""
    if failure.kind == CONTRACT:
        return False
    path = f"{servers.site_of(failure.node).directory}/client-{failure.node.name}/summary.json"
    try:
        (text,) = scripts.parse_output(servers.shell_of(failure.node).run(scripts.ask_programs([("cat", path)])))
        return bool(json.loads(text).get("has_store_failed"))
    except (LaunchError, ValueError):  # the client has ended before the run, and its own message names the bridge's address
        return False
