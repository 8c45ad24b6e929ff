"""The words around a chart, and those that may stand in it."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
from matplotlib import pyplot
from support import CHECKOUT

from plots import caveats, curves, page, study_figures, units, workload
from plots.study import PROJECTED, Interval, Point, Study
from plots.style import new_axes

RATE = Interval(1e6, None, None, 1)


def point(qualified: int = 0, invalid: int = 0, **values: object) -> Point:
    return Point("", values, "", {"QUALIFIED": qualified, "INVALID": invalid}, {"throughput": RATE})


def test_every_rule_that_qualifies_a_run_has_a_clause() -> None:
    """Another test compares the documents' table with the client's rules."""
    table = (CHECKOUT / "docs/results.md").read_text().split("| **INVALID** | |")[1].split("\n\n")[0]
    groups = [group for group in table.split("\n| **") if group.startswith("QUALIFIED")]
    assert caveats.CLAUSES.keys() == set(re.findall(r"^\| `([\w-]+)`", "\n".join(groups), re.MULTILINE))


def test_the_kind_of_a_finding_is_that_of_its_summary() -> None:
    findings = [{"rule": "new-rule", "kind": "doubt", "figure": "latency"}, {"rule": "crowded", "kind": "note"}]
    assert [caveats.kind(finding, "INVALID") for finding in findings] == [caveats.DOUBT, caveats.NOTE]
    assert caveats.doubted([{"verdict": "QUALIFIED", "findings": findings}]) == "latency"


def test_a_caption_counts_the_runs_of_a_caveat_that_not_all_have() -> None:
    shared = {"rule": "shared-machine", "kind": "setting"}
    unsteady = {"rule": "unsteady", "kind": "note"}
    stalled = {"rule": "stalled", "kind": "doubt", "figure": "throughput and latency"}
    runs = [{"verdict": "QUALIFIED", "findings": findings} for findings in ([shared, unsteady], [stalled, stalled, shared])]
    assert caveats.caption(runs) == "Doubt about the throughput and latency: a server stalled (1 of 2 runs). Setting: clients and servers shared a machine."


def test_a_caption_names_misses() -> None:
    assert caveats.caption([{"verdict": "VALID", "hit_rate": 0.5}]) == "Hit rate: 50 %."


def test_a_finding_without_a_kind_gets_it_from_the_verdict() -> None:
    finding = {"rule": "stalled"}
    kinds = [caveats.kind(finding, verdict) for verdict in ("VALID", "QUALIFIED", "INVALID")]
    assert kinds == [caveats.NOTE, caveats.CAVEAT, caveats.INVALID]
    assert caveats.caption([{"verdict": "QUALIFIED", "findings": [finding]}]) == "Caveat: a server stalled."


def test_the_workload_of_a_study_is_what_its_runs_share() -> None:
    spec = {"name": "YCSB-B", "mix": "read=0.95,update=0.05", "chooser": "zipf", "theta": "0.99", "records": "1000"}
    assert workload.line([{"workload": spec}, {}]) == "YCSB-B · 95 % read, 5 % update · zipf keys, theta 0.99 · 1,000 records"
    assert "theta" not in workload.line([{"workload": spec}, {"workload": spec | {"theta": "0"}}])


def test_misses_are_not_rounded_away() -> None:
    assert [units.hit_rate_text(share) for share in (0.5, 0.999999, 1)] == ["50 %", "over 99.99 %", "100 %"]


@pytest.mark.parametrize(("values", "is_joined"), [((1, 2), True), (("1+1", "2+2"), False)])
def test_no_line_joins_categories(values: tuple, is_joined: bool) -> None:
    figure, axes = new_axes()
    curves.draw(axes, [point(axis=value) for value in values], "axis", "throughput", 1)
    pyplot.close(figure)
    assert any(len(line.get_xdata()) > 1 for line in axes.get_lines()) == is_joined


@pytest.mark.parametrize("projected", [1, 2])
def test_a_second_axis_needs_a_projection_for_every_point(projected: int) -> None:
    points = [point(tasks=1), point(tasks=2)]
    for each in points[:projected]:
        each.metrics[PROJECTED] = RATE
    figure, axes = new_axes()
    curves.scale_rates(axes, points, 200)
    pyplot.close(figure)
    assert bool(axes.child_axes) == (projected == 2)


def test_a_chart_of_a_study_names_invalid_runs_but_no_other_verdict(tmp_path: Path) -> None:
    data = Study("s", "S", "sweep", True, 3, 3, "", [point(qualified=1, tasks=1), point(invalid=1, tasks=2)], [], 0)
    (picture,) = study_figures.draw_all(data, tmp_path)
    chart = (tmp_path / f"{picture.name}.svg").read_text()
    assert "1 INVALID run left out" in chart and "QUALIFIED" not in chart and "in doubt" not in chart


def timed_study() -> Study:
    """Three splits on the frontier, each with equal percentiles."""
    points = [point(split=f"{count}+{count}") for count in (1, 2, 3)]
    for count, each in enumerate(points, start=1):
        metrics = ["throughput", *dict(study_figures.LATENCIES)]
        each.metrics.update(dict.fromkeys(metrics, Interval(1e3 * count, None, None, 1)))
    return Study("s", "S", "sweep", True, 3, 3, "", points, [], 0)


def test_the_percentiles_of_a_category_stand_side_by_side() -> None:
    ((_, figure),) = study_figures.latency(timed_study())
    pyplot.close(figure)
    assert len({x for line in figure.axes[0].get_lines() for x in line.get_xdata()}) == 3 * 4


def test_no_line_breaks_between_a_number_and_its_unit(tmp_path: Path) -> None:
    made = page.Page("run", "", "", [], [], ["2 servers: 9 M ops/s, 99 % in 3 ms."], [], [], [], [], [], command="echo 3 s")
    page.write(made, tmp_path / "report.html")
    text = (tmp_path / "report.html").read_text().replace("\N{NO-BREAK SPACE}", "~")
    assert "2 servers: 9~M~ops/s, 99~% in 3~ms." in text and "echo 3 s" in text
