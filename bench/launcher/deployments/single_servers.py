"""batchkv's servers outside a cluster. Each owns a fixed set of partitions."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from bench.launcher.command_line.arguments import Config
from bench.launcher.common.errors import UsageError
from bench.launcher.common.flag_words import flag_value
from bench.launcher.deployments import placement
from bench.launcher.deployments.own_servers import OwnServers, own_server
from bench.launcher.deployments.placement import Placement
from bench.launcher.faults import events
from bench.launcher.faults.events import Event
from bench.launcher.machines.shell import Shell
from bench.launcher.machines.site import Site
from bench.launcher.programs.names import CLIENT_BINARY
from bench.launcher.supervision.program import Program


class SingleServers(OwnServers):
    advises_replicas = True

    @staticmethod
    def fits(config: Config) -> bool:
        return True

    def title(self, servers: int) -> str:
        return f"{servers} server(s)"

    def event_refusal(self, event: Event) -> str | None:
        if event.has_role:
            return "only a cluster has leaders: add --replicas"
        return "only a cluster's partitions move: add --replicas" if event.action in events.OF_CLUSTERS else None

    def first_server_flags(self, servers: int) -> tuple[str, ...]:
        return ("--servers", str(servers))

    def placed(self, programs: Path, servers: dict[Shell, Site]) -> tuple[Placement, Config]:
        found = self._placement(programs, servers) if len(servers) > 1 else Placement(None)
        return found, replace(self.config, server_args=(*self.config.server_args, *found.server_args))

    def _placement(self, programs: Path, servers: dict[Shell, Site]) -> Placement:
        """Raises a UsageError if the data directories contradict each other or the flags."""
        config = self.config
        # A configuration file may name a data directory or partitions that the launcher does not see.
        if any(flag_value(config.server_args, flag) is not None for flag in ("--assignment", "--config")):
            return Placement("given")
        stored = placement.stored_assignment(config, servers)
        if stored == placement.MODULO:
            return Placement("modulo")
        if stored and config.placement == "modulo":
            raise UsageError(
                "--placement modulo: the records in --data-dir were stored under another assignment; "
                "leave the flag out, or name an empty directory"
            )
        if stored:
            return Placement("stored", stored)
        if config.placement == "modulo":
            return Placement("modulo")
        client = programs / CLIENT_BINARY
        return placement.deal(client, config.client_args, len(servers), flag_value(config.server_args, "--partitions"))

    def server(self, sites: list[Site], hosts: Sequence[str], index: int, restarts: int = 0) -> Program:
        place = ["--listen", hosts[index], "--server-index", str(index), "--servers", str(len(hosts))]
        return own_server(sites[index], [*self.config.server_args, *place], restarts)
