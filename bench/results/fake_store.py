"""A store with known delays, which measures its own latencies. It speaks as much of Redis's protocol as a benchmark needs."""

from __future__ import annotations

import itertools
import queue
import socket
import socketserver
import struct
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from io import BufferedIOBase, BufferedReader, RawIOBase
from typing import Any

# Linux's option for the time at which a packet arrived, and the format of that time.
SO_TIMESTAMP = 29
TIMEVAL = struct.Struct("ll")


@dataclass(frozen=True)
class Delays:
    """Pure: the seconds from a command's arrival until its reply is due."""

    read: float
    write: float
    each_hundredth: float = 0  # further seconds
    stall: float = 0  # at the start of each period
    stall_period: float = 3

    def of(self, number: int, is_write: bool, arrival: float) -> float:
        usual = self.write if is_write else self.read
        outlier = self.each_hundredth if number % 100 == 0 else 0
        rest_of_stall = max(0, self.stall - arrival % self.stall_period)
        return usual + outlier + rest_of_stall


@dataclass(frozen=True)
class _Reply:
    content: bytes
    arrival: float
    delay: float | None  # None: no operation on a record, so it is not measured


class FakeStore(socketserver.ThreadingTCPServer):
    """Commands wait side by side, but the replies of a connection keep their order."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, delays: Delays) -> None:
        super().__init__(("127.0.0.1", 0), _Connection)
        self.socket.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMP, 1)
        self.port: int = self.socket.getsockname()[1]
        # The Unix times of each operation's arrival and reply.
        self.operations: list[tuple[float, float]] = []
        self._delays = delays
        self._numbers = itertools.count(1)
        self._records: dict[bytes, bytes] = {}

    def execute(self, command: list[bytes], arrival: float) -> _Reply:
        match command:
            case [b"GET", key]:
                content = self._records.get(key, b"$-1\r\n")
            case [b"SET", key, value]:
                self._records[key] = b"$%d\r\n%s\r\n" % (len(value), value)
                content = b"+OK\r\n"
            case [b"PING"]:
                return _Reply(b"+PONG\r\n", arrival, None)
            case _:
                return _Reply(b"-ERR unknown command\r\n", arrival, None)
        return _Reply(content, arrival, self._delays.of(next(self._numbers), command[0] == b"SET", arrival))


class _TimedReader(RawIOBase):
    """Notes when the kernel received the last bytes. The time until this store's thread wakes is a part of the store's delay."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self.arrival = 0.0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:  # noqa: ANN401 (Python 3.10 has no name for a buffer)
        count, notes, _, _ = self._connection.recvmsg_into([buffer], socket.CMSG_SPACE(TIMEVAL.size))
        self.arrival = time.time()
        for _, _, note in notes:
            secs, micros = TIMEVAL.unpack(note)
            self.arrival = secs + micros / 1e6
        return count


class _Connection(socketserver.StreamRequestHandler):
    server: FakeStore
    disable_nagle_algorithm = True

    def handle(self) -> None:
        replies: queue.SimpleQueue[_Reply | None] = queue.SimpleQueue()
        sender = threading.Thread(target=self._send, args=(replies,), daemon=True)
        sender.start()
        reader = _TimedReader(self.connection)
        # A client may leave without its replies.
        with suppress(ConnectionError):
            for command in _commands(BufferedReader(reader)):
                replies.put(self.server.execute(command, reader.arrival))
        replies.put(None)
        sender.join()

    def _send(self, replies: queue.SimpleQueue[_Reply | None]) -> None:
        with suppress(ConnectionError):
            while reply := replies.get():
                if reply.delay is not None:
                    wait_secs = reply.arrival + reply.delay - time.time()
                    if wait_secs > 0:
                        time.sleep(wait_secs)
                    self.server.operations.append((reply.arrival, time.time()))
                self.wfile.write(reply.content)


def _commands(stream: BufferedIOBase) -> Iterator[list[bytes]]:
    def word() -> bytes:
        length = int(stream.readline().removeprefix(b"$"))
        return stream.read(length + len(b"\r\n"))[:length]

    while header := stream.readline():
        yield [word() for _ in range(int(header.removeprefix(b"*")))]


@contextmanager
def running(delays: Delays) -> Iterator[FakeStore]:
    with FakeStore(delays) as store:
        threading.Thread(target=store.serve_forever, daemon=True).start()
        try:
            yield store
        finally:
            store.shutdown()
