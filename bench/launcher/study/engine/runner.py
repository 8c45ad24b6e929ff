"""Executes the runs of every study, with its programs, pauses and time limit."""

from __future__ import annotations

import shlex
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

from bench.launcher.command_line import flags
from bench.launcher.command_line.arguments import parse
from bench.launcher.common import installation
from bench.launcher.common.errors import LaunchError
from bench.launcher.common.flag_words import Settings
from bench.launcher.common.passwords import hidden
from bench.launcher.deployments import kinds
from bench.launcher.programs import tools
from bench.launcher.programs.names import ADMIN_BINARY, CLIENT_BINARY, SERVER_BINARY
from bench.launcher.run import node_software, preparation
from bench.launcher.study.engine import time_estimate, time_limit
from bench.launcher.study.engine.execution import Execution, ProcessHook
from bench.launcher.study.engine.options import Options
from bench.launcher.study.engine.outcome import Outcome
from bench.launcher.study.engine.progress import Progress

# The default limit of a run is this time, and three times its warm-up and window.
LIMIT_SECS_MIN = 120


@dataclass(frozen=True)
class Request:
    """A run that a study asks for."""

    name: str  # of its directory, within the study's
    words: list[str]  # for run-cluster.sh
    label: str = ""  # for the progress bar, in place of the name
    commit_launcher: Path | None = None  # the run-cluster.sh of a commit, which builds its own programs
    build_secs: float = 0  # extends the time limit

    @property
    def command(self) -> str:
        launcher = [str(self.commit_launcher)] if self.commit_launcher else installation.RUN.split()
        return shlex.join([*launcher, *map(hidden, self.words)])


# Executes a run, and passes the id of its launcher's process to the hook.
Job = Callable[[ProcessHook], None]


@dataclass
class Runner:
    """All runs use the programs of one build, even if the sources change meanwhile."""

    options: Options
    progress: Progress
    bin_dir: Path | None = None  # for runs whose flags name none
    # Whether the default limit counts from a run's last output, so that a slow store may take long to load.
    limits_silence: bool = False
    last_secs: float = 0  # the duration of the last run

    def own_programs(self) -> Path:
        self.bin_dir = self.bin_dir or tools.own_programs((SERVER_BINARY, CLIENT_BINARY, ADMIN_BINARY))
        return self.bin_dir

    def programs(self, request: Request) -> Path | None:
        """The directory of a run's programs; None if they are a commit's, or in a cluster's image."""
        config = parse(request.words)
        return self.own_programs() if config.needs_build and not request.commit_launcher else config.bin_dir

    def needs_build(self, request: Request) -> bool:
        return bool(request.commit_launcher) or (self.bin_dir is None and parse(request.words).needs_build)

    @staticmethod
    def with_programs(request: Request, programs: Path | None) -> Request:
        if programs is None or request.commit_launcher or parse(request.words).bin_dir:
            return request
        return replace(request, words=[*request.words, "--bin-dir", str(programs)])

    def check(self, request: Request) -> Settings:
        """The client's settings for a run. Raises a UsageError if the launcher or a program refuses its flags."""
        config = replace(parse(request.words), bin_dir=self.programs(request))
        if not (config.kubernetes or request.commit_launcher or self.options.launcher):
            config = preparation.prepare(kinds.choose(config))[0].config
        return flags.client_settings(config)

    def check_node_software(self, requests: list[Request]) -> None:
        """Raises a UsageError if a node lacks a program for one of these runs. Another launcher has its own needs."""
        configs = [parse(request.words) for request in requests if not (request.commit_launcher or self.options.launcher)]
        deployments = [kinds.choose(config) for config in configs if not config.kubernetes]
        node_software.check((deployment, preparation.choose_nodes(deployment)) for deployment in deployments)

    def run(self, directory: Path, request: Request) -> Outcome:
        return self.run_together(directory, [request])[0]

    def run_together(
        self, directory: Path, requests: list[Request], share: Callable[[list[Job]], object] | None = None
    ) -> list[Outcome]:
        """Executes one run, or several at once by the function `share`. Raises KeyboardInterrupt after the clean-up."""
        if self.last_secs:
            time.sleep(self.options.pause or 0)
        began = time.monotonic()
        executions = [self._execution(directory, request, is_shared=share is not None) for request in requests]
        jobs: list[Job] = [execution.execute for execution in executions]
        limit_secs = sum(map(self._limit_secs, requests))

        def execute() -> None:
            if share:
                share(jobs)
            else:
                jobs[0](lambda _: None)

        def idle_secs() -> float:
            return min(execution.idle_secs() for execution in executions)

        counts_silence = self.limits_silence and not self.options.run_limit
        with self.progress.running(requests[0].label or requests[0].name, len(requests)):
            is_in_time = time_limit.run_within(execute, limit_secs, idle_secs if counts_silence else None)
        self.last_secs = time.monotonic() - began
        return [execution.outcome(None if is_in_time else limit_secs) for execution in executions]

    def _execution(self, directory: Path, request: Request, is_shared: bool) -> Execution:
        programs = self.programs(request)
        launcher = request.commit_launcher or self.options.launcher or installation.LAUNCHER
        if not launcher.is_file():
            raise LaunchError(f"{launcher} is missing: --launcher names a run-cluster.sh")
        is_here = launcher.resolve() == installation.LAUNCHER and not is_shared
        words = self.with_programs(request, programs).words
        return Execution(None if is_here else launcher, words, directory / request.name, programs)

    def _limit_secs(self, request: Request) -> float:
        testbed = parse(request.words).testbed
        default = LIMIT_SECS_MIN * (testbed.slowdown if testbed else 1) + 3 * time_estimate.stages_secs(request.words)
        return (self.options.run_limit or default) + request.build_secs
