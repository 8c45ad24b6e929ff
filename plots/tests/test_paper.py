"""Charts go into the column of a paper unchanged."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from itertools import combinations
from pathlib import Path

import pytest
from matplotlib import pyplot
from matplotlib.figure import Figure
from matplotlib.text import Text

from plots import bars, course, curves, study_figures
from plots.study import Interval, Point, Study

RATES = [50_000 * 2**step for step in range(9)]


def point(throughput: float, micros: float = 100, **values: object) -> Point:
    def runs(middle: float) -> Interval:
        return Interval(middle, 0.9 * middle, middle, 3, (0.9 * middle, middle, middle))

    metrics = {"throughput": runs(throughput)} | dict.fromkeys(dict(study_figures.LATENCIES), runs(micros))
    return Point("", values, "", {"QUALIFIED": 3}, metrics)


def study_of(points: list[Point]) -> Study:
    return Study("s", "S", "sweep", True, 3, 3, "", points, [], 0)


# Both systems collapse beyond their capacity.
SWEEP = study_of([
    point(min(rate, capacity**2 / rate), rate / 100, rate=rate, **{"server-args": flags})
    for flags, capacity in (("--engine dashmap --threads 16 --max-memory 2GiB --data-dir data", 1e6), ("--sync none", 4e6))
    for rate in RATES
])  # fmt: skip


@pytest.fixture(autouse=True)
def close_figures() -> Iterator[None]:
    yield
    pyplot.close("all")


def assert_fits_a_column(figure: Figure) -> None:
    figure.draw_without_rendering()
    assert figure.get_figwidth() == 3.3
    assert min(text.get_fontsize() for text in figure.findobj(Text) if text.get_text()) >= 7
    assert figure.get_tightbbox().x0 >= 0 and figure.get_tightbbox().x1 <= 3.3
    ticks = [label.get_window_extent() for label in figure.axes[-1].get_xticklabels() if label.get_text()]
    assert len(ticks) >= 3 and not any(one.overlaps(other) for one, other in combinations(ticks, 2))


@pytest.mark.parametrize("draw", [study_figures.throughput, study_figures.latency, study_figures.throughput_latency])
def test_curves_fit_a_column(draw: Callable) -> None:
    assert_fits_a_column(next(draw(SWEEP))[1])


def test_bars_fit_a_column() -> None:
    panel = bars.Panel("throughput (ops/s)", [bars.Bar(1.25e6, remark=" x record")] * 2)
    assert_fits_a_column(bars.chart(["a store with a rather long name (built for disks)", "redis"], [panel] * 3))


def test_each_system_has_a_coloured_line_through_all_its_points_and_a_dot_for_each_run() -> None:
    (axes,) = next(study_figures.throughput_latency(SWEEP))[1].axes
    first, second = (line for line in axes.get_lines() if len(line.get_xdata()) > 1)
    assert first.get_color() != second.get_color()
    assert [*first.get_xdata(), *second.get_xdata()] == [each.known("throughput") for each in SWEEP.points]
    assert sum(len(dots.get_offsets()) for dots in axes.collections) == 3 * len(SWEEP.points)


def test_a_sweep_of_rates_leads_with_latency_over_throughput(tmp_path: Path) -> None:
    assert study_figures.draw_all(study_of(SWEEP.points[:2]), tmp_path)[0].name == "frontier"


@pytest.mark.parametrize(("draw", "hollow"), [(study_figures.throughput, 0), (study_figures.throughput_latency, len(SWEEP.points))])
def test_a_doubt_of_all_points_marks_all_but_only_in_its_figure(draw: Callable, hollow: int) -> None:
    _, figure = next(draw(study_of([replace(each, doubted="latency percentiles") for each in SWEEP.points])))
    assert sum(line.get_gid() == curves.HOLLOW for line in figure.axes[0].get_lines()) == hollow


def test_the_climb_goes_from_one_unbatched_task_to_the_peak() -> None:
    loads = {(1, 1): 1, (1, 64): 20, (1, 8192): 50, (8, 1): 5, (128, 1): 9}
    points = [point(rate, split="1+1", tasks=tasks, **{"batch-size": size}) for (tasks, size), rate in loads.items()]
    steps = course.climb(study_of([point(70, split="1+1"), point(200, split="4+4"), *points]))
    assert [step.known("throughput") for step in steps] == [1, 9, 50, 70, 200]
