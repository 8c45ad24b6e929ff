"""The Redis clients of tests/nemesis.py: they get and set a few keys at changing members, and record a history.

They run in the launcher's network namespace, which no cut affects. So they also reach members without a majority.
They use plain sockets, because a library may resend a write, and drops a pipeline's first answers after a timeout.
"""

from __future__ import annotations

import itertools
import math
import random
import socket
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import BinaryIO

from register_history import Operation, violations

CLIENTS = 12
KEYS = tuple(f"nemesis:{number}" for number in range(4))
PIPELINE_LENGTHS = (1, 1, 1, 2, 3, 6)
PIPELINES_PER_CONNECTION_MAX = 8
# A set blocks at a member without a majority, so only connections without sets keep reading there.
SET_SHARES = (0.0, 0.3, 0.6)
# Most are short, or all clients would soon wait for the same member.
TIMEOUTS_SECS = (0.1, 0.1, 0.3, 1.5)
RECONNECT_SECS = 0.02
# The fewest answers to gets, and to sets, that each member must give in a run.
ANSWERS_MIN = 20

Address = tuple[str, int]


class Client:
    """Sends one pipeline at a time."""

    def __init__(self, number: int, seed: int) -> None:
        self.history: list[Operation] = []
        self._number = number
        self._draw = random.Random(f"redis {seed} {number}")
        self._values = (f"{number}-{count}" for count in itertools.count())

    def run(self, members: list[Address], over: threading.Event) -> None:
        while not over.wait(RECONNECT_SECS):
            with suppress(OSError):
                self._use(self._draw.choice(members))

    def _use(self, member: Address) -> None:
        set_share = self._draw.choice(SET_SHARES)
        with socket.socket() as connection, connection.makefile("rb") as answers:
            # Once the launcher has removed its bridge, the default route would lead to other hosts.
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_DONTROUTE, 1)
            connection.settimeout(self._draw.choice(TIMEOUTS_SECS))
            connection.connect(member)
            for _ in range(self._draw.randint(1, PIPELINES_PER_CONNECTION_MAX)):
                exchange(connection, answers, list(self._pipeline(member[0], set_share)), self.history)

    def _pipeline(self, member: str, set_share: float) -> Iterator[Operation]:
        begin = time.monotonic()
        for key in self._draw.choices(KEYS, k=self._draw.choice(PIPELINE_LENGTHS)):
            command, value = ("SET", next(self._values)) if self._draw.random() < set_share else ("GET", None)
            yield Operation(self._number, member, command, key, value, begin, math.inf)


def exchange(connection: socket.socket, answers: BinaryIO, pipeline: list[Operation], history: list[Operation]) -> None:
    """Sends a pipeline. Appends its sets and its answered gets to `history`, even if the connection fails."""
    done: list[Operation] = []
    try:
        connection.sendall("".join(map(_encode, pipeline)).encode())
        for operation in pipeline:
            done.append(_complete(operation, answers))
    finally:
        history.extend(each for each in done + pipeline[len(done) :] if each.is_answered or each.command == "SET")


def _encode(operation: Operation) -> str:
    words = [word for word in (operation.command, operation.key, operation.value) if word]
    return f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words)


def _complete(operation: Operation, answers: BinaryIO) -> Operation:
    """The operation with its answer; unchanged after an error. Raises ValueError for an answer of the wrong type."""
    line = _line(answers)
    if line.startswith("-"):
        return operation
    if operation.command == "GET" and line.startswith("$"):
        operation = replace(operation, value=None if line == "$-1" else _line(answers))
    elif (operation.command, line) != ("SET", "+OK"):
        raise ValueError(f"{operation.member} answered {operation.command} {operation.key} with {line!r}")
    return replace(operation, end=time.monotonic())


def _line(answers: BinaryIO) -> str:
    line = answers.readline()
    if not line.endswith(b"\n"):
        raise ConnectionError("the member closed the connection")
    return line.removesuffix(b"\r\n").decode(errors="backslashreplace")


@contextmanager
def redis_clients(members: list[Address], seed: int) -> Iterator[tuple[list[Operation], list[str]]]:
    """Runs the clients during the block. After it, the lists hold their history and the errors that ended any of them."""
    history: list[Operation] = []
    errors: list[str] = []
    clients, over = [Client(number, seed) for number in range(CLIENTS)], threading.Event()
    with ThreadPoolExecutor(CLIENTS) as pool:
        try:
            runs = [pool.submit(client.run, members, over) for client in clients]
            yield history, errors
        finally:
            over.set()
    history.extend(operation for client in clients for operation in client.history)
    errors.extend(f"a Redis client failed: {error!r}" for run in runs if (error := run.exception()))


def judge_history(history: list[Operation], members: list[str]) -> tuple[list[str], str]:
    """The faults of a history, and a remark on its size."""
    faults = [f"a Redis history is not linearizable: {found}" for found in violations(history)]
    answers = Counter((each.member, each.command) for each in history if each.is_answered)
    faults += [
        f"{member} answered {answers[member, command]} Redis {command}s, but the check needs {ANSWERS_MIN}: see its log"
        for member, command in itertools.product(members, ("GET", "SET"))
        if answers[member, command] < ANSWERS_MIN
    ]
    answering, unknown = len({member for member, _ in answers}), len(history) - answers.total()
    return faults, f"{answers.total():,} Redis operations checked at {answering} members, {unknown:,} sets unknown"
