"""Starts run-cluster.sh as a user does, and looks for processes that it left."""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parent.parent
# Only a program that hangs takes this long: a busy machine is up to ten times slower than an idle one.
RUN_SECS_MAX = 600
# The programs that `cargo test` builds: these tests check their behaviour, never their speed.
PROGRAMS = Path(os.environ.get("CARGO_TARGET_DIR") or CHECKOUT / "target") / "debug"
# A short run by time, for tests of its seconds or events.
SHORT = ("--secs", "2", "--warmup-secs", "1", "--records", "20000", "--batch-size", "1024", "--tasks", "8")
# Ends a run after a count of answers, so that a busy machine only makes it longer. It overrides the times of earlier flags.
NO_TIME_LIMIT = ("--secs", str(RUN_SECS_MAX), "--warmup-secs", "0")
ANSWERS = ("--operations", "5000")
BY_COUNT = (*NO_TIME_LIMIT, *ANSWERS)
# A light load for a run by time, unless the test is about saturation. A closed loop takes all CPU time that it can get.
PACED = ("--rate", "2000", "--linger", "100", "--tasks", "2")
# The environment of members that wait 5 s and more for a silent leader.
SLOW_ELECTIONS = {"BATCHKV_SLOW_ELECTIONS": "1"}
NAMES = ("server", "client", "admin", "bench")


def programs_absent() -> bool:
    return not all((PROGRAMS / f"batchkv-{name}").exists() for name in NAMES)


PROGRAMS_ABSENT = f"the programs are not in {PROGRAMS}: cargo build --workspace"


def run(program: str, *words: object, code: int = 0) -> str:
    """The output of one of the programs in PROGRAMS; its stderr if it should fail with `code`."""
    done = subprocess.run(
        [str(PROGRAMS / program), *map(str, words)],
        capture_output=True,
        text=True,
        timeout=RUN_SECS_MAX,
        check=False,
    )
    assert done.returncode == code, f"{words}: {done.stdout}{done.stderr}"
    return done.stdout if code == 0 else done.stderr


@dataclass
class Launcher:
    """run-cluster.sh with a logs directory of its own."""

    programs: Path
    logs: Path
    environment: dict[str, str] = field(default_factory=dict)

    def command(self, *words: str) -> list[str]:
        fixed = ["--logs", str(self.logs), "--bin-dir", str(self.programs)]
        return [str(CHECKOUT / "run-cluster.sh"), *words, *fixed]

    def run(self, *words: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            self.command(*words),
            capture_output=True,
            text=True,
            timeout=RUN_SECS_MAX,
            check=False,
            env=os.environ | self.environment,
        )

    @contextmanager
    def running(self, *words: str, until: str) -> Iterator[subprocess.Popen[str]]:
        """A run that has printed a line with `until`; killed at the end of the block."""
        with subprocess.Popen(
            self.command(*words),
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            env=os.environ | self.environment,
            # These tests may run under nohup, but the launcher must not.
            preexec_fn=lambda: signal.signal(signal.SIGHUP, signal.SIG_DFL),
        ) as process:
            try:
                assert any(until in line for line in process.stdout), process.stderr.read()
                yield process
            finally:
                process.send_signal(signal.SIGTERM)
                process.communicate(timeout=RUN_SECS_MAX)

    @property
    def latest(self) -> Path:
        return self.logs / "latest"

    def processes(self) -> list[int]:
        """The programs that run now: no other processes have the directory in their command line."""
        return [pid for pid in pids() if str(self.programs).encode() in command_line(pid)[:2]]


def pids() -> list[int]:
    return [int(entry) for entry in os.listdir("/proc") if entry.isdigit()]


def children(pid: int) -> list[int]:
    """The processes that a process has started and that have not ended."""
    found = []
    for child in pids():
        try:
            stat = Path(f"/proc/{child}/stat").read_text()
        except OSError:
            continue
        # The program's name, in parentheses, may contain anything.
        if int(stat.rpartition(")")[2].split()[1]) == pid:
            found.append(child)
    return found


def command_line(pid: int) -> list[bytes]:
    """The directories in the first words of a process's command line; empty once it has ended."""
    try:
        words = Path(f"/proc/{pid}/cmdline").read_bytes().split(b"\0")
    except OSError:
        return []
    return [os.path.dirname(word) for word in words]


def wait_for_end(pid: int, secs: float = RUN_SECS_MAX) -> bool:
    """Waits until one of `Launcher.processes` has ended, whatever its parent is."""
    # Some builds of Python lack os.pidfd_open.
    end = time.monotonic() + secs
    while any(command_line(pid)):
        if time.monotonic() > end:
            return False
        time.sleep(0.01)
    return True
