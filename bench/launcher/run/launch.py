"""One run, from Config to exit code: build, preflight, start, watch, stop, collect, merge, draw."""

from __future__ import annotations

import json
import resource
import secrets
import shlex
import shutil
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass, field, replace
from datetime import datetime
from pathlib import Path

from bench.launcher.command_line import flags, unknown_flags
from bench.launcher.command_line.arguments import Config
from bench.launcher.common import installation, status_line, sudo_user
from bench.launcher.common.errors import LaunchError, UsageError
from bench.launcher.common.status_line import Step
from bench.launcher.common.terminal import say, warn
from bench.launcher.deployments import placement
from bench.launcher.deployments.placement import Placement
from bench.launcher.faults import event_impact, events, isolation, node_links
from bench.launcher.faults.connections import Connections
from bench.launcher.faults.event_runner import Links
from bench.launcher.faults.isolation import isolated, place
from bench.launcher.machines import causes, certificates, preflight, scripts, temp_directory
from bench.launcher.machines.nodes import (
    Host,
    Node,
    assign_roles,
    client_roles,
    colocate_roles,
    discover_cloudlab,
    parse_hosts_file,
)
from bench.launcher.machines.preflight import NodeCheck, Programs
from bench.launcher.machines.shell import Shell, attempt_on_all, on_all, shell_for
from bench.launcher.other_stores import store_files
from bench.launcher.programs import tools
from bench.launcher.result_files import calibration, results
from bench.launcher.result_files.run_record import Record, write_whole
from bench.launcher.run.plan import (
    ADMIN_BINARY,
    CLIENT_BINARY,
    SERVER_BINARY,
    Plan,
    Site,
    cluster_replicas,
    endpoint,
    make_plan,
    server_ports,
)
from bench.launcher.run.session import Session
from bench.launcher.supervision.supervisor import NodeFailed

# The exit code that shells return for SIGINT.
INTERRUPTED = 130
# The open files per node (its pipes and processes), and those that Python and the build need.
FILES_PER_NODE = 8
FILES_BESIDE_NODES = 64
FILES_MAX = 1 << 16


@dataclass
class Progress:
    """The progress of a run, which decides what the clean-up may remove."""

    # Programs were started, so nodes may hold results that exist nowhere else.
    started: bool = False
    # Nodes whose results were copied here completely.
    gathered: set[Node] = field(default_factory=set)
    interrupt: KeyboardInterrupt | None = None


def run(config: Config, command: str) -> int:
    """Executes the whole run and returns its exit code. Raises LaunchError if the run was not possible.

    `command` is the command line; it is kept with the results, so that the run can be repeated.
    """
    results.check_logs(config.logs)
    temp_directory.check()
    nodes = choose_nodes(config)
    fit_open_files(len(nodes))
    servers = sum(node.role == "server" for node in nodes)
    founders = servers - events.added(config.events)
    window_secs = flags.window_secs(config)
    if config.replication:
        events.check_of_members(config.events, servers)
    elif config.store:
        events.check_independent(config.events)
    links_change = config.has_namespaces or nodes[0].host is not None
    clients = len(nodes) - servers
    events.check(config.events, founders, bool(config.replicas or config.replication), window_secs, links_change, clients)
    # The machines of an experiment have the cores to build everything, and runs of all kinds before them.
    is_local = nodes[0].host is None
    has_resp_port = config.store is not None and SERVER_BINARY in config.store.files
    minimal = is_local and config.replicas is None and not config.tls and not has_resp_port
    config, programs = prepare_programs(config, founders, minimal)
    store_digest = store_files.digest(config.store, programs.directory) if config.store else None
    status_line.enter(Step.NODES)
    shells = [shell_for(node, config.ssh_options) for node in nodes]
    checks = preflight.check_all(shells, programs)
    if config.store:
        for check in checks[:servers]:
            store_files.check_private(check.shell.node, check.address)
    if changes_nodes(config):
        node_links.check(shells[: linked(config, servers)])
    run_dir = results.make_run_dir(config.logs, datetime.now())
    record = Record(run_dir, command, nodes)
    record.hardware = {check.shell.node.name: asdict(check.hardware) for check in checks}
    if config.store:
        store_command = shlex.join([*config.store.command, *config.server_args])
        record.store = {"name": config.store.name, "command": store_command, "sha256": store_digest}
    if config.replicas is not None:
        record.cluster = {"replicas": config.replicas, "server_args": shlex.join(config.server_args)}
    return recorded(record, lambda: measure_and_conclude(config, checks, programs, record))


def recorded(record: Record, measure: Callable[[], int]) -> int:
    """Executes a run and returns its exit code. Records how it ended, in whatever way."""
    code = 1
    try:
        write_whole(record.run_dir / "command.txt", record.command + "\n")
        record.write()
        code = measure()
    except LaunchError as error:
        record.failures.append(error)
        code = error.exit_code
        raise
    except KeyboardInterrupt:
        record.interrupted = True
        code = INTERRUPTED
        raise
    finally:
        keep(record, code)
    return code


def keep(record: Record, code: int) -> None:
    """Records how the run ended. An error here does not change the run's outcome."""
    try:
        record.write(code)
        sudo_user.hand_over(record.run_dir)
    except (LaunchError, OSError) as error:
        warn(f"the run's outcome could not be recorded: {error}")


def measure_and_conclude(
    config: Config,
    checks: list[NodeCheck],
    programs: Programs,
    record: Record,
) -> int:
    run_dir = record.run_dir
    progress = Progress()
    scratch = f"{temp_directory.path()}/batchkv-{run_dir.name}-{secrets.token_hex(4)}"
    shells = [check.shell for check in checks]
    try:
        sites = preflight.place_all(checks, programs, run_dir, scratch)
        progress.started = True
        try:
            record.failures += start_and_watch(config, programs, shells, sites, record)
        except LaunchError as error:
            record.failures.append(error)
        except KeyboardInterrupt as signal:
            progress.interrupt = signal
            record.interrupted = True
        status_line.enter(Step.COLLECT)
        record.failures += gather_all(shells, scratch, run_dir, progress)
        for message in causes.of_run(without_consequences(record), record.nodes):
            warn(f"FAILED: {message}")
        advise_on_store(config, programs, record)
    finally:
        clean_up(shells, scratch, progress)
    code = max((failure.exit_code for failure in record.failures), default=0)
    if results.any_client(run_dir) or not (code or progress.interrupt):
        concluded = conclude(config, programs.directory / CLIENT_BINARY, record)
        code = code or concluded
    else:
        keep_events(record)
    if progress.interrupt:
        raise progress.interrupt
    return code


def advise_on_store(config: Config, programs: Programs, record: Record) -> None:
    of_servers = [str(it) for it in record.failures if isinstance(it, NodeFailed) and it.node.role == "server"]
    if config.store and of_servers:
        for line in store_files.advice(config.store, programs.directory, "\n".join(of_servers)):
            warn(line)


def without_consequences(record: Record) -> list[LaunchError]:
    """The failures that the user must read. Clients fail when a server does, and the verdict explains a client with results."""
    of_nodes = [failure for failure in record.failures if isinstance(failure, NodeFailed)]
    has_failed_server = any(failure.node.role == "server" for failure in of_nodes)

    def is_explained(node: Node) -> bool:
        is_invalid = record.exit_codes.get(node) == 1 and results.is_invalid(record.run_dir / f"client-{node.name}")
        return node.role == "client" and (has_failed_server or is_invalid)

    explained = [failure for failure in of_nodes if is_explained(failure.node)]
    return [failure for failure in record.failures if failure not in explained]


def fit_open_files(nodes: int) -> None:
    """Raises the soft limit of open files. Raises a LaunchError if even the hard limit is too low."""
    needed = FILES_BESIDE_NODES + FILES_PER_NODE * nodes
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    most = FILES_MAX if hard == resource.RLIM_INFINITY else min(hard, FILES_MAX)
    if soft != resource.RLIM_INFINITY and soft < most:
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, hard))
    if hard != resource.RLIM_INFINITY and hard < needed:
        raise LaunchError(
            f"{nodes} nodes need {needed} open files here, but {hard} are allowed: "
            f"raise the hard limit (`ulimit -Hn`), or take fewer nodes"
        )


def find_hosts(config: Config) -> list[Host]:
    """The machines of the run; empty if all programs run on this one."""
    if config.hosts_file:
        return parse_hosts_file(config.hosts_file)
    hosts = [] if config.local or config.testbed else discover_cloudlab()
    return hosts if len(hosts) != 1 else []  # an experiment of one node: it is this machine


def choose_nodes(config: Config) -> list[Node]:
    hosts = find_hosts(config)
    added = events.added(config.events)
    machines = [None] * config.testbed.nodes if config.testbed else hosts
    nodes = roles(config, machines)
    servers = sum(node.role == "server" for node in nodes) - added
    if servers < 1 and not config.target:
        raise UsageError(f"{added} of the servers are added later, so none runs at the start")
    if config.replicas is not None and servers < config.replicas:
        warn(
            f"--replicas {config.replicas} needs as many servers, but there are {servers}: the cluster "
            "runs with fewer replicas, and reports them as missing. Use more servers or nodes, or --colocate"
        )
    if config.has_namespaces:
        if hosts:
            raise UsageError("--isolate is for servers of this machine: add --local")
        if config.colocate and any(event.action in events.OF_LINKS for event in config.events):
            raise UsageError("with --colocate a server and a client share each link, so events cannot change it: leave one out")
        isolation.check("--testbed" if config.testbed else "--isolate")
    if hosts and shutil.which("ssh") is None:
        raise LaunchError("ssh is missing: sudo apt-get install openssh-client")
    return nodes


def roles(config: Config, machines: Sequence[Host | None]) -> list[Node]:
    """Raises a UsageError if the machines are too few."""
    if config.target:
        return client_roles(machines, config.clients)
    assign = colocate_roles if config.colocate else assign_roles
    return assign(machines, config.servers, config.clients, config.replicas, events.added(config.events))


def prepare_programs(config: Config, servers: int, minimal: bool) -> tuple[Config, Programs]:
    """The run's programs, with all parts that its flags need, and the flags of each. `minimal`: see `tools.build`."""
    try:
        programs = find_programs(config, minimal)
        return assign_flags(config, programs, servers), programs
    except tools.PartMissing:
        programs = find_programs(config, minimal=False)
        return assign_flags(config, programs, servers), programs


def find_programs(config: Config, minimal: bool) -> Programs:
    """The launcher's own programs, or those of --bin-dir. `minimal`: see `tools.build`."""
    is_cluster = cluster_replicas(config) is not None
    needed = (SERVER_BINARY, CLIENT_BINARY, *([ADMIN_BINARY] if is_cluster or config.tls else []))
    server = CLIENT_BINARY if config.store else SERVER_BINARY
    if not config.bin_dir:
        return Programs(tools.own_programs(needed, minimal), is_cluster, server)
    directory = config.bin_dir.resolve()
    for name in [CLIENT_BINARY] if config.target else needed:
        if not (directory / name).is_file():
            raise UsageError(f"--bin-dir {config.bin_dir} holds no {name}")
    return Programs(directory, is_cluster, server)


def assign_flags(config: Config, programs: Programs, servers: int) -> Config:
    """Assigns each flag to the program that takes it, and lets the programs check their flags."""
    server, client = (programs.directory / name for name in (SERVER_BINARY, CLIENT_BINARY))
    if config.store or config.target:
        if not tools.takes(client, (flags.REFUSE_OVERWRITE,)):
            if len(choose_nodes(config)) > 1:
                raise UsageError(f"{client} can only measure a running store alone: use a client of 0.1.2 or later")
            warn(f"{client} is older than 0.1.2, so it overwrites the store's keys without looking at them")
            config = replace(config, client_args=(*config.client_args, *flags.summary_flags(config)))
        elif config.target:
            config = replace(config, client_args=(*config.client_args, flags.REFUSE_OVERWRITE))
        assigned = flags.assign(config, client_takes=lambda _: True, server_takes=lambda _: False)
        unknown_flags.check(client, flags.client_flags(assigned))
        return assigned
    assigned = flags.assign(
        config,
        lambda words: tools.takes(client, words),
        # Without --replicas, the server's error message is better than the client's, because the server knows the
        # flag. Some flags are valid only outside a cluster.
        lambda words: any(tools.takes(server, (*mode, *words)) for mode in (("--cluster", "--bootstrap"), ())),
    )
    unknown_flags.check(server, flags.server_flags(assigned, servers))
    unknown_flags.check(client, assigned.client_args)
    return assigned


def find_python(config: Config) -> Path | None:
    """The Python that can draw plots, if they are wanted and it exists. Installing its packages may take some
    seconds.
    """
    if not config.plots:
        return None
    try:
        return tools.plot_python()
    except LaunchError as error:
        warn(f"there will be no plots: {error}")
        return None


def start_and_watch(
    config: Config, programs: Programs, shells: list[Shell], sites: list[Site], record: Record
) -> list[NodeFailed]:
    """Runs the benchmark and returns the nodes that failed. Leaves no process running."""
    with prepared_session(config, programs, shells, sites, record) as session:
        announce(config, session.plan, record.run_dir)
        status_line.enter(Step.SERVERS)
        return session.run()


@contextmanager
def prepared_session(config: Config, programs: Programs, shells: list[Shell], sites: list[Site], record: Record) -> Iterator[Session]:
    """A session whose nodes have their namespaces, files and ports during the block."""
    servers = sum(site.node.role == "server" for site in sites)
    links: Links | None = None
    placed = placement.decide(config, programs.directory, dict(zip(shells[:servers], sites)))
    keep_deployment(config, placed, record.run_dir)
    if config.store:
        config = replace(config, shards=placed.assignment)
    else:
        config = replace(config, server_args=(*config.server_args, *placed.server_args))
    sites = divide_cores(config, shells, sites)
    with ExitStack() as undone_at_the_end:
        if config.has_namespaces:
            links = own = undone_at_the_end.enter_context(isolated(len({site.node.machine for site in sites})))
            if config.testbed:
                own.shape(config.testbed.link_bits_per_sec)
            sites = place(sites, own)
        if config.store:
            sites = undone_at_the_end.enter_context(store_files.provided(config.store, programs.directory, shells, sites))
        if config.tls:
            provided = certificates.provided(programs.directory, shells, sites)
            sites = undone_at_the_end.enter_context(provided)
        ports, barrier_port = choose_ports(config, shells, sites)
        plan = make_plan(config, sites, ports, barrier_port)
        if changes_nodes(config):
            hosts = (*plan.hosts, *(endpoint(site.address, 0) for site in sites[servers:]))
            connections = Connections(hosts, config.replicas is not None, barrier_port)
            changeable = node_links.changeable(shells[: linked(config, servers)], connections, config.events)
            links = undone_at_the_end.enter_context(changeable)
        if record.store:
            record.store["first_server"] = shlex.join(plan.servers[0].store_command)
        yield Session(config, shells, sites, plan, record, links)


def keep_deployment(config: Config, placed: Placement, run_dir: Path) -> None:
    """Writes deployment.json, which the merge copies into the summary."""
    testbed = config.testbed
    emulated = testbed and {"name": testbed.name, "scale": testbed.scale, "link_bits_per_sec": testbed.link_bits_per_sec}
    content = {"placement": placed.origin, "partitions": placed.partitions, "colocated": config.colocate, "testbed": emulated}
    content["only_clients"] = config.target is not None
    write_whole(run_dir / "deployment.json", json.dumps(content, indent=1) + "\n")


def divide_cores(config: Config, shells: list[Shell], sites: list[Site]) -> list[Site]:
    """The sites with their threads: one on a testbed, and with --colocate an equal share of the host's cores."""
    if config.testbed:
        return [replace(site, threads=1) for site in sites]
    if not config.colocate:
        return sites
    programs = Counter(site.node.host for site in sites)
    cores = on_all(shells, preflight.cores)
    return [replace(site, threads=max(1, all_cores // programs[site.node.host])) for site, all_cores in zip(sites, cores)]


def changes_nodes(config: Config) -> bool:
    """Whether events cut or slow the network of other machines."""
    return not config.has_namespaces and any(event.action in events.OF_LINKS for event in config.events)


def linked(config: Config, servers: int) -> int | None:
    """The number of nodes whose links change; None for all."""
    return None if events.cut_clients(config.events) else servers


def choose_ports(config: Config, shells: list[Shell], sites: list[Site]) -> tuple[list[int], int]:
    """A port for each server, checked to be free, and one for the clients' barrier."""
    pairs = list(zip(shells, sites, strict=True))
    servers = [(shell, site) for shell, site in pairs if site.node.role == "server"]
    client_shell, client_site = next(pair for pair in pairs if pair[1].node.role == "client")
    if config.server_port is None and client_site.node.host is None:
        ports = preflight.local_ports(len(servers))
    else:
        ports = server_ports([site.address for _, site in servers], config.server_port)
    endpoints = {shell: (site.address, port) for (shell, site), port in zip(servers, ports, strict=True)}
    on_all(list(endpoints), lambda shell: preflight.check_server_port(shell, *endpoints[shell]))
    return ports, preflight.barrier_port(client_shell, client_site.address)


def announce(config: Config, plan: Plan, run_dir: Path) -> None:
    first = plan.clients[0].node
    where = "on this machine" if first.host is None else "over ssh"
    where += f", as a rehearsal of {config.testbed.name} nodes" if config.testbed else ""
    where += ", colocated" if config.colocate else ""
    as_cluster = f" (a cluster, --replicas {config.replicas})" if config.replicas else ""
    of_store = f" of {config.store.name}" if config.store else ""
    servers = "" if config.target else f"{plan.founders} server(s){of_store}{as_cluster} and "
    counts = f"{servers}{len(plan.clients)} client(s)"
    say(f"{counts} {where}; files: {run_dir}")
    if len(plan.clients) > 1:
        say(f"each second adds up all {len(plan.clients)} clients; the other lines are those of {plan.clients[0].node.name}")


def gather_all(
    shells: list[Shell], scratch: str, run_dir: Path, progress: Progress
) -> list[LaunchError]:
    """Copies the nodes' results to this machine and returns the errors of those that failed."""

    def gather(shell: Shell) -> None:
        results.gather(shell, preflight.node_scratch(scratch, shell.node), run_dir)
        progress.gathered.add(shell.node)

    remote = [shell for shell in shells if shell.node.host]
    outcomes = attempt_on_all(remote, gather)
    return [outcome for outcome in outcomes if isinstance(outcome, LaunchError)]


def clean_up(shells: list[Shell], scratch: str, progress: Progress) -> None:
    """Removes the nodes' own directories, except for results that were not copied here."""
    remote = [shell for shell in shells if shell.node.host]
    done = [shell for shell in remote if not progress.started or shell.node in progress.gathered]
    try:
        on_all(
            done,
            lambda shell: shell.run(
                scripts.remove_scratch(preflight.node_scratch(scratch, shell.node))
            ),
            is_cleanup=True,
        )
    except LaunchError as error:
        warn(f"files may be left in {scratch}-node*: {error}")
    for shell in remote:
        if shell not in done:
            place = f"{preflight.node_scratch(scratch, shell.node)}/results"
            warn(f"{shell.node.label}: its results were not copied back; they remain in {place}")


def keep_events(record: Record) -> None:
    """Writes events.csv with the effect of each event on the throughput, and adds the events to the summary."""
    if not record.outcomes:
        return
    event_impact.add_effects(event_impact.read_throughput(record.run_dir / "throughput.csv"), record.outcomes)
    try:
        write_whole(record.run_dir / "events.csv", events.table(record.outcomes))
        results.add_to_summary(record.run_dir, "events", list(map(events.row, record.outcomes)))
    except LaunchError as error:
        warn(str(error))


def conclude(config: Config, client: Path, record: Record) -> int:
    """Merges the results and presents them. Returns the run's exit code."""
    run_dir = record.run_dir
    code = 0
    if config.target and flags.REFUSE_OVERWRITE not in config.client_args:
        # The merge of a client before 0.1.2 would demand the servers' files. Such a client runs alone.
        for path in run_dir.glob("client-*/*"):
            shutil.copy(path, run_dir)
        say(f"the summary is in {run_dir}/kvsclient-{record.nodes[0].name}.log")
    else:
        with status_line.hidden():
            code = results.merge(client, run_dir, *flags.summary_flags(config))
    try:
        results.add_to_summary(run_dir, "hardware", record.hardware)
        if record.store:
            results.add_to_summary(run_dir, "store", record.store)
    except LaunchError as error:
        warn(str(error))
    if config.testbed and not record.interrupted and (run_dir / "summary.json").exists():
        status_line.enter(Step.CALIBRATE)
        calibration.add_projection(config, config.testbed, client.parent, run_dir)
    present(config, record)
    return code


def present(config: Config, record: Record) -> None:
    """Adds the events to the results, draws the plots and prints the closing lines."""
    keep_events(record)
    run_dir = record.run_dir
    summary = run_dir / "summary.json"
    status_line.enter(Step.DRAW)
    # The figures are final before the packages that draw them are installed.
    if summary.exists() and (python := find_python(config)):
        if results.draw(python, installation.SOURCES, run_dir):
            say(f"report      {run_dir / 'report.html'}")
        else:
            warn("the report could not be made: see above; the results are not affected")
    for line in results.closing_lines(summary):
        say(line)
