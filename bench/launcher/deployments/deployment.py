"""What a run deploys. The launcher asks a Deployment, and never which kind it is.

The methods are in the order of a run. Their defaults suit a store that is not batchkv.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import ClassVar

from bench.launcher.command_line import flags
from bench.launcher.command_line.arguments import Config
from bench.launcher.common.errors import UsageError
from bench.launcher.deployments.placement import Placement
from bench.launcher.deployments.servers import Servers
from bench.launcher.faults import events
from bench.launcher.faults.event_runner import Members
from bench.launcher.faults.events import Event
from bench.launcher.machines.nodes import Host, Node, assign_roles, colocate_roles
from bench.launcher.machines.shell import Shell
from bench.launcher.machines.site import Site
from bench.launcher.programs.names import CLIENT_BINARY
from bench.launcher.supervision.program import Program
from bench.launcher.supervision.supervisor import NodeFailed


@dataclass(frozen=True)
class Deployment(ABC):
    config: Config

    # The program on a server's node; None if the launcher starts no server.
    server_program: ClassVar[str | None] = CLIENT_BINARY
    # Whether the servers are members of a batchkv cluster, so that batchkv-admin reaches them.
    has_admin: ClassVar[bool] = False
    # Whether the servers are the members of a store from a description, or of a known one.
    has_members: ClassVar[bool] = False
    # Whether the servers connect to each other.
    has_peer_ports: ClassVar[bool] = False
    # Whether the message about a killed server suggests --replicas.
    advises_replicas: ClassVar[bool] = False
    # The reason that a rehearsal has no projection; empty if it may have one.
    projection_obstacle: ClassVar[str] = "it is unknown how another store scales to the cores of a real node"

    @staticmethod
    @abstractmethod
    def fits(config: Config) -> bool:
        """Whether a command line asks for this kind."""

    @abstractmethod
    def title(self, servers: int) -> str:
        """The servers in the first line of a run; empty if it starts none."""

    def roles(self, machines: Sequence[Host | None]) -> list[Node]:
        """Raises a UsageError if the machines are too few."""
        config = self.config
        assign = colocate_roles if config.colocate else assign_roles
        return assign(machines, config.servers, config.clients, config.replicas, events.added(config.events))

    def check_server_count(self, servers: int) -> None:
        """`servers` run from the start. Raises a UsageError if they are too few."""
        if servers < 1:
            added = events.added(self.config.events)
            raise UsageError(f"{added} of the servers are added later, so none runs at the start")

    def event_refusal(self, event: Event) -> str | None:
        """The reason that these servers cannot have an event, with the cure."""
        return None

    @property
    def fits_minimal_build(self) -> bool:
        """Whether the run needs none of the server's optional parts, as far as its kind shows."""
        return True

    @property
    def system_program_names(self) -> tuple[str, ...]:
        """The names of the program that the user must have installed on each server's node; any one suffices."""
        return ()

    def assign_flags(self, programs: Path, servers: int) -> Config:
        """Gives each flag to the program that takes it. Raises a UsageError with the program's own objection."""
        return flags.assign(self.config, lambda _: True, lambda _: False, self.added_client_flags)

    def added_client_flags(self, given: list[str]) -> list[str]:
        """The flags that follow the user's."""
        return []

    @property
    def checked_client_flags(self) -> tuple[str, ...]:
        """The flags of a client that only checks them, before the servers have addresses."""
        return self.config.client_args

    def store_record(self, programs: Path) -> dict[str, object] | None:
        """The value of the key `store` in summary.json. Raises a UsageError if a file of the store is missing."""
        return None

    def cluster_record(self) -> dict[str, object] | None:
        """The value of the key `cluster` in run.json."""
        return None

    def check_address(self, node: Node, address: str) -> None:  # noqa: B027 (most kinds take any address)
        """Raises a UsageError if a server must not listen there."""

    def placed(self, programs: Path, servers: dict[Shell, Site]) -> tuple[Placement, Config]:
        """The owners of the partitions, and the flags with them."""
        return Placement(None), self.config

    def provided(self, programs: Path, shells: list[Shell], sites: list[Site]) -> AbstractContextManager[list[Site]]:
        """The sites, with the files that the servers need during the block."""
        return nullcontext(sites)

    def keeping_results(
        self, programs: Path, shells: list[Shell], sites: list[Site], run_dir: Path
    ) -> AbstractContextManager[list[Site]]:
        """The sites, with directories for the servers' own result files. These are in `run_dir` after the block."""
        return nullcontext(sites)

    def server(self, sites: list[Site], hosts: Sequence[str], index: int, restarts: int = 0) -> Program:
        """The command of one server. `sites` and `hosts` are those of all servers."""
        raise NotImplementedError

    def peers(self, sites: list[Site]) -> tuple[str, ...]:
        """The second address of each server, if the members use one."""
        return ()

    def sentinels(self, sites: list[Site], hosts: Sequence[str]) -> tuple[Program, ...]:
        return ()

    def bridges(self, sites: list[Site], hosts: Sequence[str]) -> tuple[Program, ...]:
        """The programs through which the clients reach the servers. `sites` are those of all nodes, servers first."""
        return ()

    def own_client_flags(self, site: Site) -> list[str]:
        """The flags that only the client of this site gets."""
        return []

    def client_flags(self, sites: list[Site], hosts: Sequence[str]) -> list[str]:
        """The flags that lead a client to the servers that run from the start."""
        return self.address_flags(hosts)

    @abstractmethod
    def address_flags(self, hosts: Sequence[str]) -> list[str]:
        """The flag that names these addresses to a client."""

    @property
    def ready_secs(self) -> int:
        """The time that a server may need beyond the launcher's own limit."""
        return 0

    def start(self, servers: Servers) -> None:
        """Starts the servers, and returns when they are ready for the load. Raises a LaunchError."""
        servers.start_and_await(servers.plan.servers, self.ready_secs)

    def members(self, servers: Servers) -> Members:
        return Members()

    def leader(self, servers: Servers) -> int:
        """The number of the leading server, 0 without replicas. Raises a LaunchError."""
        up = [node.index for node in servers.nodes if servers.supervisor.runs(node)]
        return self.members(servers).with_roles(["leader"], up)["leader"]

    def leader_flags(self, servers: Servers, leader: int | None = None) -> list[str]:
        """As `address_flags`. The leader comes first, so that no follower forwards the operations."""
        plan = servers.plan
        hosts = list(plan.peers if plan.sentinels else plan.hosts)
        hosts.insert(0, hosts.pop(self.leader(servers) if leader is None else leader))
        return self.address_flags(hosts)

    def late_client_flags(self, servers: Servers) -> list[str]:
        """The clients' flags that are known only when the servers run."""
        return []

    def stop_bridges(self, servers: Servers, failures: list[NodeFailed]) -> list[NodeFailed]:
        """Runs after the clients have ended. Returns the failures of bridges that are not yet among `failures`."""
        return []

    def before_stop(self, servers: Servers, has_failures: bool) -> None:  # noqa: B027 (most servers just stop)
        """Runs after the clients have ended, and before the servers get SIGTERM."""

    def advice(self, programs: Path, failure: str) -> Iterator[str]:
        """Causes that may explain this failure of a server or bridge."""
        return iter(())
