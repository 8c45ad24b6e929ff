"""Chooses the deployment of a command line."""

from __future__ import annotations

from bench.launcher.command_line.arguments import Config
from bench.launcher.deployments.bridged_store import BridgedMembers, BridgedStore
from bench.launcher.deployments.cluster import BatchkvCluster
from bench.launcher.deployments.deployment import Deployment
from bench.launcher.deployments.described_store import DescribedStore
from bench.launcher.deployments.replicated_store import ReplicatedStore, RespCluster
from bench.launcher.deployments.running_store import RunningStore
from bench.launcher.deployments.single_servers import SingleServers

# The first that fits is taken, so a special kind precedes a general one.
KINDS: tuple[type[Deployment], ...] = (
    RunningStore, BridgedMembers, BridgedStore, RespCluster, ReplicatedStore, DescribedStore, BatchkvCluster, SingleServers,
)  # fmt: skip


def choose(config: Config) -> Deployment:
    return next(kind(config) for kind in KINDS if kind.fits(config))
