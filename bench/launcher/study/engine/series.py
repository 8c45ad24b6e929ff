"""A series is a study without a grid. Its runs take turns, and may depend on the results of earlier ones.

Each call measures anew. To resume, a study starts over, and `run` answers from the directory as long as it can.
"""

from __future__ import annotations

import signal
from abc import abstractmethod
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any, ClassVar

from bench.launcher.command_line.arguments import PATH_FLAGS, located, parse
from bench.launcher.common import flag_words, installation
from bench.launcher.common.errors import LaunchError, OverwriteRefused, SshFailed, UsageError
from bench.launcher.common.passwords import hidden
from bench.launcher.common.terminal import say
from bench.launcher.deployments import kinds
from bench.launcher.programs.digests import digests
from bench.launcher.study.analysis.description import Mislabelled
from bench.launcher.study.engine import measurement, options, usage
from bench.launcher.study.engine.options import QUICK_RECORDS, Flags, Options
from bench.launcher.study.engine.outcome import Outcome
from bench.launcher.study.engine.progress import Progress
from bench.launcher.study.engine.runner import Job, Request, Runner
from bench.launcher.study.engine.series_dir import SeriesDir
from bench.launcher.study.engine.study import Study, enter_working_directory, execute
from plots.summary import Summary

DEFAULTS = {"secs": "10", "warmup-secs": "2"}
QUICK_DEFAULTS = {"secs": "2", "warmup-secs": "1", "records": str(QUICK_RECORDS)}


class Series(Study):
    terminated_code = 128 + signal.SIGTERM
    name: ClassVar[str]
    help: ClassVar[str]  # its first line is the usage, and its second paragraph the summary
    flags_help: ClassVar[str] = usage.OF_SERIES
    examples: ClassVar[tuple[str, ...]] = ("",)  # the words after the name
    own_flags: ClassVar[Flags] = {}
    # Those of a run's flags that the study reads itself, also after `--`.
    run_flags_read: ClassVar[tuple[str, ...]] = ("--bin-dir",)
    has_quoted_operands: ClassVar[bool] = False

    def __init__(self, argv: list[str]) -> None:
        """`argv` follow the study's name. Raises a UsageError."""
        self.argv = [self.name, *argv]
        self.values, self.operands, run_flags = self.split(argv)
        common = {flag: value for flag, value in self.values.items() if flag in options.COMMON}
        self.options = typed = Options(self.name, run_flags, **options.fields(common))
        chosen = {"--secs": typed.secs, "--warmup-secs": typed.warmup_secs, "--server-args": typed.server_args}
        # The user's flags for each run, and the settings that apply where these leave them open.
        self.flags = [*run_flags, *flag_words.split(typed.client_args)]
        self.flags += [word for flag, value in chosen.items() if value is not None for word in (flag, str(value))]
        self.defaults = QUICK_DEFAULTS if typed.quick else DEFAULTS
        self.runner = Runner(typed, Progress(0, 0), self.values.get("--bin-dir"), limits_silence=True)
        self._folder: SeriesDir | None = None
        self._last: list[Request] = []
        enter_working_directory()

    @classmethod
    def split(cls, argv: list[str]) -> tuple[dict[str, Any], list[str], list[str]]:
        known = {**options.COMMON, **options.with_values("--bin-dir"), **cls.own_flags}
        return options.split(argv, known, cls.run_flags_read, cls.has_quoted_operands)

    @classmethod
    def main(cls, argv: list[str]) -> int:
        values, _, _ = cls.split(argv)
        if "-h" in values or "--help" in values:
            say(usage.of_series(cls.name, cls.help, cls.examples, "-h" in values, cls.flags_help))
            return 0
        return cls(argv).execute()

    def execute(self) -> int:
        try:
            return execute(self)
        finally:
            if self._folder:
                self._folder.close()

    def command(self, request: Request) -> str:
        return self.runner.with_programs(request, self.runner.bin_dir).command

    def refuse_operands(self) -> None:
        if self.operands:
            raise UsageError(f"{self.name} takes only flags, but got {hidden(self.operands[0])!r}: see --help")

    def check(self, planned: list[Request]) -> None:
        """Raises a UsageError before the first run, if the flags of a planned one are refused."""
        for request in {request.command: request for request in planned}.values():
            self.runner.check(request)

    def begin(self, planned: list[Request]) -> None:
        self.check(planned)
        planned = self.planned()
        self.runner.progress = Progress(len(planned), 0)
        runs = [(request.commit_launcher, request.words, _input_files(request)) for request in planned]
        definition = [self.name, self.options.launcher, runs]
        programs = [self._programs_of(request) for request in planned]
        name = self.options.name
        self._folder = SeriesDir(self.options.studies, name or self.name, name is not None, definition, programs)
        self.directory = self._folder.path

    def _programs_of(self, request: Request) -> object:
        directory = self.runner.programs(request)
        try:
            return directory and (digests(directory), kinds.choose(parse(request.words)).store_record(directory))
        except UsageError as missing:  # only the runs of that store fail
            return str(missing)

    @property
    def folder(self) -> SeriesDir:
        assert self._folder  # `begin` precedes the first run
        return self._folder

    def run(self, request: Request) -> Summary:
        """Raises a LaunchError if the run has no figures, and an InvalidRun if they are wrong."""

        def execute_once(words: list[str]) -> Outcome:
            return self.runner.run(self.folder.path, replace(request, words=words))

        return self._summaries([request], lambda: [measurement.with_consent(request.words, execute_once)])[0]

    def run_together(self, requests: list[Request], share: Callable[[list[Job]], object]) -> list[Summary]:
        """As `run`, for runs at the same time."""
        return self._summaries(requests, lambda: self.runner.run_together(self.folder.path, requests, share))

    def _summaries(self, requests: list[Request], execute_all: Callable[[], list[Outcome]]) -> list[Summary]:
        self._last = requests
        outcomes = [outcome for outcome in map(self.folder.outcome, requests) if outcome and self._stands(outcome)]
        if len(outcomes) == len(requests):
            self.runner.progress.skip(len(requests))
        else:
            outcomes = execute_all()
            for request, outcome in zip(requests, outcomes):
                self.folder.add(request, outcome)
        pairs = zip(requests, outcomes)
        return [measurement.summary_of(outcome, it.words, self.folder.path / it.name) for it, outcome in pairs]

    def _stands(self, earlier: Outcome) -> bool:
        return not (self.options.retry_failed and earlier.judge()[0] == "FAILED")

    def tolerate(self, error: LaunchError) -> None:
        """For a study that goes on after a failed run. Raises the errors that end it all the same."""
        if isinstance(error, (SshFailed, Mislabelled, OverwriteRefused)) or self.options.on_failure == "stop":
            raise error

    def conclude(self) -> int:
        self.folder.finish()
        return self.sum_up()

    @abstractmethod
    def sum_up(self) -> int:
        """Prints and writes the results, and returns the exit code."""

    def conclude_early(self, error: LaunchError | None) -> str:
        if self._folder and error:  # a resumed study repeats the run that has ended this session
            self._folder.forget(self._last)
        can_resume = self._folder and self.options.name and not isinstance(error, UsageError)
        return f"the same {installation.STUDY_NAME} command resumes the study" if can_resume else ""


def _input_files(request: Request) -> list[bytes]:
    """The contents of the files that a run's flags name, such as its --config."""
    values = filter(None, (flag_words.flag_value(request.words, flag) for flag in PATH_FLAGS))
    paths = [located(Path(value).expanduser()) for value in values]
    return [path.read_bytes() for path in paths if path.is_file()]
