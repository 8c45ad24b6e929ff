"""The report of a study of faults: pauses and losses, not throughput."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from plots import faults
from plots.study import Interval, Point, Run, Study


def point(event: str, pause: float | None, back: float | None) -> Point:
    medians = {"longest_pause_secs": pause, "recovery_secs": back}
    metrics = {name: Interval(median, None, None, 1) for name, median in medians.items() if median is not None}
    return Point("", {"event": event, "replicas": 3}, "", {"QUALIFIED": 1}, metrics)


def run(event: str, lost: int) -> Run:
    summary = {"errors": 1, "unknown_ops": 2, "audit": {"lost": lost, "acknowledged": 100}}
    values = {"event": event, "replicas": 3}
    return Run("", values, 0, 0, "", 1, "", "", "", 1.0, "QUALIFIED", [], None, "", summary)


def study(points: list[Point]) -> Study:
    runs = [run(str(point.values["event"]), lost) for lost, point in enumerate(points)]
    return Study("faults", "", "faults", True, len(points), len(points), "", points, runs, 0)


def test_it_says_what_happens_when_a_leader_dies() -> None:
    data = study([point("3s kill leader", 1.23, 2.9), point("3s pause leader 2s", 1.9, None), point("3s kill 0", None, None)])
    assert faults.sentences(data) == [
        "Effect on clients of “kill leader”: operations waited for at most 1.23 s, and the throughput recovered to 95 % after "
        "2.9 s.",
        "The longest pause of all came with “pause leader 2s”: operations waited for at most 1.9 s, and the throughput "
        "did not recover to 95 % during the run.",
        "In all 3 runs 3 operations failed, 6 have an unknown outcome, and 3 acknowledged writes were lost.",
    ]
    assert [figure.value for figure in faults.figures(data)] == ["1.9 s", "3"]


def test_a_study_may_have_points_without_faults() -> None:
    calm = Point("size", {"servers": 3}, "", {"VALID": 1}, {})
    data = replace(study([point("3s stop leader", 1.0, 2.0)]), kind="kubernetes")
    faulty, steady = faults.split(replace(data, points=[*data.points, calm]))
    assert (faulty.points, faulty.runs, steady.points, steady.runs) == (data.points, data.runs, [calm], [])
    assert faults.split(replace(data, kind="elastic"))[1].points == data.points


def test_a_study_without_results_is_drawn_too(tmp_path: Path) -> None:
    data = study([point("3s kill leader", None, None)])
    assert faults.sentences(data) == ["No run has measured a fault yet."] and faults.figures(data) == []
    assert (tmp_path / f"{faults.draw(data, tmp_path).name}.png").exists()
