"""The commands of run-study.sh, from their words to their exit codes."""

from __future__ import annotations

import os
import shlex
import signal
import sys
from collections import Counter
from dataclasses import replace
from functools import partial
from itertools import count

from bench.launcher.command_line.arguments import Config
from bench.launcher.command_line.arguments import parse as parse_launcher_args
from bench.launcher.common import installation, sudo_user
from bench.launcher.common.errors import LaunchError, UsageError, reason
from bench.launcher.common.passwords import hidden
from bench.launcher.common.terminal import copied_to, run_shown, say
from bench.launcher.faults import isolation
from bench.launcher.programs import digests as programs
from bench.launcher.programs import tools
from bench.launcher.run import launch
from bench.launcher.run.plan import ADMIN_BINARY, CLIENT_BINARY, SERVER_BINARY
from bench.launcher.study.analysis.description import Mislabelled
from bench.launcher.study.analysis.report import complain, report
from bench.launcher.study.engine import logout, runner, time_estimate, usage
from bench.launcher.study.engine.outcome import COUNTED, VERDICTS
from bench.launcher.study.engine.progress import Progress, describe, duration
from bench.launcher.study.grid_studies import arguments, course, labels, other_stores, presets, tables
from bench.launcher.study.grid_studies.arguments import Arguments
from bench.launcher.study.grid_studies.plan import Definition, Run, all_axes
from bench.launcher.study.grid_studies.study_dir import LOG, Row, StudyDir, default_placement
from bench.launcher.study.turns_commands import OWN_FLAGS

LAUNCHER = installation.LAUNCHER
# The flags of the study `record` where it has no nodes.
RECORD_TESTBED = ("--testbed", "m510")
# The most points that a notice names.
POINTS_NAMED_MAX = 8


def main(argv: list[str]) -> int:
    logout.ignore_hangups()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        if argv and argv[0] in OWN_FLAGS:
            return OWN_FLAGS[argv[0]](argv[1:])
        typed = arguments.parse(argv)
        values = [str(value) for axis in typed.axes.values() for value in axis]
        for word in (*argv, *typed.launcher_args, typed.client_args, *values):
            if hidden(word) != word:
                raise UsageError(f"{word!r} has a password, which the study's files would show: use REDISCLI_AUTH")
        # The launcher looks for its input files in the caller's directory, and then here.
        os.chdir(installation.WORKING_DIRECTORY)
        commands = {"help": show_help, "short-help": show_help, "report": report_again, "durability": durability}
        return commands.get(typed.command, study)(typed)
    except LaunchError as error:
        complain(str(error))
        return error.exit_code
    except OSError as error:
        complain(reason(error))
        return 1
    except KeyboardInterrupt:
        complain("interrupted")
        return launch.INTERRUPTED


def show_help(typed: Arguments) -> int:
    text = arguments.USAGE if typed.command == "help" else usage.SHORT
    say(text.rstrip())
    return 0


def study(typed: Arguments) -> int:
    """Executes the runs that have no result yet, and makes the report. Returns the exit code."""
    typed = with_testbed(typed) if typed.command == "record" else typed
    preset, room = presets.PRESETS[typed.command], find_room(typed)
    name = typed.name or typed.command + ("-quick" if typed.quick else "")
    definition = presets.definition(typed, room, default_placement(typed.studies / name))
    labels.check_points(definition)
    if definition.left_out:
        complain(left_out_notice(definition, room.nodes))
    if typed.dry_run:
        for run in definition.runs():
            say(definition.command(run))
        return 0
    folder = StudyDir(
        typed.studies, name, definition, lambda rows: [table.to_json() for table in preset.report_tables(definition, rows)]
    )
    try:
        with copied_to(folder.path / LOG):
            return measure_and_conclude(typed, folder, room)
    finally:
        sudo_user.hand_over(folder.path)


def measure_and_conclude(typed: Arguments, folder: StudyDir, room: presets.Room) -> int:
    """Prints its errors itself, so that the study's log has them."""
    try:
        ended = measure(typed, folder, room)
    except Mislabelled as error:
        complain(f"{error}\nThe earlier runs are kept. {how_to_begin_anew(folder)}")
        return error.exit_code
    except LaunchError as error:
        complain(f"{error}\n{kept(folder)}")
        return 1
    except OSError as error:
        complain(f"{reason(error)}\n{kept(folder)}")
        return 1
    return conclude(typed, folder, ended)


def measure(typed: Arguments, folder: StudyDir, room: presets.Room) -> str | None:
    """Executes the pending runs. Returns the reason if it ends early."""
    definition = folder.definition
    runs = folder.pending(typed.retry_failed)
    total = definition.runs_total
    say(f"study {folder.path.name}: {len(runs)} of {total} runs to do; files: {folder.path}")
    # Another launcher reaches the nodes in its own way.
    own_runs = runs if has_own_launcher(typed) else []
    with logout.connected([parse_launcher_args(definition.words(run)) for run in own_runs]):
        announce(folder, runs, typed.pause)
        # A finished study needs this too: it compares the programs with those that it measured.
        execute = executor(typed, definition, folder.rows)
        if not runs:
            say(f"Nothing was measured now: the results are from {folder.rows[-1]['started_at'][:10]}. More --repetitions add runs. {how_to_begin_anew(folder)}")
            return None
        if presets.PRESETS[typed.command].has_busy_loops:
            execute = runner.with_busy_loops(execute)
        progress = Progress(total, total - len(runs))
        try:
            return runner.run_all(folder, runs, execute, manner(typed, definition, room), progress)
        finally:
            progress.clear()


def announce(folder: StudyDir, runs: list[Run], pause_secs: float) -> None:
    if runs:
        secs = time_estimate.of_study(folder.definition, runs, folder.rows, pause_secs)
        logout.announce(duration(secs))
        say(f"this output is also in {folder.path / LOG}")


def how_to_begin_anew(folder: StudyDir) -> str:
    names = (f"{folder.path.name}-{number}" for number in count(2))
    unused = next(name for name in names if not folder.path.with_name(name).exists())
    return f"To measure anew, use --name {shlex.quote(unused)}"


def conclude(typed: Arguments, folder: StudyDir, ended: str | None) -> int:
    """Prints the tables, makes the report, and returns the exit code."""
    preset = presets.PRESETS[typed.command]
    definition = folder.definition
    lines = [*preset.table(definition, folder.rows)] if preset.table else []
    lines += [line for table in preset.report_tables(definition, folder.rows) for line in table.lines()]
    if not lines and folder.rows:
        lines += course.points(definition, folder.rows).lines()
    if lines:
        say("\n".join(("", tables.heading(folder.rows), *lines)))
    counts = Counter(row["verdict"] for row in folder.rows)
    say(", ".join(f"{counts[verdict]} {verdict}" for verdict in VERDICTS))
    if failed := [row for row in folder.rows if row["verdict"] == "FAILED"]:
        complain(f"the logs of the first failed run are in {folder.path / failed[0]['files']}; --retry-failed repeats the failed runs")
    if ended:
        complain(f"{ended}; {kept(folder)}")
    elif not typed.no_report:
        report(folder.path)
    if ended == runner.INTERRUPTED:
        return launch.INTERRUPTED
    has_losses = preset.forbids_losses and not all(map(tables.is_lossless, folder.rows))
    return 1 if ended or has_losses or any(row["verdict"] not in COUNTED for row in folder.rows) else 0


def kept(folder: StudyDir) -> str:
    return f"{len(folder.rows)} of {folder.definition.runs_total} runs are kept; the same {installation.STUDY_NAME} command resumes the study"


def left_out_notice(definition: Definition, nodes: int) -> str:
    """Names the points by the axes that decide how many nodes they need."""
    axes = ("servers", "clients", "split", "colocate", "event")
    points = [point for _, point in definition.points_left_out]
    names = list(dict.fromkeys(describe({axis: point[axis] for axis in axes if axis in point}) for point in points))
    named = "; ".join(names[:POINTS_NAMED_MAX]) + ("; and more" if len(names) > POINTS_NAMED_MAX else "")
    return f"left out {len(points)} of {len(points) + len(definition.points)} points, which do not fit {nodes} nodes: {named}"


def with_testbed(typed: Arguments) -> Arguments:
    """Adds the testbed if there are no nodes: loopback says nothing about the record. Raises a UsageError without root."""
    config = parse_launcher_args(typed.launcher_args)
    if config.testbed or config.local or launch.find_hosts(config):
        return typed
    if os.geteuid() != 0 and not typed.dry_run:
        raise UsageError("record needs nodes: name them with -- --hosts-file FILE, or start it with sudo to emulate their links")
    complain(f"there are no nodes, so this study emulates their links with {' '.join(RECORD_TESTBED)}")
    return replace(typed, launcher_args=[*typed.launcher_args, *RECORD_TESTBED])


def find_room(typed: Arguments) -> presets.Room:
    """The machines that the study can use."""
    config, cores = parse_launcher_args(typed.launcher_args), len(os.sched_getaffinity(0))
    # The commands of a sweep do not depend on the nodes, so they can be printed before the hosts file exists.
    is_unknown = typed.command == "sweep" and typed.dry_run and config.hosts_file and not config.hosts_file.exists()
    hosts = [] if is_unknown or config.kubernetes or typed.command == "kubernetes" else launch.find_hosts(config)
    cuts = typed.command != "faults" or bool(hosts) or can_cut_here(config)
    if testbed := config.testbed:
        return presets.Room(cores, testbed.nodes, cuts, config.colocate, testbed.tasks, testbed.slowdown)
    return presets.Room(cores, len(hosts), cuts, config.colocate)


def can_cut_here(config: Config) -> bool:
    """Whether links between this machine's servers can be cut. If not, says why."""
    if config.colocate:
        complain("with --colocate a server and a client share each link, so this study cuts off no server")
        return False
    try:
        isolation.check()
    except UsageError:
        complain("cutting links needs root and iproute2, so this study cuts off no server")
        return False
    return True


def executor(typed: Arguments, definition: Definition, earlier: list[Row]) -> runner.Execute:
    """Executes runs in this process, or by the launcher that the user names. All runs use the programs of one build, even if
    the sources change meanwhile. Raises Mislabelled if the `earlier` runs had other programs.
    """
    words = ["--no-plots"]
    config = parse_launcher_args(definition.launcher_args)
    directory = config.bin_dir
    if not (directory or config.kubernetes):
        directory = tools.own_programs((SERVER_BINARY, CLIENT_BINARY, ADMIN_BINARY))
        words += ["--bin-dir", str(directory)]
    labels.check_programs(programs.digests(directory), earlier)
    if directory:
        other_stores.check_builds(definition, directory, earlier)
    program = typed.launcher or LAUNCHER
    if not program.is_file():
        raise LaunchError(f"{program} is missing: --launcher names a run-cluster.sh")
    start = runner.run_here if has_own_launcher(typed) else partial(runner.run_elsewhere, program)
    return runner.with_digests(lambda run, logs: start([*definition.words(run), *words], logs), directory)


def has_own_launcher(typed: Arguments) -> bool:
    return typed.launcher is None or typed.launcher.resolve() == LAUNCHER


def manner(typed: Arguments, definition: Definition, room: presets.Room) -> runner.Manner:
    varied = all_axes(definition.parts.values())
    times = {name: varied.get(name, [definition.flags[name]]) for name in ("secs", "warmup-secs")}
    measured_secs = sum(max(float(str(arguments.convert(f"--{name}", str(time)))) for time in values) for name, values in times.items())
    return runner.Manner(
        pause_secs=typed.pause,
        limit_secs=typed.run_limit or 120.0 * room.slowdown + 3 * measured_secs,
        stop_on_failure=typed.on_failure == "stop",
    )


def report_again(typed: Arguments) -> int:
    directory = typed.studies / typed.study
    if not any((directory / name).is_file() for name in ("study.json", "stores.json", "page.json", "comparison.json")):
        raise LaunchError(f"{directory} holds no study")
    return 0 if report(directory) else 1


def durability(typed: Arguments) -> int:
    """Unlike other studies this one measures no load over time, but the duration of a number of operations, and a single program
    does that.
    """
    installation.require_checkout("the study durability needs a checkout, because it builds batchkv-bench")
    quick = ["--quick"] if typed.quick else []
    directory = typed.studies / ("durability-quick" if quick else "durability")
    directory.mkdir(parents=True, exist_ok=True)
    logout.announce("a second on a fast disk" if quick else "3 minutes on a fast disk")
    tools.check_tools()
    table = directory / "results.csv"
    program = tools.build(["batchkv-bench"]) / "batchkv-bench"
    words = ["durability", "--directory", str(directory), "--output", str(table), *quick]
    if run_shown([str(program), *words], sys.stdout) != 0:
        return 1
    say(f"the rows are in {table}")
    return 0

