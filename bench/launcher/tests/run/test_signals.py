"""Ctrl-C at the moment when a thread is started: the run still ends in order."""

from __future__ import annotations

import signal
import threading
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from bench.launcher.command_line.arguments import parse
from bench.launcher.common.signals import postponed
from bench.launcher.faults.event_runner import EventRunner
from bench.launcher.faults.events import Event
from bench.launcher.machines.nodes import Node
from bench.launcher.run import kubernetes
from bench.launcher.supervision.supervisor import Supervisor


@pytest.fixture(autouse=True)
def interrupted_starts(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    start = threading.Thread.start

    def interrupted(thread: threading.Thread) -> None:
        signal.raise_signal(signal.SIGINT)
        start(thread)

    monkeypatch.setattr(threading.Thread, "start", interrupted)
    # A shell lets a command in the background ignore Ctrl-C.
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


def test_the_events_of_a_run_can_be_finished() -> None:
    plan = SimpleNamespace(servers=[], hosts=[], founders=0)
    runner = EventRunner((Event("3600 heal", 3600, "heal"),), 1, None, plan, None, None, None)
    with pytest.raises(KeyboardInterrupt):
        runner.begin()
    runner.finish()
    assert [outcome.detail for outcome in runner.outcomes] == ["the run ended first"]


def test_the_events_on_kubernetes_can_be_finished(capfd: pytest.CaptureFixture[str]) -> None:
    events = kubernetes.Events(None, parse(["--event", "3600s restart"]), SimpleNamespace())
    with pytest.raises(KeyboardInterrupt):
        events.begin()
    events.finish()
    assert "the run ended first" in capfd.readouterr().err


def test_a_program_that_was_started_is_known(tmp_path: Path) -> None:
    supervisor, node = Supervisor(tmp_path), Node(0, "server", None)
    program = SimpleNamespace(node=node, restarts=0, runs_store=False, command=("sleep", "3600"), directory=str(tmp_path))
    with pytest.raises(KeyboardInterrupt):
        supervisor.start(SimpleNamespace(argv=["bash", "-s"]), program)
    assert supervisor.has_started(node)
    supervisor.stop_all()


def test_an_ignored_signal_stays_ignored_for_the_programs_that_are_started() -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    with postponed():
        assert signal.getsignal(signal.SIGINT) == signal.SIG_IGN
