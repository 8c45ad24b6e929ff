"""--replicas: a cluster of batchkv's servers."""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from bench.launcher.command_line.arguments import Config
from bench.launcher.common.errors import LaunchError
from bench.launcher.common.flag_words import without_flags
from bench.launcher.common.terminal import say, warn
from bench.launcher.deployments.cluster_admin import Cluster
from bench.launcher.deployments.own_servers import OwnServers, own_server
from bench.launcher.deployments.servers import Servers
from bench.launcher.faults import events
from bench.launcher.machines.site import Site
from bench.launcher.result_files.run_record import Record
from bench.launcher.supervision.program import Program

# The flags that only a cluster's first server gets; further servers learn their values from it.
FOUNDING_FLAGS = ("--partitions",)
# The files with the cluster's status, from before the clients began and after they ended.
STATUS_BEGIN = "cluster-begin.json"
STATUS_END = "cluster-end.json"


class BatchkvCluster(OwnServers):
    has_admin = True
    has_peer_ports = True

    @staticmethod
    def fits(config: Config) -> bool:
        return config.replicas is not None

    @property
    def replicas(self) -> int:
        return self.config.replicas or 1

    def title(self, servers: int) -> str:
        return f"{servers} server(s) (a cluster, --replicas {self.replicas})"

    def check_server_count(self, servers: int) -> None:
        super().check_server_count(servers)
        if servers < self.replicas:
            warn(
                f"--replicas {self.replicas} needs as many servers, but there are {servers}: the cluster "
                "runs with fewer replicas, and reports them as missing. Use more servers or nodes, or --colocate"
            )

    @property
    def fits_minimal_build(self) -> bool:
        return False

    def first_server_flags(self, servers: int) -> tuple[str, ...]:
        return ("--cluster", "--bootstrap", "--replicas", str(self.replicas))

    def cluster_record(self) -> dict[str, object]:
        return {"replicas": self.replicas, "server_args": shlex.join(self.config.server_args)}

    def server(self, sites: list[Site], hosts: Sequence[str], index: int, restarts: int = 0) -> Program:
        """A server that returns is a new member, or with a data directory the old one."""
        given = self.config.server_args
        if restarts or index >= len(hosts) - events.added(self.config.events):
            words = joining_args(given, [host for host in hosts if host != hosts[index]])
        elif index > 0:
            words = joining_args(given, [hosts[0]])
        else:
            words = (*given, *self.first_server_flags(len(hosts)))
        return own_server(sites[index], [*words, "--listen", hosts[index]], restarts)

    def start(self, servers: Servers) -> None:
        # One after another, because the cluster numbers them in the order in which they join.
        for program in servers.plan.servers[: servers.plan.founders]:
            servers.start_and_await([program])
        await_complete(self.members(servers), servers)

    def members(self, servers: Servers) -> Cluster:
        return Cluster.of(self.replicas, servers.plan, servers.sites[0], servers.shells[0])

    def before_stop(self, servers: Servers, has_failures: bool) -> None:
        keep_last_status(self.members(servers), servers.record)


def joining_args(server_args: tuple[str, ...], seeds: list[str]) -> tuple[str, ...]:
    """The flags of a server that joins the cluster of `seeds`. Without seeds, it can only return as the member that
    it was.
    """
    return (*without_flags(server_args, FOUNDING_FLAGS), "--cluster", *(("--join", ",".join(seeds)) if seeds else ()))


def await_complete(cluster: Cluster, servers: Servers) -> None:
    moving = cluster.await_whole(servers.supervisor)
    say(f"the cluster of {cluster.founders} server(s) is complete")
    if moving:
        warn(f"the cluster is not balanced yet, which can slow the run down: {moving}")
    _keep_status(cluster, servers.record, "status_begin", STATUS_BEGIN)


def keep_last_status(cluster: Cluster, record: Record) -> None:
    try:
        _keep_status(cluster, record, "status_end", STATUS_END)
    except LaunchError as error:
        warn(f"the cluster's status at the end is not known: {error}")


def _keep_status(cluster: Cluster, record: Record, key: str, file: str) -> None:
    cluster.keep_status(record.run_dir / file)
    if record.cluster:
        record.cluster |= {key: file}
