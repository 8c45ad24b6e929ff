"""The picture and the words of a violation, and of outages."""

from __future__ import annotations

from pathlib import Path

import pytest

from plots import events, outages, violation, violation_text
from plots.events import RunEvent

EVENTS = [RunEvent("kill 1", 1, 1), RunEvent("cut leader|rest (server 0)", 2, 8), RunEvent("restart", 9, 9.5)]


def operation(text: str, member: int | None, begin: float | None, end: float | None) -> dict:
    return {"is_read": "read" in text, "text": text, "member": member, "begin_secs": begin, "end_secs": end}


STALE = [operation("wrote 1", 0, 1.9, 1.900004), operation("wrote 2", 2, 4, 4.1), operation("read 1", 0, 5, 5.000002)]
LOST = [operation("wrote 1", None, None, 1.2), operation("changed it", None, 1.5, None), operation("audit read 1", None, None, None)]


@pytest.mark.parametrize("operations", [STALE, LOST])
def test_the_picture_has_each_operation_and_only_the_fault_behind_them(operations: list[dict], tmp_path: Path) -> None:
    summary = {"violation": {"key": "$a<b$", "operations": operations}, "member_reads": {"members": []}}
    violation.draw(summary, EVENTS, tmp_path / "violation.png")
    drawn = (tmp_path / "violation.svg").read_text()
    assert all(it["text"] in drawn for it in operations)
    assert ("member 2" in drawn) == (operations is STALE)
    assert "2: cut leader|rest (server 0)" in drawn and "kill 1" not in drawn and "restart" not in drawn


def test_each_operation_has_a_line() -> None:
    lines = violation_text.lines({"violation": {"operations": [STALE[2], *LOST]}})
    assert [" ".join(line.split()) for line in lines] == [
        "5.000000 to 5.000002 s read 1 at server 0", "before 1.200000 s wrote 1", "from 1.500000 s changed it",
        "after all writes audit read 1",
    ]  # fmt: skip


def test_an_outage_has_the_clients_limit_beside_it() -> None:
    said = events.sentence(RunEvent("pause 0", 2, 10, outage_secs=1.64, silence_limit_secs=1))
    assert "The outage was 1.64 s without an answer; the client leaves a silent member after 1 s." in said


def test_a_comparison_says_if_the_limits_differ() -> None:
    etcd = {"events": [{}], "flags": {"store": "etcd", "silence-limit": "1"}}
    ours = {"events": [{}], "flags": {}, "cluster": {"partitions": 16}}
    assert outages.unequal_limits([etcd, etcd, {"flags": {}}]) == []
    (notice,) = outages.unequal_limits([etcd, ours])
    assert notice.endswith("after 1 s for etcd; when the store names a new leader for batchkv.")
