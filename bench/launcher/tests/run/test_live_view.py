"""The lines that a user watches during a run."""

from __future__ import annotations

import base64
import math
import struct
import sys

import pytest

from bench.launcher.common import status_line, terminal
from bench.launcher.common.status_line import Step, Timeline
from bench.launcher.faults.event_lines import EventLines
from bench.launcher.faults.events import Event, Outcome
from bench.launcher.machines.nodes import Node
from bench.launcher.supervision import seconds
from bench.launcher.supervision.live_view import ClientLines

A, B = (Node(index, "client", None) for index in (1, 2))


def measured(second: int, counts: list[int], errors: int = 0) -> str:
    """`counts` are those of slots of 2^20 ns, each below 64."""
    plain = struct.pack(">IIIIQQd", 0x1C849313, len(counts), 0, 2, 1 << 20, 1 << 40, 1) + bytes(2 * count for count in counts)
    return f"measured {second:>4} s  {sum(counts):>14,} ops/s   p99       1 ms   {errors:,} errors\t{base64.b64encode(plain).decode()}"


def printed(capsys: pytest.CaptureFixture) -> list[str]:
    return [" ".join(line.split()) for line in capsys.readouterr().out.splitlines()]


def test_a_second_has_the_sums_and_the_p99_of_all_operations(capsys: pytest.CaptureFixture) -> None:
    lines = ClientLines([A, B])
    lines.show(A, measured(1, [60, 60], errors=1000))
    assert not printed(capsys)
    # The clients' own p99 are 2.1 and 5.2 ms.
    lines.show(B, measured(1, [0, 0, 10, 0, 1], errors=2))
    assert printed(capsys) == ["measured 1 s 131 ops/s p99 3.1 ms 1,002 errors"]
    assert seconds.without_histogram(f"{measured(1, [1])}\n".encode()).endswith(b" 0 errors\n")


def test_a_silent_client_holds_no_line_back_for_long_and_is_missed_aloud(capsys: pytest.CaptureFixture) -> None:
    lines = ClientLines([A, B])
    for node, second in ((A, 1), (A, 2), (A, 3), (B, 1), (B, 2)):
        lines.show(node, measured(second, [50]))
    lines.end(B)
    alone = "50 ops/s p99 1.0 ms 0 errors (only 1 of 2 clients)"
    assert printed(capsys) == [f"measured 1 s {alone}", "measured 2 s 100 ops/s p99 1.0 ms 0 errors", f"measured 3 s {alone}"]


def test_a_pause_is_shown_once_when_it_takes_effect_and_once_when_it_ends(capsys: pytest.CaptureFixture) -> None:
    lines = EventLines(advises_replicas=False)
    outcome = Outcome(Event("1s pause 0 2s", 1, "pause", "0", secs=2))
    for change, expected in (({"begin_secs": 1}, []), ({"took": True}, ["event"]), ({}, []), ({"end_secs": 3}, ["ended"])):
        vars(outcome).update(change)
        lines.show([outcome])
        assert printed(capsys) == [f"{word} 1s pause 0 2s" for word in expected]


def test_the_time_left_covers_all_steps_and_admits_what_it_does_not_know() -> None:
    timeline = Timeline({Step.BUILD: 60, Step.MEASURE: 30, Step.DRAW: 10}, now=0)
    assert timeline.text(25) == "#####--------------- 0:25, about 1:15 left  building"
    assert timeline.text(90).endswith("1:30, over 0:40 left  building")
    timeline.enter(Step.MEASURE, math.inf, 90)
    assert timeline.text(95) == "1:35  measuring"


@pytest.mark.parametrize("is_terminal", [True, False])
def test_only_a_terminal_has_the_status_line_and_keeps_none(is_terminal: bool, capsys: pytest.CaptureFixture, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys.stdout, "isatty", lambda: is_terminal)
    monkeypatch.setenv("TERM", "xterm")
    with status_line.shown({}):
        terminal.say("own")
    text = capsys.readouterr().out
    assert ("left  building" in text) == is_terminal
    assert [line.rpartition(terminal.CLEAR)[2] for line in text.split("\n")] == ["own", ""]
