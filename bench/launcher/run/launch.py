"""One run, from Config to exit code: build, preflight, start, watch, stop, collect, merge, draw."""

from __future__ import annotations

import json
import math
import secrets
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, dataclass, field, replace
from datetime import datetime
from pathlib import Path

from bench.launcher.command_line import flags
from bench.launcher.command_line.arguments import Config
from bench.launcher.common import installation, status_line, sudo_user
from bench.launcher.common.errors import INTERRUPTED, LaunchError
from bench.launcher.common.status_line import Step
from bench.launcher.common.terminal import say, warn
from bench.launcher.deployments import kinds
from bench.launcher.deployments.deployment import Deployment
from bench.launcher.deployments.placement import Placement
from bench.launcher.deployments.servers import Servers
from bench.launcher.faults import event_impact, events, node_links
from bench.launcher.faults.connections import Connections
from bench.launcher.faults.event_lines import outage_lines
from bench.launcher.faults.event_runner import Links
from bench.launcher.faults.isolation import isolated, place
from bench.launcher.machines import causes, certificates, preflight, scripts, temp_directory
from bench.launcher.machines.nodes import Node
from bench.launcher.machines.preflight import NodeCheck, Programs
from bench.launcher.machines.shell import Shell, attempt_on_all, on_all, shell_for
from bench.launcher.machines.site import Site, endpoint
from bench.launcher.programs import tools
from bench.launcher.programs.names import CLIENT_BINARY
from bench.launcher.result_files import calibration, results
from bench.launcher.result_files.run_record import Record, write_whole
from bench.launcher.run import node_software, preparation
from bench.launcher.run.node_software import changes_nodes, linked
from bench.launcher.run.plan import make_plan, server_ports
from bench.launcher.run.session import Session
from bench.launcher.supervision.program import Plan
from bench.launcher.supervision.supervisor import CONTRACT, TAIL_LINES, NodeFailed, Supervisor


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
    status_line.expect(expected_secs(config))
    deployment, nodes, programs = preparation.prepare(kinds.choose(config))
    config = deployment.config
    store = deployment.store_record(programs.directory)
    status_line.expect(expected_secs(config))
    status_line.enter(Step.NODES)
    shells = [shell_for(node, config.ssh_options) for node in nodes]
    checks = preflight.check_all(shells, programs)
    servers = sum(node.role == "server" for node in nodes)
    for check in checks[:servers]:
        deployment.check_address(check.shell.node, check.address)
    node_software.check([(deployment, nodes)])
    record = Record(results.make_run_dir(config.logs, datetime.now()), command, nodes)
    record.hardware = {check.shell.node.name: asdict(check.hardware) for check in checks}
    record.store = store
    record.cluster = deployment.cluster_record()
    record.server_args = config.server_args
    return recorded(record, lambda: measure_and_conclude(deployment, checks, programs, record))


def expected_secs(config: Config) -> dict[Step, float]:
    """Rough durations on two cores, for the status line. The build and the client's lines correct them."""
    is_counted = "operations" in flags.client_settings(config)
    return {
        Step.NODES: 1,
        Step.SERVERS: 2,
        Step.LOAD: 10 if config.testbed else 1,
        Step.WARM_UP: flags.warmup_secs(config),
        Step.MEASURE: math.inf if is_counted else flags.window_secs(config),
        Step.COLLECT: 1,
        Step.CALIBRATE: 10 if config.testbed else 0,
        Step.DRAW: 6 if config.plots else 0,
    }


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


def measure_and_conclude(deployment: Deployment, checks: list[NodeCheck], programs: Programs, record: Record) -> int:
    run_dir = record.run_dir
    progress = Progress()
    scratch = f"{temp_directory.path()}/batchkv-{run_dir.name}-{secrets.token_hex(4)}"
    shells = [check.shell for check in checks]
    try:
        sites = preflight.place_all(checks, programs, run_dir, scratch)
        progress.started = True
        try:
            record.failures += start_and_watch(deployment, programs, shells, sites, record)
        except LaunchError as error:
            record.failures.append(error)
        except KeyboardInterrupt as signal:
            progress.interrupt = signal
            record.interrupted = True
        status_line.enter(Step.COLLECT)
        record.failures += gather_all(shells, scratch, run_dir, progress)
        for failure in failures_of(record, "client"):
            if record.exit_codes.get(failure.node) == 1 and results.is_invalid(run_dir / f"client-{failure.node.name}"):
                failure.kind = "invalid"
        for message in causes.of_run(without_consequences(record), record.nodes):
            warn(f"FAILED: {message}")
        explain_store_failure(deployment, programs.directory, record)
    finally:
        clean_up(shells, scratch, progress)
    code = max((failure.exit_code for failure in record.failures), default=0)
    if results.any_client(run_dir) or not (code or progress.interrupt):
        concluded = conclude(deployment, programs.directory / CLIENT_BINARY, record)
        code = code or concluded
    else:
        keep_events(record)
    if progress.interrupt:
        raise progress.interrupt
    return code


def explain_store_failure(deployment: Deployment, programs: Path, record: Record) -> None:
    """Shows the likely causes of a failed server, a failed bridge or a broken contract."""
    failures = failures_of(record, "server") or failures_of(record, "bridge")
    breaches = [failure for failure in failures_of(record, "client") if failure.kind == CONTRACT]
    if breaches and not failures:
        show_end_of_log(record.run_dir / f"kvsserver-{record.nodes[0].name}.log")
        show_bridge_log(record.run_dir / f"kvsbridge-{breaches[0].node.name}.log")
    if failures or breaches:
        for line in deployment.advice(programs, "\n".join(map(str, [*failures, *breaches]))):
            warn(line)


def show_end_of_log(log: Path) -> None:
    """A server that has broken a rule and still runs may have printed the cause, such as an exception."""
    if log.is_file() and (lines := log.read_text(encoding="utf-8", errors="replace").splitlines()):
        warn("\n    ".join([f"the last lines of {log}:", *lines[-TAIL_LINES:]]))


def show_bridge_log(log: Path) -> None:
    """Does nothing in a run without bridges."""
    if log.is_file():
        warn("these replies came from the bridge, so the cause may be in it, in its client library, or in the server")
        show_end_of_log(log)


def failures_of(record: Record, role: str) -> list[NodeFailed]:
    return [failure for failure in record.failures if isinstance(failure, NodeFailed) and failure.node.role == role]


def without_consequences(record: Record) -> list[LaunchError]:
    """The failures to show. It omits a client's if a failed server or bridge, a broken contract or the verdict explains it.

    A failed server also explains a failed bridge. A broken contract is always shown, because its case may have ended the server.
    """
    clients = failures_of(record, "client")
    servers = failures_of(record, "server")
    bridges = failures_of(record, "bridge")
    has_cause = bool(servers or bridges) or any(it.kind == CONTRACT for it in clients)
    explained = [it for it in clients if it.kind != CONTRACT and (has_cause or it.kind == "invalid")]
    if servers:
        explained += bridges
    return [failure for failure in record.failures if failure not in explained]


def start_and_watch(
    deployment: Deployment, programs: Programs, shells: list[Shell], sites: list[Site], record: Record
) -> list[NodeFailed]:
    """Runs the benchmark and returns the nodes that failed. Leaves no process running."""
    with prepared_session(deployment, programs, shells, sites, record) as session:
        announce(deployment, session.plan, record.run_dir)
        status_line.enter(Step.SERVERS)
        return session.run()


@contextmanager
def prepared_session(
    deployment: Deployment, programs: Programs, shells: list[Shell], sites: list[Site], record: Record
) -> Iterator[Session]:
    """A session whose nodes have their namespaces, files and ports during the block."""
    servers = sum(site.node.role == "server" for site in sites)
    links: Links | None = None
    placed, config = deployment.placed(programs.directory, dict(zip(shells[:servers], sites)))
    deployment = replace(deployment, config=config)
    keep_deployment(config, placed, servers, record.run_dir)
    sites = divide_cores(config, shells, sites)
    with ExitStack() as undone_at_the_end:
        if config.has_namespaces:
            links = own = undone_at_the_end.enter_context(isolated(len({site.node.machine for site in sites})))
            if config.testbed:
                own.shape(config.testbed.link_bits_per_sec)
            sites = place(sites, own)
        sites = undone_at_the_end.enter_context(deployment.provided(programs.directory, shells, sites))
        keeping = deployment.keeping_results(programs.directory, shells, sites, record.run_dir)
        sites = undone_at_the_end.enter_context(keeping)
        if config.tls:
            provided = certificates.provided(programs.directory, shells, sites)
            sites = undone_at_the_end.enter_context(provided)
        ports, barrier_port = choose_ports(config, shells, sites)
        plan = make_plan(deployment, sites, ports, barrier_port)
        if changes_nodes(config):
            hosts = (*plan.hosts, *(endpoint(site.address, 0) for site in sites[servers:]))
            connections = Connections(hosts, deployment.has_peer_ports, barrier_port, plan.peers)
            changeable = node_links.changeable(shells[: linked(config, servers)], connections, config.events)
            links = undone_at_the_end.enter_context(changeable)
        yield Session(deployment, Servers(plan, shells, sites, Supervisor(record.run_dir), record), links)


def keep_deployment(config: Config, placed: Placement, servers: int, run_dir: Path) -> None:
    """Writes deployment.json, which the merge copies into the summary."""
    testbed = config.testbed
    emulated = testbed and {"name": testbed.name, "scale": testbed.scale, "link_bits_per_sec": testbed.link_bits_per_sec}
    content = {"placement": placed.origin, "partitions": placed.partitions, "colocated": config.colocate, "testbed": emulated}
    content["only_clients"] = servers == 0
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


def announce(deployment: Deployment, plan: Plan, run_dir: Path) -> None:
    config = deployment.config
    first = plan.clients[0].node
    where = "on this machine" if first.host is None else "over ssh"
    where += f", as a rehearsal of {config.testbed.name} nodes" if config.testbed else ""
    where += ", colocated" if config.colocate else ""
    counts = " and ".join(filter(None, [deployment.title(plan.founders), f"{len(plan.clients)} client(s)"]))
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
    event_impact.add_outages(results.read_summary(record.run_dir), record.outcomes)
    for line in outage_lines(record.outcomes):
        say(line)
    try:
        write_whole(record.run_dir / "events.csv", events.table(record.outcomes))
        results.add_to_summary(record.run_dir, "events", list(map(events.row, record.outcomes)))
    except LaunchError as error:
        warn(str(error))


def conclude(deployment: Deployment, client: Path, record: Record) -> int:
    """Merges the results and presents them. Returns the run's exit code."""
    run_dir = record.run_dir
    config = deployment.config
    # The merge reads the failures of bridges from the record.
    record.write()
    with status_line.hidden():
        code = results.merge(client, run_dir, *flags.summary_flags(config))
    try:
        results.add_to_summary(run_dir, "hardware", record.hardware)
        results.add_to_summary(run_dir, "server_args", record.server_args)
        if record.store:
            results.add_to_summary(run_dir, "store", record.store)
    except LaunchError as error:
        warn(str(error))
    if config.testbed and not record.interrupted and (run_dir / "summary.json").exists():
        status_line.enter(Step.CALIBRATE)
        calibration.add_projection(config, config.testbed, client.parent, run_dir, deployment.projection_obstacle)
    present(config, record)
    return code


def present(config: Config, record: Record) -> None:
    """Adds the events to the results, draws the plots and prints the closing lines."""
    keep_events(record)
    run_dir = record.run_dir
    summary = run_dir / "summary.json"
    status_line.enter(Step.DRAW)
    if summary.exists() and config.plots:
        if results.draw(tools.plot_python(), installation.SOURCES, run_dir):
            say(f"report      {run_dir / 'report.html'}")
        else:
            warn("the report could not be made: see above; the results are not affected")
    for line in results.closing_lines(summary):
        say(line)
