"""Supervises the programs of a run: turns their output into events, writes their logs, and ends them.

Invariants:
1. Every program runs under a shell whose standard input this process holds. Closing that input ends the program
   (scripts.run_program), and the kernel closes it if this process dies.
2. Only the reader thread of a program writes its log and waits for its shell. If the log cannot be written, the thread
   continues to read and still reports the end.
3. After `stop_all`, no program that this process started is left.
"""

from __future__ import annotations

import queue
import re
import subprocess
import threading
import time
from collections import deque
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from bench.launcher.common.errors import SSH_FAILURE, LaunchError, SshFailed, UsageError, reason
from bench.launcher.common.signals import postponed
from bench.launcher.machines import scripts
from bench.launcher.machines.nodes import Node
from bench.launcher.machines.shell import LOGINS_MAX, SCRIPT_SECS, SSH_FAILED, Shell
from bench.launcher.programs import queries
from bench.launcher.supervision import seconds
from bench.launcher.supervision.program import Program, again

# Longer than the time after which the node itself sends SIGKILL, so that the node acts first.
STOP_SECS = scripts.KILL_AFTER_SECS + 5
# Begins the error with which a client ends. The lines before it are only its progress.
CLIENT_ERROR = "batchkv-client: "
# The kind of a client's failure if another store breaks a rule that the run needs.
CONTRACT = "contract"
TAIL_LINES = 15
LOGIN_POLL_SECS = 0.01
END_POLL_SECS = 0.01
# The start of the line by which a server announces that it serves.
READY = "ready "
SUSPENDED = f"{scripts.SUSPENDED}\n".encode()
STORE_READY = f"{scripts.STORE_READY}\n".encode()
# Go, Rust, Java and Node print the cause of a crash first, and then long stack traces.
CRASH = re.compile(r"panic: |fatal error: |thread .* panicked|Exception in thread|Error: Cannot find module")


@dataclass(frozen=True)
class Line:
    """A line of a program's output, without its line end."""

    node: Node
    text: str


@dataclass(frozen=True)
class Exit:
    """The end of a program. For a death by a signal, the code is 128 + the signal's number, as in bash.

    `as_told`: the launcher ended it on purpose while other programs continued, and it ended in the requested way.
    """

    node: Node
    code: int
    as_told: bool = False


class NodeFailed(LaunchError):
    """A program that ended or stayed silent when it should not have."""

    def __init__(self, node: Node, what: str, log: Path, tail: list[str], code: int = 1) -> None:
        lines = "".join(f"\n    {line}" for line in tail) or " none"
        super().__init__(f"{node.label} {what}; last lines of {log}:{lines}")
        self.node = node
        self.what = what
        self.exit_code = code
        self.kind = "failed"
        self.details: dict[str, str] = {}  # the program's own data on its failure


class _Log:
    """A program's log. Writing it may fail: a full disk must not end the measurement."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.fault: OSError | None = None
        self._file: IO[bytes] | None = None

    def write(self, raw: bytes) -> None:
        if self.fault:
            return
        try:
            self._file = self._file or self.path.open("wb", buffering=0)
            self._file.write(raw)
        except OSError as error:
            self.fault = error

    def close(self) -> None:
        if self._file:
            self._file.close()


class _Running:
    """One program, and the thread that reads its output."""

    def __init__(self, shell: Shell, program: Program, log: Path, events: queue.SimpleQueue) -> None:
        self.node = program.node
        self.log = _Log(log)
        self.tail: deque[str] = deque(maxlen=TAIL_LINES)
        self.crash: str | None = None  # the first line of another store's crash
        self.full_disk: str | None = None  # the runner's message about another store's full disk
        self.failure: dict[str, str] | None = None  # the data that our own programs print when they fail
        self.runs_store = program.runs_store
        self.restarts = program.restarts
        self.exit_code: int | None = None
        self.is_logging_in = True
        self.is_ready = False
        self.suspensions = 0  # how often its node has seen it stopped after SIGSTOP
        self.told_to_end: str | None = None  # the signal by which the launcher ended it
        self._events = events
        self._process = subprocess.Popen(
            shell.argv,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            start_new_session=True,  # the terminal's Ctrl-C is for the launcher alone
            close_fds=False,  # a study's lock lasts until the programs have ended, even if this process is killed
        )
        assert self._process.stdin and self._process.stdout  # Popen was asked for pipes
        self._stdin = self._process.stdin
        self._reader = threading.Thread(
            target=self._read, args=(self._process.stdout,), daemon=True
        )
        self._reader.start()
        script = scripts.run_store if program.runs_store else scripts.run_program
        self._send(script(program.command, program.directory, f".clock-{program.node.role}-{program.node.name}"))

    def _send(self, script: str) -> None:
        try:
            self._stdin.write(script.encode())
            self._stdin.flush()
        except OSError:
            pass  # it has ended already, which the reader reports

    def _read(self, output: IO[bytes]) -> None:
        try:
            before = self._skip_login(output)
            self.is_logging_in = False
            for raw in before or output:
                if raw.endswith(SUSPENDED):
                    self.suspensions += 1
                    # The signal may have stopped the program within a line.
                    self.log.write(raw.removesuffix(SUSPENDED))
                    continue
                if failure := queries.failure_of(_text(raw)):
                    self.failure = failure
                    continue
                if self.runs_store:
                    self._take_store_line(raw)
                    continue
                readable = seconds.without_histogram(raw)
                self.log.write(readable)
                self.tail.append(_text(readable))
                text = _text(raw)
                self.is_ready = self.is_ready or text.startswith(READY)
                self._events.put(Line(self.node, text))
        finally:
            self.log.close()
            self.exit_code = self._process.wait()
            self._events.put(Exit(self.node, self.exit_code, self.ended_as_told))

    def _take_store_line(self, raw: bytes) -> None:
        """The store's own lines are no events: they may be many, and look like ours."""
        self.log.write(raw.removesuffix(STORE_READY))
        if raw.endswith(STORE_READY):
            self.is_ready = True
            self._events.put(Line(self.node, READY))
            return
        text = _text(raw)
        # The runner shares its output with the store, whose last line may be unfinished.
        if (notice := text.partition(scripts.STORE_NOTICE)[2]).startswith(scripts.STORE_DISK_FULL):
            self.full_disk = notice
            return
        self.tail.append(text)
        if not self.crash and CRASH.match(text):
            self.crash = text
        if text.startswith(scripts.STORE_NOTICE):
            self._events.put(Line(self.node, text))

    @property
    def is_killed(self) -> bool:
        return self.told_to_end == "KILL"

    @property
    def ended_as_told(self) -> bool:
        told, code = self.told_to_end, self.exit_code
        return (self.is_killed and code is not None) or (told is not None and code == 0)

    def _skip_login(self, output: IO[bytes]) -> list[bytes]:
        """Reads the output before the program's own; if the program's output never began, returns all output."""
        before: list[bytes] = []
        for raw in output:
            if _text(raw) == scripts.BEGIN:
                return []
            before.append(raw)
        return before

    def signal(self, name: str) -> None:
        self._send(f"{name}\n")

    def ask_to_end(self) -> None:
        with suppress(OSError):  # it may have ended already
            self._stdin.close()

    def join(self, deadline: float) -> None:
        self._reader.join(max(0.0, deadline - time.monotonic()))
        if self._reader.is_alive():
            self._process.kill()
            self._reader.join(1)


def _text(raw: bytes) -> str:
    return raw.decode(errors="replace").rstrip("\r\n")


class Supervisor:
    """Starts programs, reports their events in one queue, and ends them."""

    def __init__(self, log_dir: Path) -> None:
        self._log_dir = log_dir
        # Unlike `Queue`, it holds no lock that an interrupt could leave locked.
        self._events: queue.SimpleQueue[Line | Exit] = queue.SimpleQueue()
        self._running: dict[Node, _Running] = {}
        self._full_disks_before_restarts: dict[Node, str] = {}

    def start(self, shell: Shell, program: Program) -> None:
        """Starts a program. Its output goes to kvsserver-nodeK.log or kvsclient-nodeK.log; for later programs of the
        same node, to a file of their own.
        """
        node = program.node
        log = self._log_dir / f"{again(program.restarts)}kvs{node.role}-{node.name}.log"
        if (replaced := self._running.get(node)) and replaced.full_disk:
            self._full_disks_before_restarts[node] = replaced.full_disk
        self._await_logins()
        try:
            with postponed():
                self._running[node] = _Running(shell, program, log, self._events)
        except (OSError, RuntimeError) as error:  # no process, no thread
            said = reason(error) if isinstance(error, OSError) else error
            raise LaunchError(f"{node.label} cannot be started: {said}") from None

    def _await_logins(self) -> None:
        """Waits until one more login is allowed. Raises a NodeFailed if the earlier logins hang."""
        deadline = time.monotonic() + SCRIPT_SECS
        while True:
            # The threads of events may add programs meanwhile.
            pending = [running.node for running in list(self._running.values()) if running.is_logging_in]
            if len(pending) < LOGINS_MAX:
                return
            if time.monotonic() > deadline:
                raise self.failure(pending[0], f"did not finish its login within {SCRIPT_SECS} s")
            time.sleep(LOGIN_POLL_SECS)

    def next_event(self, deadline: float | None = None) -> Line | Exit | None:
        """Waits for the next event; None once `deadline` (time.monotonic) has passed."""
        try:
            if deadline is None:
                return self._events.get()
            return self._events.get(timeout=max(0.0, deadline - time.monotonic()))
        except queue.Empty:
            return None

    def failure(self, node: Node, what: str, code: int = 1) -> NodeFailed:
        """An error about a node, with the last lines of its log."""
        running = self._running[node]
        has_lost_ssh = node.host is not None and running.exit_code == SSH_FAILED
        if has_lost_ssh:
            what = f"lost its connection ({SSH_FAILURE}): check that the node is up"
        tail = list(running.tail)
        if running.crash and running.crash not in tail:
            tail = [running.crash, "...", *tail]
        error_at = next((at for at, line in enumerate(tail) if line.startswith(CLIENT_ERROR)), 0)
        tail = tail[error_at:]
        if running.failure and running.failure["kind"] == CONTRACT:  # the message may be longer than the tail
            tail = running.failure["message"].splitlines()
        failed = NodeFailed(node, what, running.log.path, tail, code)
        if has_lost_ssh:
            failed.kind = SshFailed.kind
            failed.details = {"message": f"{node.label} {what}"}
        elif running.exit_code is None:
            failed.kind = "timeout"
        elif running.exit_code in (1, 2):  # any other code is that of a signal or a crash, without a message
            details = running.failure or {"kind": UsageError.kind if code == UsageError.exit_code else "failed"}
            failed.details = {key: text for key, text in details.items() if text}
            failed.kind = failed.details["kind"]
        return failed

    def ended_badly(self, node: Node, code: int | None, when: str = "") -> NodeFailed:
        """The error for a program's end. `code` is None if it had to be killed."""
        if code is None:
            return self.failure(node, "did not stop when asked to")
        if self._running[node].runs_store:  # the code is that of the runner, whose last lines have the cause
            return self.failure(node, "did not start", exit_code(code)) if when else self.failure(node, "failed")
        return self.failure(node, f"ended with exit code {code} {when}".rstrip(), exit_code(code))

    def exit_codes(self) -> dict[Node, int | None]:
        """The exit code of each started program; None if its end was not seen."""
        return {node: running.exit_code for node, running in self._running.items()}

    def has_started(self, node: Node) -> bool:
        return node in self._running

    def restarts(self, node: Node) -> int:
        """How many programs the node had in this role before its latest one."""
        return self._running[node].restarts

    def runs(self, node: Node) -> bool:
        return self.has_started(node) and self._running[node].exit_code is None

    def is_ready(self, node: Node) -> bool:
        """Whether a node's server has announced that it serves, and has not ended."""
        return self._running[node].is_ready and self.runs(node)

    def signal(self, node: Node, name: str) -> None:
        """Sends a signal, by its name without SIG, to a running program; raises a LaunchError."""
        if not self.runs(node):
            raise LaunchError(f"{node.label} does not run")
        self._running[node].signal(name)

    def suspensions(self, node: Node) -> int:
        """How often a node's program was seen in the stopped state, once for each SIGSTOP."""
        return self._running[node].suspensions

    def end(self, node: Node, name: str) -> None:
        """Ends a program by a signal while the others continue: its end does not count as a failure."""
        self.expect_end(node, name)
        self.signal(node, name)

    def expect_end(self, node: Node, why: str) -> None:
        """From now on, the end of a program with exit code 0 is no failure. A killed program stays excused."""
        running = self._running[node]
        if not running.is_killed:
            running.told_to_end = why

    def await_end(self, node: Node, limit_secs: float) -> int | None:
        """Waits until a program has ended, and returns its exit code. Returns None if it still runs at the time limit."""
        deadline = time.monotonic() + limit_secs
        # An interrupted `Thread.join` may mark the thread as ended, and `stop` would then not wait for the program.
        while self.runs(node) and time.monotonic() < deadline:
            time.sleep(END_POLL_SECS)
        return self._running[node].exit_code

    def log_and_tail(self, node: Node) -> tuple[Path, list[str]]:
        """The path of a program's log, and its last lines."""
        running = self._running[node]
        return running.log.path, list(running.tail)

    def ended_as_told(self, node: Node) -> bool:
        return self._running[node].ended_as_told

    def log_faults(self) -> list[str]:
        """A sentence for each incomplete log."""
        logs = [running.log for running in self._running.values()]
        return [f"{log.path} is incomplete: {log.fault.strerror}" for log in logs if log.fault]

    def full_disks(self) -> list[str]:
        """A sentence for each server of another store whose disk was full when one of its processes ended."""
        latest = {node: running.full_disk for node, running in self._running.items() if running.full_disk}
        return [f"{node.label}: {notice}" for node, notice in (self._full_disks_before_restarts | latest).items()]

    def stop(self, nodes: list[Node]) -> dict[Node, int | None]:
        """Ends programs in order and returns their exit codes; None if one had to be killed."""
        running = [self._running[node] for node in nodes]
        for program in running:
            program.ask_to_end()
        deadline = time.monotonic() + STOP_SECS
        for program in running:
            program.join(deadline)
        return {program.node: program.exit_code for program in running}

    def stop_all(self) -> None:
        """Ends the programs that still run: the clients first, so that the servers can answer their last requests."""
        for role in ("client", "bridge", "sentinel", "server"):
            self.stop([node for node in self._running if node.role == role])


def exit_code(code: int) -> int:
    """The run's exit code for that of a program: wrong usage keeps its code, all others become 1."""
    return 2 if code == 2 else 1


def watch_until(supervisor: Supervisor, until: float) -> None:
    """Raises a LaunchError if a program ends before this time."""
    while event := supervisor.next_event(until):
        if isinstance(event, Exit):
            what = f"ended with exit code {event.code} before the cluster was complete"
            raise supervisor.failure(event.node, what)
