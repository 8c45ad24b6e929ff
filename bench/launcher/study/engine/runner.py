"""Executes the runs of a study, one after the other, and keeps each result at once."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from datetime import datetime, timezone
from pathlib import Path
from types import FrameType
from typing import TypeVar

from bench.launcher.common import terminal
from bench.launcher.common.errors import LaunchError, SshFailed
from bench.launcher.programs import digests as programs
from bench.launcher.result_files import results
from bench.launcher.run import command
from bench.launcher.study.engine.outcome import COMPLAINTS, OUTPUT, Outcome
from bench.launcher.study.engine.progress import Progress
from bench.launcher.study.grid_studies import labels
from bench.launcher.study.grid_studies.plan import Run
from bench.launcher.study.grid_studies.study_dir import FORMAT_VERSION, Row, StudyDir

T = TypeVar("T")
# Executes a run that leaves its directory in the given one, as run-cluster.sh does, and returns its exit code.
Execute = Callable[[Run, Path], int]
# The reasons that a session ends before every run has a result.
STOPPED = "stopped at a run that failed"
INTERRUPTED = "interrupted"
# How long another launcher may take to stop its programs: more than it allows them.
GRACE_SECS = 40


@dataclass(frozen=True)
class Manner:
    """How runs are executed; none of this changes the measurement itself."""

    pause_secs: float  # between two runs
    limit_secs: float  # of a run
    stop_on_failure: bool


class Signals:
    """Signals from the user, and the end of a time limit. They interrupt only the action of `limited`, and only once, so that it
    can end in order.
    """

    def __init__(self) -> None:
        self.is_interrupted = False  # by the user
        self.is_late = False
        self._may_raise = False
        self._handlers = {number: signal.signal(number, self._note) for number in (signal.SIGINT, signal.SIGTERM, signal.SIGALRM)}

    def close(self) -> None:
        """Restores the earlier handlers."""
        for number, handler in self._handlers.items():
            signal.signal(number, handler)

    def _note(self, number: int, _frame: FrameType | None) -> None:
        self.is_late = self.is_late or number == signal.SIGALRM
        self.is_interrupted = self.is_interrupted or number != signal.SIGALRM
        if self._may_raise:
            self._may_raise = False
            raise KeyboardInterrupt

    def limited(self, secs: float, action: Callable[[], T]) -> T | None:
        """Executes an action and returns its result. Ends it after this time, or at a signal; 0: no time limit."""
        self.is_late = False
        try:
            self._may_raise = True
            if self.is_interrupted:
                return None
            signal.setitimer(signal.ITIMER_REAL, secs)
            result = action()
            self._may_raise = False
            return result
        except KeyboardInterrupt:
            return None
        finally:
            self._may_raise = False
            signal.setitimer(signal.ITIMER_REAL, 0)


def run_all(folder: StudyDir, runs: list[Run], execute: Execute, manner: Manner, progress: Progress) -> str | None:
    """Executes the runs in order. Returns the reason if the session ends early.

    Raises a LaunchError if ssh fails, the disk is full, a result cannot be kept, the flags of a run are refused, or a run is
    not what its label says. The results that were kept stay.
    """
    with closing(Signals()) as signals:
        for index, run in enumerate(runs):
            if index:
                signals.limited(0, lambda: time.sleep(manner.pause_secs))
            folder.check_space()
            progress.begin(run)
            row = _run(folder, run, execute, manner.limit_secs, signals)
            if row is None:
                return INTERRUPTED
            labels.check(folder.definition, row, folder.rows)
            folder.add(row)
            progress.done(row)
            if row["verdict"] == "FAILED" and manner.stop_on_failure:
                return STOPPED
    return None


def _run(folder: StudyDir, run: Run, execute: Execute, limit_secs: float, signals: Signals) -> Row | None:
    """Executes one run and returns its row; none if the user interrupted it."""
    began, clock = datetime.now(timezone.utc), time.monotonic()
    logs = folder.logs_of(run)
    logs.mkdir(parents=True, exist_ok=True)
    # The files of an earlier attempt must not pass for those of this run.
    (logs / "latest").unlink(missing_ok=True)
    with _output_to(logs), terminal.copied_to(None):
        code = signals.limited(limit_secs, lambda: execute(run, logs))
    if signals.is_interrupted:
        return None
    outcome = Outcome.of(None if signals.is_late else code, logs)
    if outcome.exit_code == 2:  # no result: the next attempt would end in the same way
        raise LaunchError(f"the flags of a run are refused: {outcome.reason}")
    if outcome.exit_code != 0 and outcome.ssh_failure:  # no result either: the run stays pending
        raise SshFailed(outcome.ssh_failure)
    verdict, failure = outcome.judge(limit_secs)
    summary = outcome.summary or {}
    return {
        "format_version": FORMAT_VERSION,
        "study": folder.path.name,
        "part": run.part,
        "point": run.point,
        "repetition": run.repetition,
        "order": run.order,
        "command": folder.definition.command(run),
        "flags": folder.definition.flags_of(run),
        "seed": run.seed,
        "commit": summary.get("commit", "unknown"),
        "host": socket.gethostname(),
        "started_at": began.isoformat().replace("+00:00", "Z"),
        "elapsed_secs": time.monotonic() - clock,
        "verdict": verdict,
        "reasons": summary.get("reasons", []),
        "failure": failure,
        "files": str(outcome.files.relative_to(folder.path)),
        "summary": outcome.summary,
    }


@contextmanager
def _output_to(logs: Path) -> Iterator[None]:
    """Sends the output of this process, and of those that it starts, to files."""
    streams = {1: OUTPUT, 2: COMPLAINTS}
    kept = {number: os.dup(number) for number in streams}
    try:
        for number, name in streams.items():
            with (logs / name).open("wb") as file:
                os.dup2(file.fileno(), number)
        yield
    finally:
        for number, copy in kept.items():
            os.dup2(copy, number)
            os.close(copy)


def with_digests(execute: Execute, directory: Path | None) -> Execute:
    """Adds the identity of the programs in this directory to each run's summary."""

    def identified(run: Run, logs: Path) -> int:
        digests = programs.digests(directory)
        code = execute(run, logs)
        results.add_to_summary(logs / "latest", "programs", digests)
        return code

    return identified


def has_busy_loop(order: int) -> bool:
    """Whether `with_busy_loops` disturbs the run at this position."""
    return order % 2 == 1


def with_busy_loops(execute: Execute) -> Execute:
    """Occupies one core during every second run."""

    def disturbed(run: Run, logs: Path) -> int:
        if not has_busy_loop(run.order):
            return execute(run, logs)
        # The loop also ends if this process is killed.
        with subprocess.Popen([sys.executable, "-c", f"import os\nwhile os.getppid() == {os.getpid()}: sum(range(10**6))"]) as loop:
            try:
                return execute(run, logs)
            finally:
                loop.kill()

    return disturbed


def run_here(words: list[str], logs: Path) -> int:
    """Executes a run in this process."""
    return command.execute([*words, "--logs", str(logs)])


def run_elsewhere(program: Path, words: list[str], logs: Path) -> int:
    """Executes a run by another run-cluster.sh, and leaves no process of it."""
    command = [str(program), *words, "--logs", str(logs)]
    # Inherits the study's lock. Only this process receives the terminal's Ctrl-C.
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, close_fds=False, start_new_session=True) as process:
        try:
            return process.wait()
        except KeyboardInterrupt:
            process.terminate()
            with suppress(subprocess.TimeoutExpired):
                process.wait(GRACE_SECS)
            raise
        finally:
            # The measured programs themselves end with their launcher.
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
