"""The one engine of all studies. A study only chooses its next run, and sums up."""

from __future__ import annotations

import os
from abc import ABC, abstractmethod
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path

from bench.launcher.command_line.arguments import parse
from bench.launcher.common import installation, sudo_user
from bench.launcher.common.errors import INTERRUPTED, LaunchError, as_launch_error
from bench.launcher.common.terminal import copied_to, note, say
from bench.launcher.programs import tools
from bench.launcher.study.analysis.report import complain, report
from bench.launcher.study.engine import logout, time_estimate
from bench.launcher.study.engine.options import Options
from bench.launcher.study.engine.progress import duration
from bench.launcher.study.engine.runner import Request, Runner
from bench.launcher.study.engine.time_limit import Terminated

# A copy of the lines that the study prints, for a user whose terminal is gone.
LOG = "study.log"


class Stopped(LaunchError):
    def __init__(self) -> None:
        super().__init__("stopped at a run that failed")


class Study(ABC):
    """The methods are in the order in which `execute` calls them."""

    options: Options
    runner: Runner
    directory: Path | None = None  # None until `begin` has created it
    terminated_code = INTERRUPTED  # the exit code after SIGTERM
    dry_run_note = ""  # says how the real runs may differ from the planned ones

    @abstractmethod
    def planned(self) -> list[Request]:
        """The runs that are left to do, as far as they are known before the first one."""

    def command(self, request: Request) -> str:
        """The line of a run in a dry run."""
        return request.command

    def connected(self, planned: list[Request]) -> AbstractContextManager[None]:
        """Keeps connections to the nodes. Another launcher reaches them in its own way."""
        launcher = self.options.launcher
        is_own = launcher is None or launcher.resolve() == installation.LAUNCHER
        return logout.connected([parse(request.words) for request in planned if is_own])

    def check_node_software(self, planned: list[Request]) -> None:
        """Raises a UsageError if a node lacks a program that one of the runs needs."""
        self.runner.check_node_software(planned)

    def duration(self, planned: list[Request]) -> str:
        return duration(sum(time_estimate.of_run(request.words) + (self.options.pause or 0) for request in planned))

    @abstractmethod
    def begin(self, planned: list[Request]) -> None:
        """Builds and checks the programs, and opens the study's directory."""

    @abstractmethod
    def measure(self) -> None:
        """Chooses each run, and has the runner execute it."""

    @abstractmethod
    def conclude(self) -> int:
        """Prints and writes the results, and returns the exit code."""

    @abstractmethod
    def conclude_early(self, error: LaunchError | None) -> str:
        """Keeps the results after an error, or with None after an interrupt. Returns advice on how to go on."""

    def report(self) -> None:
        if self.directory and not self.options.no_report:
            report(self.directory)


def enter_working_directory() -> None:
    """The launcher looks for its input files in the caller's directory, and then in this one."""
    os.environ.setdefault("BATCHKV_CALLED_FROM", os.getcwd())
    os.chdir(installation.WORKING_DIRECTORY)


def execute(study: Study) -> int:
    """Executes a study, and returns its exit code. Prints the errors of its runs, so that the log has them."""
    planned = study.planned()
    if study.options.dry_run:
        for request in planned:
            parse(request.words)
            say(study.command(request))
        if study.dry_run_note:
            note(study.dry_run_note)
        return 0
    with ExitStack() as at_the_end:
        at_the_end.callback(_hand_over, study)
        at_the_end.enter_context(copied_to(study.directory and study.directory / LOG))
        try:
            at_the_end.enter_context(study.connected(planned))
            # The user may log out after the announcement, and would then miss these errors.
            tools.require(any(map(study.runner.needs_build, planned)), not study.options.no_report, "--no-report")
            study.check_node_software(planned)
            if planned:
                logout.announce(study.duration(planned))
            study.begin(planned)
            at_the_end.enter_context(copied_to(study.directory and study.directory / LOG))
            if planned and study.directory:
                say(f"this output is also in {study.directory / LOG}")
            study.measure()
        except KeyboardInterrupt as signal:
            complain("; ".join(filter(None, ["interrupted", study.conclude_early(None)])))
            return study.terminated_code if isinstance(signal, Terminated) else INTERRUPTED
        except (LaunchError, OSError) as raised:
            error = as_launch_error(raised)
            separator = "; " if isinstance(error, Stopped) else "\n"
            complain(separator.join(filter(None, [str(error), study.conclude_early(error)])))
            return error.exit_code
        return study.conclude()


def _hand_over(study: Study) -> None:
    if study.directory:
        sudo_user.hand_over(study.directory)
