"""Events that depend on earlier ones."""

from __future__ import annotations

import threading
from types import SimpleNamespace

from bench.launcher.event_runner import EventRunner
from bench.launcher.events import Event

# The number of status requests until a started server is ready.
LOOKS = 20


class Servers:
    """Replaces the supervisor and the cluster: it has three servers, identified by their numbers, and the last is an
    added one.
    """

    def __init__(self) -> None:
        self.running = {0, 1}
        self.looks = 0
        self.was_ready = False
        self.drained = threading.Event()

    def runs(self, node: int) -> bool:
        return node in self.running

    def is_ready(self, node: int) -> bool:
        self.looks += node == 2
        return node < 2 or self.looks > LOOKS

    def expect_end(self, _node: int, _action: str) -> None:
        pass

    def drain(self, _host: str) -> None:
        self.was_ready = self.looks > LOOKS
        self.running.remove(0)
        self.drained.set()


def test_a_drain_waits_for_the_server_that_was_added_before() -> None:
    servers = Servers()
    plan = SimpleNamespace(
        servers=[SimpleNamespace(node=node) for node in range(3)], hosts=["a", "b", "c"], founders=2
    )
    events = (Event("0 add", 0, "add"), Event("0 drain 0", 0, "drain", "0"))
    runner = EventRunner(events, 1, servers, plan, servers, servers.running.add, None)
    runner.begin()
    assert servers.drained.wait(600)
    runner.finish()
    assert [outcome.took for outcome in runner.outcomes] == [True, True]
    assert servers.was_ready
