"""A bridge in Python: bridge.py HOST SERVERS. Its client library searches for the leader among the members of raft_store.py."""

import socket
import sys
import threading
import time

from resp_server import UNKNOWN, bulk, serve

ANSWER_SECS = 1
SEARCH_SECS = 5
SEARCH_PAUSE_SECS = 0.02


class Client(threading.local):
    """Each connection of the benchmark has its own thread, and so its own client."""

    member = 0
    stream = None

    def call(self, words: list[bytes]) -> bytes:
        """Resends only a command that no member has executed, because a write must not take effect twice."""
        deadline = time.monotonic() + SEARCH_SECS
        while time.monotonic() < deadline:
            if self.stream or self.connect():
                reply = self.exchange(words)
                if not reply.startswith(b"-READONLY"):
                    return reply
            self.leave()
            time.sleep(SEARCH_PAUSE_SECS)
        return b"-ERR no leader\r\n"

    def connect(self) -> bool:
        address, _, port = members[self.member].rpartition(":")
        try:
            with socket.create_connection((address, int(port)), ANSWER_SECS) as connection:
                self.stream = connection.makefile("rwb")
        except OSError:
            return False
        return True

    def exchange(self, words: list[bytes]) -> bytes:
        try:
            self.stream.write(b"*%d\r\n" % len(words) + b"".join(map(bulk, words)))
            self.stream.flush()
            reply = self.stream.readline()
            length = int(reply[1:]) + 2 if reply.startswith(b"$") and reply != bulk(None) else 0
            value = self.stream.read(length)
            if reply.endswith(b"\n") and len(value) == length:
                return reply + value
        except OSError as error:
            print(error, flush=True)
        self.leave()
        return b"-ERR the member did not answer\r\n"

    def leave(self) -> None:
        self.stream = None
        self.member = (self.member + 1) % len(members)


def execute(words: list[bytes]) -> bytes:
    return client.call(words) if (words[0].upper(), len(words)) in ((b"GET", 2), (b"SET", 3)) else UNKNOWN


if __name__ == "__main__":
    members = sys.argv[2].split(",")
    client = Client()
    serve(sys.argv[1], execute)
