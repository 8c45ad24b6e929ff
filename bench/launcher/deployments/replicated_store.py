"""--store redis-replicated and the like: servers of another store that all hold the same records."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from bench.launcher.command_line.arguments import Config
from bench.launcher.deployments import cluster
from bench.launcher.deployments.cluster_admin import Cluster
from bench.launcher.deployments.described_store import DescribedStore
from bench.launcher.deployments.placement import Placement
from bench.launcher.deployments.replica_set import ReplicaSet
from bench.launcher.deployments.servers import Servers
from bench.launcher.faults.event_runner import Members
from bench.launcher.faults.events import Event
from bench.launcher.machines.nodes import Node
from bench.launcher.machines.shell import Shell
from bench.launcher.machines.site import Site, endpoint
from bench.launcher.other_stores.known_stores import SENTINEL
from bench.launcher.other_stores.store_description import Replication, StoreDescription
from bench.launcher.programs.names import SERVER_BINARY
from bench.launcher.supervision.program import Program

# A sentinel needs a file that it can rewrite. $0 is the program, and $1 the file's text.
START_SENTINEL = 'printf %s "$1" >sentinel.conf && exec "$0" sentinel.conf --sentinel'


class ReplicatedStore(DescribedStore):
    @staticmethod
    def fits(config: Config) -> bool:
        return config.replication is not None

    @property
    def replication(self) -> Replication:
        assert self.store.replication  # `fits` has seen it
        return self.store.replication

    def event_refusal(self, event: Event) -> str | None:
        return member_event_refusal(event, self.replication.members)

    def placed(self, programs: Path, servers: dict[Shell, Site]) -> tuple[Placement, Config]:
        return Placement(None), self.config

    def placeholders(self, sites: list[Site], hosts: Sequence[str], index: int) -> dict[str, object]:
        peers = self.peers(sites)
        return super().placeholders(sites, hosts, index) | {
            "peers": ",".join(peers),
            "urls": ",".join(f"m{number}=http://{peer}" for number, peer in enumerate(peers)),
            "first_address": sites[0].address,
            "first_port": hosts[0].rpartition(":")[2],
        }

    def description_of(self, index: int) -> StoreDescription:
        return replace(self.store, command=(*self.store.command, *self.replication.follower)) if index else self.store

    def peers(self, sites: list[Site]) -> tuple[str, ...]:
        return tuple(endpoint(site.address, site.peer_port or 0) for site in sites)

    def sentinels(self, sites: list[Site], hosts: Sequence[str]) -> tuple[Program, ...]:
        programs = []
        for index, site in enumerate(sites if self.replication.has_sentinels else ()):
            values = self.placeholders(sites, hosts, index)
            text = SENTINEL.format(**values, down_after_millis=self.config.down_after_millis)
            command = (*site.wrapper, "sh", "-c", START_SENTINEL, self.store.command[0], text)
            programs.append(Program(replace(site.node, role="sentinel"), site.store_directory, command))
        return tuple(programs)

    def client_flags(self, sites: list[Site], hosts: Sequence[str]) -> list[str]:
        return self.identity_flags(sites)

    def late_client_flags(self, servers: Servers) -> list[str]:
        return [*self.leader_flags(servers), *super().late_client_flags(servers)]

    def shards(self, servers: Servers) -> list[Node]:
        return servers.nodes[:1]

    def start(self, servers: Servers) -> None:
        super().start(servers)
        self.await_members(servers)

    def await_members(self, servers: Servers) -> None:
        plan = servers.plan
        # A sentinel that finds no replicas at its start asks again only after 10 s.
        ReplicaSet(self.store.protocol, plan.hosts, ()).await_whole(servers.supervisor)
        for program in plan.sentinels:
            servers.start(program)
        if plan.sentinels:
            ReplicaSet(self.store.protocol, plan.hosts, plan.peers).await_whole(servers.supervisor)

    def members(self, servers: Servers) -> Members:
        return ReplicaSet(self.store.protocol, servers.plan.hosts, ())

    def before_stop(self, servers: Servers, has_failures: bool) -> None:
        servers.kill()


class RespCluster(ReplicatedStore):
    """A batchkv cluster that the clients reach by its Redis port."""

    has_admin = True

    @staticmethod
    def fits(config: Config) -> bool:
        return bool(config.store and config.store.replication and SERVER_BINARY in config.store.files)

    def await_members(self, servers: Servers) -> None:
        cluster.await_complete(self.members(servers), servers)

    def members(self, servers: Servers) -> Cluster:
        return Cluster.of(self.replication.members, servers.plan, servers.sites[0], servers.shells[0])

    def before_stop(self, servers: Servers, has_failures: bool) -> None:
        cluster.keep_last_status(self.members(servers), servers.record)
        servers.kill()


def member_event_refusal(event: Event, members: int) -> str | None:
    targets = ("leader", "follower", *map(str, range(members)))
    if event.action in ("kill", "stop", "pause") and event.target in targets:
        return None
    return f"this store takes kill, stop, pause, with the targets {', '.join(targets)}"
