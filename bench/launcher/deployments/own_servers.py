"""What the two deployments of batchkv's own servers share: their flags, and their files."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Sequence
from pathlib import Path

from bench.launcher.command_line import flags, unknown_flags
from bench.launcher.command_line.arguments import Config
from bench.launcher.deployments import placement
from bench.launcher.deployments.deployment import Deployment
from bench.launcher.machines.certificates import server_access
from bench.launcher.machines.site import Site, thread_flags
from bench.launcher.programs import queries
from bench.launcher.programs.names import CLIENT_BINARY, SERVER_BINARY
from bench.launcher.supervision.program import Program, again


class OwnServers(Deployment):
    server_program = SERVER_BINARY
    projection_obstacle = ""

    @abstractmethod
    def first_server_flags(self, servers: int) -> tuple[str, ...]:
        """The launcher's flags that decide which others the first server accepts."""

    def assign_flags(self, programs: Path, servers: int) -> Config:
        server = programs / SERVER_BINARY
        # The server's message is the better one even for a flag that it takes only in a cluster, or only outside one.
        modes = (("--cluster", "--bootstrap"), ())
        config = flags.assign(
            self.config,
            lambda words: queries.takes(programs / CLIENT_BINARY, words),
            lambda words: any(queries.takes(server, (*mode, *words)) for mode in modes),
        )
        unknown_flags.check(server, (*config.server_args, *self.first_server_flags(servers)))
        return config

    def address_flags(self, hosts: Sequence[str]) -> list[str]:
        return ["--hosts", ",".join(hosts)]


def own_server(site: Site, given: list[str], restarts: int) -> Program:
    """A batchkv-server with these flags, and with those for its node."""
    files = f"{site.directory}/{again(restarts)}"
    command = [*site.wrapper, site.binary, *placement.own_data(given, site.node)]
    command += [*thread_flags(site, given), *server_access(site)]
    command += ["--stats-file", f"{files}server-{site.node.name}.csv"]
    command += ["--resources-file", f"{files}resources-{site.node.name}.csv"]
    return Program(site.node, site.directory, tuple(command), restarts)
