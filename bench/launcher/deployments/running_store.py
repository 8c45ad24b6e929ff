"""--target, or --hosts without servers: a store that runs already. All nodes are clients."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from bench.launcher.command_line import flags
from bench.launcher.command_line.arguments import Config, located
from bench.launcher.common.flag_words import flag_value
from bench.launcher.deployments.deployment import Deployment
from bench.launcher.machines.nodes import Host, Node, client_roles
from bench.launcher.programs import queries
from bench.launcher.programs.names import CLIENT_BINARY


class RunningStore(Deployment):
    server_program = None

    @staticmethod
    def fits(config: Config) -> bool:
        return config.target is not None

    def title(self, servers: int) -> str:
        return ""

    def roles(self, machines: Sequence[Host | None]) -> list[Node]:
        return client_roles(machines, self.config.clients)

    def check_server_count(self, servers: int) -> None:
        """The store's servers are not among the nodes."""

    def assign_flags(self, programs: Path, servers: int, clients: int) -> Config:
        # The launcher's clients cannot ask the user before they overwrite a value.
        if queries.takes(programs / CLIENT_BINARY, (flags.REFUSE_OVERWRITE,)):
            config = replace(self.config, client_args=(*self.config.client_args, flags.REFUSE_OVERWRITE))
            return flags.assign(config, lambda _: True, lambda _: False, self.added_client_flags)
        return super().assign_flags(programs, servers, clients)

    def added_client_flags(self, given: list[str]) -> list[str]:
        """The user's files with absolute paths, because a client runs in another directory."""
        paths = {flag: flag_value(given, flag) for flag in ("--tls-ca", "--tls-cert", "--tls-key", "--token-file")}
        return [f"{flag}={located(Path(path)).absolute()}" for flag, path in paths.items() if path]

    def address_flags(self, hosts: Sequence[str]) -> list[str]:
        """The user's flags have the address."""
        return []

    @property
    def can_merge(self) -> bool:
        """The merge of a client before 0.1.2 would demand the servers' files. Such a client runs alone."""
        return flags.REFUSE_OVERWRITE in self.config.client_args
