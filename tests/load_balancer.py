"""A TCP load balancer on loopback, which leads each connection to the next server."""

from __future__ import annotations

import itertools
import select
import socket
import socketserver
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress


@contextmanager
def load_balancer(hosts: list[str], hangs_up_at: Callable[[bytes], bool] = lambda _: False) -> Iterator[str]:
    rotation = itertools.cycle(hosts)

    class Relay(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            name, _, port = next(rotation).rpartition(":")
            with socket.create_connection((name, int(port))) as server, suppress(ConnectionError):
                other = {server: self.request, self.request: server}
                while True:
                    for ready in select.select(list(other), [], [])[0]:
                        data = ready.recv(1 << 16)
                        if not data or hangs_up_at(data):
                            return
                        other[ready].sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as listener:
        threading.Thread(target=listener.serve_forever).start()
        try:
            yield f"127.0.0.1:{listener.server_address[1]}"
        finally:
            listener.shutdown()
