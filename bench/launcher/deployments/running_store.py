"""--target, or --hosts without servers: a store that runs already. All nodes are clients."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from bench.launcher.command_line.arguments import Config, located
from bench.launcher.common.flag_words import flag_value
from bench.launcher.deployments.deployment import Deployment
from bench.launcher.machines.nodes import Host, Node, client_roles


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

    def added_client_flags(self, given: list[str]) -> list[str]:
        paths = {flag: flag_value(given, flag) for flag in ("--tls-ca", "--tls-cert", "--tls-key", "--token-file")}
        # A client runs in another directory, so it needs absolute paths.
        return [f"{flag}={located(Path(path)).absolute()}" for flag, path in paths.items() if path]

    def address_flags(self, hosts: Sequence[str]) -> list[str]:
        """The user's flags have the address."""
        return []
