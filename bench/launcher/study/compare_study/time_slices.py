"""Runs jobs at the same time, but lets only one of them have the machine at any moment.

A job is a process with all its descendants. SIGSTOP and SIGCONT switch between the jobs, faster than the machine's speed changes.
"""

from __future__ import annotations

import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import cycle
from pathlib import Path
from typing import TypeVar

from bench.launcher.study.engine.execution import ProcessHook

T = TypeVar("T")
# The slices of two jobs fit a second evenly. So each job has half of any window of whole seconds, whenever that begins.
SLICE_SECS = 0.1
# Reads ids of processes until its input ends, also by this program's death, and lets them continue.
WATCHDOG = ("sh", "-c", "kill -CONT $(cat)")


class ProcessTree:
    """A process and its descendants, also those in sessions of their own."""

    def __init__(self, on_process: ProcessHook) -> None:
        self.root: int | None = None
        self._on_process = on_process
        # For each process of the machine, whether it belongs to the tree.
        self._known: dict[int, bool] = {}

    def begin(self, root: int) -> None:
        self.root = root

    def suspend(self) -> None:
        if self.root is None:
            return
        running = [int(name) for name in os.listdir("/proc") if name.isdigit()]
        self._known = {pid: self._has(pid) for pid in running}
        self._send(signal.SIGSTOP)

    def resume(self) -> None:
        self._send(signal.SIGCONT)

    def terminate(self) -> None:
        """Asks the root to end the others."""
        if self.root is not None:
            with suppress(ProcessLookupError):
                os.kill(self.root, signal.SIGTERM)

    def _has(self, pid: int) -> bool:
        if pid not in self._known:
            self._known[pid] = pid == self.root or (pid > 0 and self._has(_parent(pid)))
            if self._known[pid]:
                self._on_process(pid)
        return self._known[pid]

    def _send(self, number: int) -> None:
        for pid in [pid for pid, is_in_tree in self._known.items() if is_in_tree]:
            with suppress(ProcessLookupError):
                os.kill(pid, number)


def run(jobs: Sequence[Callable[[ProcessHook], T]]) -> tuple[list[T], float]:
    """The results of jobs that each start a process, pass it to the hook, and wait for it. Also the longest delay of a switch."""
    # The watchdog ends first, so no thread is awaited while its job is suspended.
    with ThreadPoolExecutor(len(jobs)) as threads, _watchdog() as on_process:
        trees = [ProcessTree(on_process) for _ in jobs]
        futures = [threads.submit(job, tree.begin) for job, tree in zip(jobs, trees)]
        try:
            delay_secs = _switch(trees, lambda: all(future.done() for future in futures))
        finally:
            for tree, future in zip(trees, futures):
                if not future.done():
                    tree.terminate()
        return [future.result() for future in futures], delay_secs


def _switch(trees: list[ProcessTree], is_done: Callable[[], bool]) -> float:
    """A job that has ended keeps its slices, so that the share of the others stays the same."""
    due = time.monotonic()
    delay_secs = 0.0
    for tree in cycle(trees):
        if is_done():
            break
        tree.resume()
        due += SLICE_SECS
        time.sleep(max(0, due - time.monotonic()))
        tree.suspend()
        delay_secs = max(delay_secs, time.monotonic() - due)
    return delay_secs


@contextmanager
def _watchdog() -> Iterator[ProcessHook]:
    quiet = subprocess.DEVNULL
    with subprocess.Popen(WATCHDOG, stdin=subprocess.PIPE, stdout=quiet, stderr=quiet, text=True, start_new_session=True) as process:
        yield lambda pid: print(pid, file=process.stdin, flush=True)


def _parent(pid: int) -> int:
    """0 for a process that has ended, or that this user may not see."""
    try:
        return int(Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[1])
    except (OSError, IndexError):
        return 0
