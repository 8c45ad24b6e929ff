"""The commands of run-study.sh, from their words to their exit codes."""

from __future__ import annotations

import signal
import sys

from bench.launcher.common import installation
from bench.launcher.common.errors import INTERRUPTED, LaunchError, UsageError, as_launch_error
from bench.launcher.common.passwords import hidden
from bench.launcher.common.terminal import run_shown, say
from bench.launcher.programs import tools
from bench.launcher.study.analysis.report import complain, report
from bench.launcher.study.check_study.check import Check
from bench.launcher.study.cluster_studies import idle
from bench.launcher.study.cluster_studies.replication_cost import ReplicationCost
from bench.launcher.study.compare_study.compare import Compare
from bench.launcher.study.engine import logout, time_limit, usage
from bench.launcher.study.engine.study import enter_working_directory, execute
from bench.launcher.study.grid_studies import arguments
from bench.launcher.study.grid_studies.arguments import Arguments
from bench.launcher.study.grid_studies.grid import Grid
from bench.launcher.study.knee_study.knee import Knee
from bench.launcher.study.stores_study.stores import Stores

# The studies without a grid. Each reads its own command line.
OWN_FLAGS = {study.name: study.main for study in (Check, Compare, Stores, Knee, ReplicationCost)} | {"idle": idle.main}


def main(argv: list[str]) -> int:
    logout.ignore_hangups()
    # A script's background job inherits an ignored SIGINT. A study must take it between its runs, as it does in them.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, time_limit.raise_terminated)
    try:
        if argv and argv[0] in OWN_FLAGS:
            return OWN_FLAGS[argv[0]](argv[1:])
        typed = arguments.parse(argv)
        values = [str(value) for axis in typed.axes.values() for value in axis]
        for word in (*argv, *typed.launcher_args, typed.client_args, *values):
            if hidden(word) != word:
                raise UsageError(f"{word!r} has a password, which the study's files would show: use REDISCLI_AUTH")
        enter_working_directory()
        commands = {"help": show_help, "short-help": show_help, "report": report_again, "durability": durability}
        return commands[typed.command](typed) if typed.command in commands else execute(Grid(typed))
    except (LaunchError, OSError) as raised:
        error = as_launch_error(raised)
        complain(str(error))
        return error.exit_code
    except KeyboardInterrupt:
        complain("interrupted")
        return INTERRUPTED


def show_help(typed: Arguments) -> int:
    say((usage.FULL if typed.command == "help" else usage.SHORT).rstrip())
    return 0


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
    tools.check_tools()
    logout.announce("a second on a fast disk" if quick else "3 minutes on a fast disk")
    table = directory / "results.csv"
    program = tools.build(["batchkv-bench"]) / "batchkv-bench"
    words = ["durability", "--directory", str(directory), "--output", str(table), *quick]
    if run_shown([str(program), *words], sys.stdout) != 0:
        return 1
    say(f"the rows are in {table}")
    return 0
