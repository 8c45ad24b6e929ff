"""One run of a study, from its words to its outcome."""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO

from bench.launcher.common import installation, terminal
from bench.launcher.common.errors import LaunchError
from bench.launcher.common.flag_words import flag_value
from bench.launcher.common.passwords import hidden
from bench.launcher.machines.shell import shared_connection_options
from bench.launcher.programs.digests import digests
from bench.launcher.result_files import results
from bench.launcher.result_files.run_record import failure_row
from bench.launcher.run import command
from bench.launcher.study.engine.outcome import COMPLAINTS, OUTPUT, Outcome

# How long another launcher may take to stop its programs: more than it allows them.
GRACE_SECS = 40
# Gets the id of a process.
ProcessHook = Callable[[int], None]


class Execution:
    """One run, which leaves its files in `logs`."""

    def __init__(self, launcher: Path | None, words: list[str], logs: Path, programs: Path | None) -> None:
        """Without a `launcher`, this process executes the run."""
        self._launcher = launcher
        self._words = ["--no-plots", *words, "--logs", str(logs.absolute())]
        self._logs = logs
        self._digests = digests(programs)
        if flag_value(words, "--hosts"):  # another server runs
            self._digests.pop("server", None)
        self._exit_code = 1
        self._raised: list[LaunchError] = []
        logs.mkdir(parents=True, exist_ok=True)
        self._forget_earlier_attempt()

    def _forget_earlier_attempt(self) -> None:
        if (self._logs / "latest").is_symlink():
            (self._logs / "latest").unlink()
        for name in (OUTPUT, COMPLAINTS):
            (self._logs / name).write_bytes(b"")

    def execute(self, on_start: ProcessHook) -> None:
        """May be repeated. The logs have no passwords afterwards, even after an interrupt."""
        self._forget_earlier_attempt()
        try:
            self._run(on_start)
        finally:
            for log in (self._logs / OUTPUT, self._logs / COMPLAINTS):
                log.write_text(hidden(log.read_text(encoding="utf-8", errors="replace")), encoding="utf-8")

    def _run(self, on_start: ProcessHook) -> None:
        with (self._logs / OUTPUT).open("wb") as output, (self._logs / COMPLAINTS).open("wb") as complaints:
            if self._launcher:
                self._exit_code = self._run_elsewhere(self._launcher, output, complaints, on_start)
                return
            with (
                open(os.dup(2), "w", encoding="utf-8") as own_errors,
                terminal.hints_copied_to(own_errors),
                _redirected({1: output, 2: complaints}),
                terminal.copied_to(None),
            ):
                self._exit_code = command.execute(self._words, self._raised.append)

    def _run_elsewhere(self, launcher: Path, output: IO[bytes], complaints: IO[bytes], on_start: ProcessHook) -> int:
        """Leaves no process of that launcher."""
        # As flags, which the launcher of any commit understands.
        shared = [word for option in shared_connection_options() for word in ("--ssh-option", option)]
        with subprocess.Popen(
            [*installation.launcher_command(launcher), *self._words, *shared],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=complaints,
            # Checkouts that share cargo's directory would run each other's programs.
            env=os.environ | {"CARGO_TARGET_DIR": str(launcher.parent / "target")},
            close_fds=False,  # it inherits the study's lock
            start_new_session=True,  # only this process receives the terminal's Ctrl-C
        ) as process:
            try:
                on_start(process.pid)
                return process.wait()
            except BaseException:
                process.terminate()
                with suppress(subprocess.TimeoutExpired):
                    process.wait(GRACE_SECS)
                raise
            finally:
                # The measured programs themselves end with their launcher.
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)

    def idle_secs(self) -> float:
        return time.time() - max((self._logs / name).stat().st_mtime for name in (OUTPUT, COMPLAINTS))

    def outcome(self, exceeded_secs: float | None = None) -> Outcome:
        """`exceeded_secs` is the time limit, if that has ended the run."""
        results.add_to_summary(self._logs / "latest", "programs", self._digests)
        results.sync(self._logs / "latest")
        if exceeded_secs is not None:
            output = (self._logs / OUTPUT).read_text(encoding="utf-8", errors="replace")
            hints = [line for line in output.splitlines() if line.startswith(terminal.HINT)]
            reason = "; ".join([f"it was ended after its limit of {exceeded_secs:g} s", *hints[-1:]])
            return Outcome.of(None, self._logs, [{"kind": "timeout", "node": None, "role": None, "reason": reason}])
        return Outcome.of(self._exit_code, self._logs, None if self._launcher else list(map(failure_row, self._raised)))


@contextmanager
def _redirected(files: dict[int, IO[bytes]]) -> Iterator[None]:
    """Sends the output of this process, and of those that it starts, to files."""
    kept = {number: os.dup(number) for number in files}
    try:
        for number, file in files.items():
            os.dup2(file.fileno(), number)
        yield
    finally:
        for number, copy in kept.items():
            os.dup2(copy, number)
            os.close(copy)
