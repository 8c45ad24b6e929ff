"""--store with members, such as redis-replicated: servers of another store that all hold the same records."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from bench.launcher.command_line.arguments import Config
from bench.launcher.common.errors import UsageError
from bench.launcher.common.flag_words import flag_value
from bench.launcher.deployments import cluster
from bench.launcher.deployments.cluster_admin import WHOLE_SECS, Cluster
from bench.launcher.deployments.described_store import DescribedStore
from bench.launcher.deployments.placement import Placement
from bench.launcher.deployments.replica_set import NO_ROLES, ReplicaSet
from bench.launcher.deployments.servers import Servers
from bench.launcher.faults import events
from bench.launcher.faults.event_runner import Members
from bench.launcher.faults.events import Event
from bench.launcher.machines.nodes import Node
from bench.launcher.machines.shell import Shell
from bench.launcher.machines.site import Site, endpoint
from bench.launcher.other_stores.known_stores import SENTINEL
from bench.launcher.other_stores.store_description import Replication, StoreDescription
from bench.launcher.programs.names import SERVER_BINARY
from bench.launcher.supervision.program import Program
from plots.summary import FIRST_LEADER, MEMBERS

# A sentinel needs a file that it can rewrite. $0 is the program, and $1 the file's text.
START_SENTINEL = 'printf %s "$1" >sentinel.conf && exec "$0" sentinel.conf --sentinel'
# How long the launcher looks for the leader if no event names it. After that the client searches, and explains a failure.
LEADER_SECS = 5


class ReplicatedStore(DescribedStore):
    has_members = True
    has_peer_ports = True

    @staticmethod
    def fits(config: Config) -> bool:
        return config.replication is not None

    @property
    def replication(self) -> Replication:
        assert self.store.replication  # `fits` has seen it
        return self.store.replication

    @property
    def may_tell_roles(self) -> bool:
        """Whether the launcher may ask the members for their roles."""
        words = [*self.config.client_args, *(word for words in self.config.passed_on for word in words)]
        options = [*self.store.options, *(flag_value(words, "--target-options") or "").split(",")]
        return self.store.protocol == "etcd" or (self.store.protocol == "redis" and "minimal" not in options)

    def store_record(self, programs: Path) -> dict[str, object]:
        return super().store_record(programs) | {MEMBERS: str(self.replication.members)}

    def event_refusal(self, event: Event) -> str | None:
        if event.has_role and not self.may_tell_roles:
            return "members tell no roles over memcached's protocol, or with the option minimal: name one by its number"
        return member_event_refusal(event, self.replication.members)

    def placed(self, programs: Path, servers: dict[Shell, Site]) -> tuple[Placement, Config]:
        return Placement(None), self.config

    def placeholders(self, sites: list[Site], hosts: Sequence[str], index: int) -> dict[str, object]:
        peers = self.peers(sites)
        return super().placeholders(sites, hosts, index) | {
            "peers": ",".join(peers),
            "hosts": ",".join(hosts),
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
        stale = ["--stale-members"] if self.store.allows_stale_reads else []
        return [*self.identity_flags(sites), "--store-members", ",".join(hosts), *stale]

    def late_client_flags(self, servers: Servers) -> list[str]:
        first = int(str((servers.record.store or {}).get(FIRST_LEADER, 0)))
        return [*self.leader_flags(servers, first), *self.memory_flags(servers)]

    def shards(self, servers: Servers) -> list[Node]:
        return servers.nodes[:1]

    def start(self, servers: Servers) -> None:
        super().start(servers)
        self.await_members(servers)

    def await_members(self, servers: Servers) -> None:
        plan = servers.plan
        members = ReplicaSet(self.store.protocol, plan.hosts, ())
        if self.replication.follower:
            # A sentinel that finds no replicas at its start asks again only after 10 s.
            members.await_whole(servers.supervisor)
        for program in plan.sentinels:
            servers.start(program)
        if plan.sentinels:
            ReplicaSet(self.store.protocol, plan.hosts, plan.peers).await_whole(servers.supervisor)
        if self.may_tell_roles:
            self._await_leader(members, servers)

    def _await_leader(self, members: ReplicaSet, servers: Servers) -> None:
        """Raises a UsageError if an event names a role, and no member claims to lead."""
        with_role = next((event for event in self.config.events if event.has_role), None)
        is_needed = with_role or self.store.protocol == "etcd"
        leader = members.await_leader(servers.supervisor, WHOLE_SECS if is_needed else LEADER_SECS)
        if leader is None and with_role:
            raise UsageError(f"--event {with_role.text!r}: no member claims to lead: {NO_ROLES}")
        # If all members claim to lead, their claims say nothing.
        if leader is not None and members.has_follower():
            _keep_leader(servers, leader)

    def members(self, servers: Servers) -> Members:
        return ReplicaSet(self.store.protocol, servers.plan.hosts, ())

    def before_stop(self, servers: Servers, has_failures: bool) -> None:
        if not self.keeps_results:
            servers.kill()


class RespCluster(ReplicatedStore):
    """A batchkv cluster that the clients reach by its Redis port."""

    has_admin = True

    @staticmethod
    def fits(config: Config) -> bool:
        return bool(config.store and config.store.replication and SERVER_BINARY in config.store.files)

    def await_members(self, servers: Servers) -> None:
        cluster.await_complete(self.members(servers), servers)
        _keep_leader(servers, self.leader(servers))

    def members(self, servers: Servers) -> Cluster:
        return Cluster.of(self.replication.members, servers.plan, servers.sites[0], servers.shells[0])

    def before_stop(self, servers: Servers, has_failures: bool) -> None:
        cluster.keep_last_status(self.members(servers), servers.record)
        servers.kill()


def _keep_leader(servers: Servers, leader: int) -> None:
    if servers.record.store:
        servers.record.store[FIRST_LEADER] = str(leader)


def member_event_refusal(event: Event, members: int) -> str | None:
    if event.action in events.OF_CLUSTERS or "directory" in event.targets:
        return "only batchkv's own cluster has partitions and a directory: use kill, stop, restart, pause, cut or slow"
    if any(target.isdigit() and int(target) >= members for target in event.targets):
        return f"there are the members 0 to {members - 1}"
    return None
