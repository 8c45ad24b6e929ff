"""Serves Redis' protocol with a thread for each connection."""

import socket
import threading
from collections.abc import Callable
from typing import BinaryIO

OK, UNKNOWN = b"+OK\r\n", b"-ERR unknown command\r\n"
# Gets the words of a command, and returns the reply.
Execute = Callable[[list[bytes]], bytes]


def bulk(value: bytes | None) -> bytes:
    return b"$-1\r\n" if value is None else b"$%d\r\n%b\r\n" % (len(value), value)


def serve(host: str, execute: Execute) -> None:
    address, _, port = host.rpartition(":")
    listener = socket.create_server((address, int(port)), backlog=128)
    while True:
        threading.Thread(target=_converse, args=(listener.accept()[0], execute), daemon=True).start()


def _converse(connection: socket.socket, execute: Execute) -> None:
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with connection, connection.makefile("rb") as commands:
        try:
            while head := commands.readline():
                words = [_read_word(commands) for _ in range(int(head[1:]))]
                connection.sendall(execute(words))
        except (OSError, EOFError):  # the client has left
            return


def _read_word(commands: BinaryIO) -> bytes:
    head = commands.readline()
    length = int(head[1:]) if head.endswith(b"\n") else 0
    word = commands.read(length + 2)
    if len(word) < length + 2:
        raise EOFError
    return word[:-2]
