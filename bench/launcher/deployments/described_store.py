"""--store: servers of another store, which a description starts. The clients shard the keys over them."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import replace
from pathlib import Path

from bench.launcher.command_line import flags
from bench.launcher.command_line.arguments import Config
from bench.launcher.common.errors import LaunchError
from bench.launcher.common.flag_words import flag_value, label_of, without_flags
from bench.launcher.common.terminal import warn
from bench.launcher.deployments import placement
from bench.launcher.deployments.deployment import Deployment
from bench.launcher.deployments.placement import Placement
from bench.launcher.deployments.servers import Servers
from bench.launcher.faults import events
from bench.launcher.faults.events import Event
from bench.launcher.machines.nodes import Node
from bench.launcher.machines.scripts import STORE_CHECK
from bench.launcher.machines.shell import Shell
from bench.launcher.machines.site import Site, endpoint
from bench.launcher.other_stores import store_files, store_results
from bench.launcher.other_stores.store_description import StoreDescription
from bench.launcher.programs.names import CLIENT_BINARY, SERVER_BINARY
from bench.launcher.supervision.program import Program, again

# The only placeholder that --server-args may have. Their other braces are plain text.
RESULTS_PLACEHOLDER = "{results}"
# A `perf record` that writes into the store's directory, which is removed after the run.
_LOST_PROFILE = re.compile(r"\bperf record\b(?!.*(-o|--output)[ =]?['\"]?[/$])")
# The loader prints this, and starts the program without the library.
_NOT_PRELOADED = re.compile(r"object '(.*)' from LD_PRELOAD cannot be preloaded \((.*)\)")


class DescribedStore(Deployment):
    @staticmethod
    def fits(config: Config) -> bool:
        return config.store is not None

    @property
    def store(self) -> StoreDescription:
        assert self.config.store  # `fits` has seen it
        return self.config.store

    def title(self, servers: int) -> str:
        return f"{servers} server(s) of {self.store.name}"

    def event_refusal(self, event: Event) -> str | None:
        if event.has_role or event.action in events.OF_CLUSTERS:
            return (
                "the servers of --store form no cluster: kill, stop, pause or restart one by its number. "
                "A replicated store needs a line like members = 3"
            )
        return None

    @property
    def fits_minimal_build(self) -> bool:
        return SERVER_BINARY not in self.store.files

    @property
    def system_program_names(self) -> tuple[str, ...]:
        return self.store.system_program_names

    def added_client_flags(self, given: list[str]) -> list[str]:
        """The client adds up repeated --target-options, so these are only the options that the user has not given."""
        of_user = (flag_value(given, "--target-options") or "").split(",")
        merged = flags.target_options(self.store.options, given).split(",")
        missing = [option for option in merged if option not in of_user]
        return ["--target-options", ",".join(missing)] if missing else []

    @property
    def checked_client_flags(self) -> tuple[str, ...]:
        return (*self.config.client_args, *self.address_flags(["localhost"]))

    def store_record(self, programs: Path) -> dict[str, object]:
        command = shlex.join([*self.store.command, *self.config.server_args])
        return {"name": self.store.name, "command": command, "sha256": store_files.digest(self.store, programs)}

    def check_address(self, node: Node, address: str) -> None:
        store_files.check_private(node, address)

    def placed(self, programs: Path, servers: dict[Shell, Site]) -> tuple[Placement, Config]:
        if len(servers) <= 1:
            found = Placement(None)
        elif self.config.shards:
            found = Placement("given", self.config.shards)
        elif self.config.placement == "modulo":
            found = Placement("modulo")
        else:
            found = placement.deal(programs / CLIENT_BINARY, self.checked_client_flags, len(servers))
        return found, replace(self.config, shards=found.assignment)

    def provided(self, programs: Path, shells: list[Shell], sites: list[Site]) -> AbstractContextManager[list[Site]]:
        return store_files.provided(self.store, programs, shells, sites)

    @property
    def keeps_results(self) -> bool:
        return self.store.uses("results") or any(RESULTS_PLACEHOLDER in word for word in self.config.server_args)

    def keeping_results(
        self, programs: Path, shells: list[Shell], sites: list[Site], run_dir: Path
    ) -> AbstractContextManager[list[Site]]:
        if self.keeps_results:
            return store_results.kept(store_files.paths(self.store, programs), shells, sites, run_dir)
        if _LOST_PROFILE.search(" ".join(self.store.command)):
            warn("the profile will be removed with the store's directory: to keep it, give perf -o {results}/perf.data")
        return nullcontext(sites)

    def placeholders(self, sites: list[Site], hosts: Sequence[str], index: int) -> dict[str, object]:
        site = sites[index]
        peer_host = endpoint(site.address, site.peer_port or 0)
        return {
            "address": site.address,
            "port": hosts[index].rpartition(":")[2],
            "host": hosts[index],
            "peer": site.peer_port,
            "peer_host": peer_host,
            "dir": f"{site.store_directory}/data",
            "results": site.store_results,
            "memory_mib": site.memory_mib,
            "open_files": site.open_files,
            "threads": flag_value(self.config.server_args, "--threads") or site.threads,
            "index": site.node.index,
            "urls": f"m{site.node.index}=http://{peer_host}",
        }

    def description_of(self, index: int) -> StoreDescription:
        return self.store

    @property
    def only_listens(self) -> bool:
        """Whether an open port is the runner's only sign that a server is ready."""
        return self.has_members

    def runner_flags(self, site: Site, store: StoreDescription, restarts: int = 0) -> list[str]:
        """The flags of `batchkv-client run-store` that servers and bridges share."""
        # The first start has checked the addresses. That check takes a second on a public node, which would delay an event.
        allows_public = restarts > 0 or label_of(self.config.client_args).get("allow-public") == "true"
        return ["--ready-secs", str(store.ready_secs), "--scratch", site.store_directory, *(["--allow-public"] if allows_public else [])]

    def server(self, sites: list[Site], hosts: Sequence[str], index: int, restarts: int = 0) -> Program:
        """--server-args follow the store's command, except that --threads sets that placeholder."""
        site = sites[index]
        store = self.description_of(index)
        given = [word.replace(RESULTS_PLACEHOLDER, site.store_results) for word in self.config.server_args]
        command = [*site.wrapper, site.binary, "run-store", *self.address_flags([hosts[index]])]
        command += self.runner_flags(site, store, restarts)
        command += ["--only-listens"] if self.only_listens else []
        command += ["--resources-file", f"{site.directory}/{again(restarts)}resources-{site.node.name}.csv"]
        command += ["--", *store.words(self.placeholders(sites, hosts, index))]
        command += without_flags(given, ["--threads"]) if store.uses("threads") else given
        return Program(site.node, f"{site.store_directory}/files", tuple(command), restarts, runs_store=True)

    def client_flags(self, sites: list[Site], hosts: Sequence[str]) -> list[str]:
        words = [*self.identity_flags(sites), *self.address_flags(hosts)]
        if len(hosts) > 1:
            words += ["--shards", self.config.shards or self.config.placement]
        if shards := events.restarted_servers(self.config.events, len(hosts)):
            words += ["--restarted-shards", ",".join(map(str, shards))]
        return words

    def identity_flags(self, sites: list[Site]) -> list[str]:
        """The store's name and machines, which a client cannot ask a store other than batchkv for."""
        return [f"--store-name={self.store.name}", "--store-machines", ",".join(str(site.boot_id) for site in sites)]

    def address_flags(self, hosts: Sequence[str]) -> list[str]:
        return ["--target", f"{self.store.protocol}://{','.join(hosts)}"]

    @property
    def ready_secs(self) -> int:
        """The runner of a store has this time limit itself, and knows the cause of a failure."""
        return self.store.ready_secs

    def start(self, servers: Servers) -> None:
        if servers.record.store:
            servers.record.store["first_server"] = shlex.join(servers.plan.servers[0].store_command)
        super().start(servers)
        for node in servers.nodes:
            _check_preloaded(node, servers.record.run_dir / f"kvsserver-{node.name}.log")

    def late_client_flags(self, servers: Servers) -> list[str]:
        return self.memory_flags(servers)

    def memory_flags(self, servers: Servers) -> list[str]:
        """The memory of the servers' nodes, by which a client judges whether the records can fit."""
        sizes = [servers.record.hardware.get(node.name, {}).get("memory_bytes") for node in self.shards(servers)]
        return ["--store-memory-bytes", ",".join(map(str, sizes))] if all(sizes) else []

    def shards(self, servers: Servers) -> list[Node]:
        """The nodes that hold different records."""
        return servers.nodes

    def before_stop(self, servers: Servers, has_failures: bool) -> None:
        if not has_failures or self.only_listens:
            return
        for node in filter(servers.supervisor.is_ready, servers.nodes):
            with suppress(LaunchError):  # it has just ended
                servers.supervisor.signal(node, STORE_CHECK)

    def advice(self, programs: Path, failure: str) -> Iterator[str]:
        return store_files.advice(self.store, programs, failure)


def _check_preloaded(node: Node, log: Path) -> None:
    """Raises a LaunchError if a server runs without a library of its LD_PRELOAD."""
    # If the log is missing, the supervisor has already reported that.
    text = log.read_text(encoding="utf-8", errors="replace") if log.is_file() else ""
    inherited = re.split("[ :]", os.environ.get("LD_PRELOAD", ""))
    for library, cause in _NOT_PRELOADED.findall(text):
        if library not in inherited:
            raise LaunchError(
                f"{node.label} runs without {library} of LD_PRELOAD ({cause}). Write ./NAME for a library beside the "
                "description, or the whole path of one that is installed on the nodes"
            )
