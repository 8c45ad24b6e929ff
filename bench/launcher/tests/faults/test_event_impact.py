"""The effect of events on the throughput."""

from __future__ import annotations

from pathlib import Path

from bench.launcher.faults.event_impact import Second, add_effects, add_outages, read_throughput
from bench.launcher.faults.events import Effect, Outcome, parse


def effects(ops: list[int], *begins: float, took: bool = True) -> list[tuple]:
    outcomes = [
        Outcome(parse(f"{begin} kill 0"), 0, begin, begin, took=took) for begin in begins
    ]
    add_effects([Second(*row) for row in enumerate(ops, start=1)], outcomes)
    effects = [outcome.effect for outcome in outcomes]
    return [(e.before_ops_per_sec, e.least_ops_per_sec, e.recovery_secs) for e in effects]


def test_an_effect_is_what_was_before_the_worst_second_and_the_way_back() -> None:
    assert effects([100, 100, 40, 0, 90, 96, 100], 2.5) == [(100, 0, 2.5)]
    # The second of the event itself counts, and 95 % is enough.
    assert effects([100, 100, 90, 95], 2.5) == [(100, 90, 0.5)]
    assert effects([100, 100, 90, 94], 2.5) == [(100, 90, None)]
    assert effects([100, 100, 96, 95], 2.5) == [(100, 95, 0)]


def test_a_second_event_is_measured_from_what_was_back() -> None:
    ops = [100, 100, 0, 100, 50, 50, 0, 50, 50]
    assert effects(ops, 2, 6) == [(100, 0, 1.0), (50, 0, 1.0)]
    # The throughput did not recover between the events, so both are compared with the throughput before the first.
    assert effects([100, 0, 0, 100], 1, 2) == [(100, 0, None), (100, 0, 1.0)]


def test_an_event_is_not_blamed_for_the_second_in_which_the_next_one_begins() -> None:
    # A real event begins some milliseconds after its planned time.
    assert effects([100, 100, 100, 100, 30, 100], 2.004, 4.004) == [(100, 100, 0.0), (100, 30, 0.996)]


def test_events_that_begin_in_one_second_share_it() -> None:
    assert effects([100, 100, 30, 100], 2.25, 2.5) == [(100, 30, None), (100, 30, 0.5)]


def test_events_at_the_ends_or_that_did_not_take_have_no_effect() -> None:
    assert effects([100, 100], 0.5) == [(None, None, None)]
    assert effects([100, 100], 2.0) == [(None, None, None)]
    assert effects([100, 0, 100], 1.5, took=False) == [(None, None, None)]


def test_retries_are_reported_until_the_next_event() -> None:
    trouble = [(0, 9, 9, 9, 9, 900), (1, 2, 3, 4, 5, 700), (1, 0, 1, 0, 1, 1200), (0, 0, 7, 0, 0, 30)]
    seconds = [Second(number, 100, *row) for number, row in enumerate(trouble, start=1)]
    outcomes = [Outcome(parse(f"{begin} kill 0"), 0, begin, begin, took=True) for begin in (1.0, 3.0)]
    add_effects(seconds, outcomes)
    assert outcomes[0].effect == Effect(100, 100, 0.0, 1.2, 2, 2, 4, 4, 6)
    assert outcomes[1].effect == Effect(100, 100, 0.0, 0.03, 0, 0, 7, 0, 0)


def test_seconds_that_cannot_be_read_are_none(tmp_path: Path) -> None:
    assert read_throughput(tmp_path / "absent") == []
    path = tmp_path / "throughput.csv"
    names = "second,unix_time,ops,errors,unknown,resent,redirected,stale,longest_pause_ms"
    path.write_text(f"{names}\n1,0.5,5,0,0,0,0,0,0\n2,\n")
    assert read_throughput(path) == []
    path.write_text(f"{names}\n1,0.5,5,1,2,3,4,5,6\n")
    assert read_throughput(path) == [Second(1, 5, 1, 2, 3, 4, 5, 6)]


def test_a_pause_counts_for_the_fault_that_has_caused_it() -> None:
    def outages(**summary: object) -> list[tuple]:
        outcomes = [Outcome(parse(f"{begin} kill 0"), 0, begin, took=True) for begin in (2, 2.1, 8, 9.5, 20)]
        add_outages({"pauses": [[1, 1.5], [2, 3.2], [7.99, 10]], "flags": {"silence-limit": "1"}} | summary, outcomes)
        return [(outcome.effect.outage_secs, outcome.effect.silence_limit_secs) for outcome in outcomes]

    assert outages() == [(1.2, 1), (1.1, 1), (2, 1), (0.5, 1), (0, 1)]
    assert outages(findings=[{"rule": "failed"}]) == [(None, None)] * 5
