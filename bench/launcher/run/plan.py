"""Pure: the command line and the nodes' answers -> the command of every node."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from bench.launcher.command_line.arguments import Config
from bench.launcher.command_line.arguments import flag_value as flag_value
from bench.launcher.faults.events import added, restarted_servers
from bench.launcher.machines.nodes import Node
from bench.launcher.other_stores.known_stores import SENTINEL
from bench.launcher.other_stores.store_description import Replication, StoreDescription

SERVER_PORT = 8080
SERVER_BINARY = "batchkv-server"
CLIENT_BINARY = "batchkv-client"
ADMIN_BINARY = "batchkv-admin"
# The flags that only a cluster's first server gets; further servers learn their values from it.
FOUNDING_FLAGS = ("--partitions",)
# The flag for the directory of a server's records.
DATA_FLAG = "--data-dir"
# A sentinel needs a file that it can rewrite. $0 is the program, and $1 the file's text.
START_SENTINEL = 'printf %s "$1" >sentinel.conf && exec "$0" sentinel.conf --sentinel'


@dataclass(frozen=True)
class Site:
    """The facts about a machine that a node's command depends on."""

    node: Node
    address: str  # at which peers reach its programs
    directory: str  # on that machine, for result files; exists
    binary: str  # on that machine
    wrapper: tuple[str, ...] = ()  # precedes the program's command
    access: str = ""  # the directory on that machine with the run's certificate and user; empty without TLS
    threads: int | None = None  # for its program, unless the user's flags decide; None: the program's default
    boot_id: int = 0  # shared by the nodes of one kernel; 0: unknown
    store_directory: str = ""  # on that machine, with another store's `files` and `data`
    peer_port: int | None = None  # a second port for that store


@dataclass(frozen=True)
class Program:
    """A command, ready to be started on its node."""

    node: Node
    directory: str
    command: tuple[str, ...]
    restarts: int = 0  # how many programs its node had before in this role
    runs_store: bool = False  # whether it is `batchkv-client run-store`, which runs another store's server

    @property
    def store_command(self) -> tuple[str, ...]:
        """The command of that server."""
        return self.command[self.command.index("--") + 1 :]


@dataclass(frozen=True)
class Plan:
    servers: tuple[Program, ...]
    clients: tuple[Program, ...]
    hosts: tuple[str, ...]  # the address of each server
    founders: int  # servers that run from the start; the others join later
    peers: tuple[str, ...] = ()  # the second address of each member of another, replicated store
    sentinels: tuple[Program, ...] = ()


def server_ports(addresses: list[str], port: int | None) -> list[int]:
    """The port of each server: the requested one, counted up for servers that share an address."""
    first = SERVER_PORT if port is None else port
    return [first + addresses[:index].count(address) for index, address in enumerate(addresses)]


def endpoint(address: str, port: int) -> str:
    """`address:port`, with brackets around an IPv6 address."""
    return f"[{address}]:{port}" if ":" in address else f"{address}:{port}"


def make_plan(config: Config, sites: list[Site], ports: list[int], barrier_port: int) -> Plan:
    """The commands of a run. `ports` holds one port per server, in the order of the nodes."""
    server_sites = [site for site in sites if site.node.role == "server"]
    client_sites = [site for site in sites if site.node.role == "client"]
    hosts = [endpoint(site.address, port) for site, port in zip(server_sites, ports, strict=True)]
    founders = len(hosts) - added(config.events)
    barrier = endpoint(client_sites[0].address, barrier_port)
    servers_flags = _servers_flags(config, hosts[:founders], server_sites)
    clients = tuple(_client(config, site, servers_flags, barrier, index, len(client_sites)) for index, site in enumerate(client_sites))
    if config.store and config.replication:
        return replace(_replicated_plan(config, config.store, config.replication, server_sites, hosts), clients=clients)
    return Plan(
        servers=tuple(
            _server(config, site, hosts[:founders], index)
            if index < founders
            else restarted(config, site, hosts, index, restarts=0)
            for index, site in enumerate(server_sites)
        ),
        clients=clients,
        hosts=tuple(hosts),
        founders=founders,
    )


def cluster_replicas(config: Config) -> int | None:
    """The replicas of a batchkv cluster, also of one that is measured by its Redis port."""
    if config.store and config.replication and SERVER_BINARY in config.store.files:
        return config.replication.members
    return config.replicas


def founding_flags(config: Config) -> tuple[str, ...]:
    """The flags that create a cluster with its first server; none if the run has no cluster."""
    if config.replicas is None:
        return ()
    return ("--cluster", "--bootstrap", "--replicas", str(config.replicas))


def joining_args(server_args: tuple[str, ...], seeds: list[str]) -> tuple[str, ...]:
    """The flags of a server that joins the cluster of `seeds`. Without seeds, it can only return as the member that
    it was.
    """
    return (*without_flags(server_args, FOUNDING_FLAGS), "--cluster", *(("--join", ",".join(seeds)) if seeds else ()))


def without_flags(args: Sequence[str], flags: Sequence[str]) -> list[str]:
    """The arguments without these flags and their values."""
    kept: list[str] = []
    words = iter(args)
    for word in words:
        flag, equals, _ = word.partition("=")
        if "--" + flag.lstrip("-") not in flags:
            kept.append(word)
        elif not equals:
            next(words, None)
    return kept


def server_access(site: Site) -> list[str]:
    """The flags with which a server decides who may connect."""
    files = {"--tls-cert": "run.pem", "--tls-key": "run.key", "--tls-ca": "ca.pem", "--auth-file": "users"}
    return [word for flag, name in files.items() for word in (flag, f"{site.access}/{name}") if site.access]


def client_access(site: Site) -> list[str]:
    """The flags with which clients and batchkv-admin connect to such servers, and clients to each other."""
    files = {"--tls-ca": "ca.pem", "--tls-cert": "run.pem", "--tls-key": "run.key", "--token-file": "token"}
    return [word for flag, name in files.items() for word in (flag, f"{site.access}/{name}") if site.access]


def again(restarts: int) -> str:
    """The prefix for the files of a node's later programs."""
    return f"again-{restarts}-" if restarts else ""


def restarted(config: Config, site: Site, hosts: list[str], index: int, restarts: int) -> Program:
    """The program of a server that joins later or replaces one that ended, with the same flags. In a cluster it is a
    new member, or with a data directory the old one.
    """
    if config.replicas is None:
        return _server(config, site, hosts, index, restarts)
    others = [host for host in hosts if host != hosts[index]]
    return _program(site, [*joining_args(config.server_args, others), "--listen", hosts[index]], restarts)


def _server(config: Config, site: Site, hosts: list[str], index: int, restarts: int = 0) -> Program:
    if config.store:
        values = _placeholders(config, site, hosts[index], [site])
        return _store_server(config.store, config.server_args, site, values, restarts)
    listen = ["--listen", hosts[index]]
    if config.replicas is None:
        place = ["--server-index", str(index), "--servers", str(len(hosts))]
        return _program(site, [*config.server_args, *listen, *place], restarts)
    if index == 0:
        return _program(site, [*config.server_args, *founding_flags(config), *listen], restarts)
    return _program(site, [*joining_args(config.server_args, hosts[:1]), *listen], restarts)


def _peer_host(site: Site) -> str:
    return endpoint(site.address, site.peer_port or 0)


def _placeholders(config: Config, site: Site, host: str, members: list[Site]) -> dict[str, object]:
    """`members` hold the same records as this server. Only known stores may use the placeholders that list them."""
    return {
        "address": site.address,
        "port": host.rpartition(":")[2],
        "host": host,
        "peer": site.peer_port,
        "peer_host": _peer_host(site),
        "dir": f"{site.store_directory}/data",
        "threads": flag_value(config.server_args, "--threads") or site.threads,
        "index": site.node.index,
        "peers": ",".join(map(_peer_host, members)),
        "urls": ",".join(f"m{member.node.index}=http://{_peer_host(member)}" for member in members),
    }


def _replicated_plan(config: Config, store: StoreDescription, replication: Replication, sites: list[Site], hosts: list[str]) -> Plan:
    """Without the clients."""
    first = {"first_address": sites[0].address, "first_port": hosts[0].rpartition(":")[2]}
    follower = replace(store, command=(*store.command, *replication.follower))
    servers: list[Program] = []
    sentinels = []
    for site, host in zip(sites, hosts):
        values = _placeholders(config, site, host, sites) | first
        servers.append(_store_server(follower if servers else store, config.server_args, site, values, restarts=0))
        if replication.has_sentinels:
            text = SENTINEL.format(**values, down_after_millis=config.down_after_millis)
            command = (*site.wrapper, "sh", "-c", START_SENTINEL, store.command[0], text)
            sentinels.append(Program(replace(site.node, role="sentinel"), site.store_directory, command))
    return Plan(tuple(servers), (), tuple(hosts), len(hosts), tuple(map(_peer_host, sites)), tuple(sentinels))


def _store_server(store: StoreDescription, server_args: Sequence[str], site: Site, values: dict[str, object], restarts: int) -> Program:
    """A server of another store. `server_args` follow its command, except that --threads sets that placeholder."""
    url = f"{store.protocol}://{values['host']}"
    command = [*site.wrapper, site.binary, "run-store", "--target", url, "--ready-secs", str(store.ready_secs)]
    command += ["--scratch", site.store_directory]
    command += ["--resources-file", f"{site.directory}/{again(restarts)}resources-{site.node.name}.csv", "--", *store.words(values)]
    command += without_flags(server_args, ["--threads"]) if store.uses("threads") else server_args
    return Program(site.node, f"{site.store_directory}/files", tuple(command), restarts, runs_store=True)


def _servers_flags(config: Config, hosts: list[str], servers: list[Site]) -> list[str]:
    """The flags that lead a client to the run's servers."""
    if config.target:
        return []
    if not config.store:
        return ["--hosts", ",".join(hosts)]
    flags = [f"--store-name={config.store.name}", "--store-machines", ",".join(str(site.boot_id) for site in servers)]
    if config.replication:  # the session adds --target, once it knows the leader
        return flags
    flags += target_flags(config.store, hosts)
    if len(hosts) > 1:
        flags += ["--shards", config.shards or config.placement]
    if shards := restarted_servers(config.events, len(hosts)):
        flags += ["--restarted-shards", ",".join(map(str, shards))]
    return flags


def target_flags(store: StoreDescription, hosts: Sequence[str]) -> list[str]:
    return ["--target", f"{store.protocol}://{','.join(hosts)}"]


def _threads(site: Site, flags: Sequence[str]) -> list[str]:
    """The flag for the site's threads, unless the program's flags set them. A client's --connections also limits them."""
    is_set = any(flag_value(flags, flag) is not None for flag in ("--threads", "--connections"))
    return [] if is_set or site.threads is None else ["--threads", str(site.threads)]


def own_data(flags: list[str], node: Node) -> list[str]:
    """The flags, with a separate data directory for the node: several servers may share a machine."""
    owned: list[str] = []
    before = ""
    for word in flags:
        flag, equals, value = word.partition("=")
        if "--" + flag.lstrip("-") == DATA_FLAG and equals:
            word = f"{flag}={value}/{node.name}"
        elif "--" + before.lstrip("-") == DATA_FLAG:
            word = f"{word}/{node.name}"
        owned.append(word)
        before = word
    return owned


def _program(site: Site, flags: list[str], restarts: int) -> Program:
    files = f"{site.directory}/{again(restarts)}"
    flags = [*own_data(flags, site.node), *_threads(site, flags), *server_access(site)]
    command = [*site.wrapper, site.binary, *flags, "--stats-file", f"{files}server-{site.node.name}.csv"]
    command += ["--resources-file", f"{files}resources-{site.node.name}.csv"]
    return Program(site.node, site.directory, tuple(command), restarts)


def _client(
    config: Config, site: Site, servers_flags: list[str], barrier: str, index: int, count: int
) -> Program:
    command = [*site.wrapper, site.binary, *config.client_args, *_threads(site, config.client_args), *servers_flags]
    command += ["--client", f"{index}/{count}"]
    if count > 1:
        command += ["--barrier", barrier]
    command += ["--output", f"{site.directory}/client-{site.node.name}", *client_access(site)]
    return Program(site.node, site.directory, tuple(command))
