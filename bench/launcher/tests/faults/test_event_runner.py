"""Events that depend on earlier ones, and effects that do not show."""

from __future__ import annotations

import threading
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from bench.launcher.faults import event_runner
from bench.launcher.faults.event_runner import EventRunner
from bench.launcher.faults.events import Event, parse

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


@pytest.mark.parametrize(
    ("earlier", "later", "waits"),
    [
        ("drain 1", "restart 1", True),
        ("drain 01", "restart 1", True),
        ("drain 1", "restart", True),
        ("drain follower", "restart 1", True),
        ("drain 0", "drain 1", True),
        ("kill 0", "restart 1", True),
        ("drain 0", "restart 1", False),
    ],
)
def test_only_the_drain_of_another_server_is_not_waited_for(earlier: str, later: str, waits: bool) -> None:
    assert event_runner.waits_for(parse(f"2s {later}"), parse(f"1s {earlier}")) == waits


def test_a_restart_does_not_wait_for_a_drain_that_needs_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_runner, "EFFECT_SECS", 600)
    running, restarted = {0, 1}, threading.Event()
    nodes = Mock()  # the supervisor and the cluster
    nodes.runs.side_effect = running.__contains__
    nodes.is_ready.return_value = True
    nodes.end.side_effect = lambda node, _signal: running.remove(node)
    nodes.exit_codes.return_value = {1: 137}
    nodes.drain.side_effect = lambda _host: restarted.wait(600) and running.remove(0)

    def start(server: int) -> None:
        running.add(server)
        restarted.set()

    plan = SimpleNamespace(servers=[SimpleNamespace(node=node) for node in range(2)], hosts=["a", "b"], founders=2)
    runner = EventRunner((parse("0 drain 0"), parse("0 kill 1"), parse("0 restart 1")), 1, nodes, plan, nodes, start, None)
    runner.begin()
    assert restarted.wait(240)
    assert runner._await(lambda: running == {1})
    runner.finish()
    assert [outcome.took for outcome in runner.outcomes] == [True, True, True]


@pytest.mark.parametrize(
    ("what", "detail"),
    [
        ("cut 0|1", "no packet was seen to be dropped from 1 to 0"),
        ("slow 0 1000", "no packet went through the limit"),
        ("heal", "a node still has a cut or a limit"),
        ("pause 0 1ms", "its process was not seen in the stopped state"),
        ("kill 0", "it did not end"),
        ("kill 1", "ssh failed before its end was seen"),
    ],
)
def test_a_command_that_succeeds_without_an_effect_did_not_take(what: str, detail: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_runner, "EFFECT_SECS", 0)
    begun = threading.Event()
    nodes = Mock()  # the supervisor and the links
    for command in (nodes.cut, nodes.slow, nodes.heal, nodes.signal, nodes.end):
        command.side_effect = lambda *_: begun.set()
    nodes.not_seen_cut.return_value = [(1, 0)]
    nodes.is_seen_slow.return_value = nodes.is_seen_healed.return_value = False
    nodes.suspensions.return_value = 0
    nodes.exit_codes.return_value = {0: None, 1: 255}
    plan = SimpleNamespace(servers=[SimpleNamespace(node=node) for node in range(2)], hosts=["a", "b"], founders=2)
    runner = EventRunner((parse(f"0 {what}"),), 1, nodes, plan, None, None, nodes)
    runner.begin()
    assert begun.wait(600)
    runner.finish()
    assert [(outcome.took, outcome.detail) for outcome in runner.outcomes] == [(False, detail)]


def test_a_server_is_not_paused_twice_at_a_time() -> None:
    nodes = Mock()
    nodes.suspensions.side_effect = lambda _: nodes.signal.call_count
    plan = SimpleNamespace(servers=[SimpleNamespace(node=0)], hosts=["a"], founders=1)
    runner = EventRunner((parse("0 pause random 600s"), parse("0 pause 0 600s")), 1, nodes, plan, None, None, None)
    runner.begin()
    assert runner._await(lambda: any(outcome.detail for outcome in runner.outcomes))
    runner.finish()
    assert {(it.took, it.detail) for it in runner.outcomes} == {(True, ""), (False, "an earlier event still pauses server 0")}
    assert [call.args[1] for call in nodes.signal.call_args_list] == ["STOP", "CONT"]
