"""Events in figures and words."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from plots import events, run_page
from plots.events import RunEvent

CSV = """\
event,action,target,server,asked_secs,begin_secs,end_secs,took,detail,before_ops_per_sec,least_ops_per_sec,recovery_secs,\
longest_pause_secs,failed_ops,unknown_ops,resent,redirected,stale_ops
2 kill leader,kill,leader,1,2.0,2.01,2.02,True,exit code 137,100.0,0,1.99,1.25,0,1,12,3,0
1 pause 0 1s,pause,0,0,1.0,1.0,2.0,True,,,,,,,,,,
3 restart,restart,,,3.0,,,False,no server is down,,,,,,,,,
"""


def test_successful_events_are_read_in_order(tmp_path: Path) -> None:
    assert events.read(tmp_path) == []
    (tmp_path / "events.csv").write_text(CSV)
    assert events.read(tmp_path) == [
        RunEvent("pause 0", 1.0, 2.0),
        RunEvent("kill leader (server 1)", 2.01, 2.02, 100, 0, 1.99, 1.25, 0, 1, 12, 3, 0),
    ]


@pytest.mark.parametrize(
    ("effect", "words"),
    [
        ((4e6, 1e6, 0.5), "1 M (25 %) in the worst second after it; it recovered to 95 % 0.5 s after"),
        ((4e6, 0, None), "0 (0 %) in the worst second after it; it did not recover to 95 %."),
        ((4e6, 3.9e6, 0.0), "and at least 3.9 M (98 %) after it."),
        ((None, None, None), "No full second was measured before it, or none after it."),
    ],
)
def test_words(effect: tuple, words: str) -> None:
    said = events.sentence(RunEvent("pause 0", 2.5, 3.5, *effect))
    assert said.startswith("2.5 s: pause 0, for 1.0 s. ") and words in said


def test_retries_are_reported() -> None:
    event = RunEvent("kill 0", 2, 2, 100, 0, 1.5, 1.25, 0, 1, 1200, 3, 0)
    assert events.sentence(event).endswith(
        " The longest pause of an operation was 1.25 s; 0 operations failed, 1 have an unknown "
        "outcome, 1,200 groups were resent and 3 redirected."
    )
    assert events.sentence(replace(event, stale_ops=7)).endswith(" redirected, and 7 answers were stale.")


def test_cluster_retries_are_reported() -> None:
    retries = {"groups": 100000, "resent": 12, "redirected": 3, "longest_pause_secs": 1.2345}
    summary = {"cluster": {"retries": retries}, "errors": 0, "unknown_ops": 7}
    (said,) = run_page.retries(summary)
    assert said.startswith("Of 100,000 groups 12 were resent and 3 redirected; ")
    assert "the longest pause was 1.23 s. 0 operations failed, and 7 have an unknown outcome" in said
    assert run_page.retries({"cluster": None}) == run_page.retries({}) == []


def test_replicas_are_those_that_the_cluster_had(tmp_path: Path) -> None:
    (tmp_path / "run.json").write_text('{"cluster": {"replicas": 3, "server_args": ""}}')
    told = {"cluster": {"at_begin": {"members": 1, "replicas": 3, "missing_replicas": 32}}}
    assert run_page._cluster(tmp_path, told) == "1 replica of each partition"
    # Older clients do not tell it.
    assert run_page._cluster(tmp_path, {}) == "3 replicas of each partition"
