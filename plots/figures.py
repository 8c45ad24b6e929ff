"""A run's figures. Lines differ in style and marker, so that they can be told apart in print without colour."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from matplotlib import pyplot
from matplotlib.axes import Axes
from matplotlib.ticker import FuncFormatter, MaxNLocator, NullLocator

from plots.curves import scale_milliseconds
from plots.events import RunEvent, mark
from plots.hdr_log import Interval, value_at
from plots.style import COLOURS, FAINT, INK, MARKERS, PAPER, SIZE_INCHES, STYLES, legend_below, new_axes, plain, save
from plots.units import ms_text, ops_text

OVER_TIME = ((0.5, "p50"), (0.95, "p95"), (0.99, "p99"), (1.0, "max"))
LABELLED_PERCENTILES = (50, 90, 99, 99.9, 99.99)
PART_PERCENTILES = ("p50", "p95", "p99")
# The bars of more servers are too narrow for a level label.
LEVEL_SHARES_MAX = 4
# The labels of more percentiles would collide.
PERCENTILE_TICKS_MAX = 6
# The characters that fit into the longest bar of the latency's parts.
LONGEST_BAR_CHARACTERS = 32


@dataclass(frozen=True)
class Throughput:
    """Operations answered in each second of the measured window."""

    seconds: list[int]
    total: list[float]
    servers: list[list[float]]  # one list a server


@dataclass(frozen=True)
class Node:
    """The resources that one node used in each second of the measured window."""

    name: str
    role: str
    seconds: list[int]
    cpu: list[float]  # busy cores, in percent of all
    memory: list[float]  # resident bytes of the node's programs
    network: list[float]  # bytes in the busier direction


def draw_throughput(
    data: Throughput, note: str, path: Path, events: Sequence[RunEvent] = ()
) -> None:
    """The operations a second in total and of each server. `note` is a warning above the chart."""
    figure, axes = new_axes()
    alone = "o" if len(data.seconds) == 1 else None  # a line of one point would be invisible
    axes.plot(data.seconds, data.total, color=INK, marker=alone, label="total")
    # With a single server, its line would hide the total.
    for index, ops in enumerate(data.servers if len(data.servers) > 1 else []):
        axes.plot(
            data.seconds,
            ops,
            color=COLOURS[index % len(COLOURS)],
            linestyle=STYLES[index % len(STYLES)],
            marker=MARKERS[index % len(MARKERS)],
            markevery=max(1, len(data.seconds) // 12),
            label=f"server {index}",
        )
    axes.set_xlabel("time in the measured window (s)")
    axes.set_ylabel("throughput (ops/s)")
    axes.set_xlim(0, data.seconds[-1] + 0.5)
    axes.set_ylim(0, max(max(data.total) * 1.08, 1))
    axes.xaxis.set_major_locator(MaxNLocator(integer=True, steps=[1, 2, 5, 10]))
    axes.yaxis.set_major_formatter(FuncFormatter(lambda value, _: ops_text(value)))
    mark([axes], events)
    if len(data.servers) > 1 or events:
        legend_below(figure)
    save(figure, path, note)


def draw_latency(counts: Counter[int], note: str, path: Path) -> None:
    """The percentile curve. `counts` maps the highest value of a slot in nanoseconds to its operations."""
    figure, axes = new_axes()
    end = _add_percentile_curve(axes, counts, color=INK)
    _mark_percentiles(axes, counts, end, max(counts) / 1e6)
    _scale_percentiles(axes, end, [counts])
    axes.set_xlabel(f"percentile of {ops_text(sum(counts.values()))} operations (%)")
    legend_below(figure)
    save(figure, path, note)


def draw_latency_by_kind(kinds: dict[str, Counter[int]], note: str, path: Path) -> None:
    """A percentile curve for each kind of operation. A mix has at most five."""
    figure, axes = new_axes()
    ends = [
        _add_percentile_curve(axes, counts, label=kind, color=colour, linestyle=line)
        for (kind, counts), colour, line in zip(kinds.items(), COLOURS, ("-", *STYLES))
    ]
    _scale_percentiles(axes, max(ends), list(kinds.values()))
    axes.set_xlabel("percentile (%)")
    legend_below(figure)
    save(figure, path, note)


def _add_percentile_curve(axes: Axes, counts: Counter[int], **look: Any) -> float:  # noqa: ANN401 (those of a line)
    """Returns the position of the maximum."""
    shares, values = percentile_curve(counts)
    # A share's position is the number of operations of which one takes longer: 99 % is at 100. A slot's step begins
    # at the share below it, so the maximum has a place on the axis too.
    positions = [1 / (1 - share) for share in shares[:-1]]
    axes.step([*positions, 1.5 * positions[-1]], [*values[1:], values[-1]], where="post", **look)
    return positions[-1]


def _scale_percentiles(axes: Axes, last_position: float, curves: list[Counter[int]]) -> None:
    end = max(1.5 * last_position, 10)
    axes.set_xscale("log")
    ticks = percentile_ticks(end)
    if len(ticks) > PERCENTILE_TICKS_MAX:
        ticks = ticks[::2]
    axes.set_xticks([1 / (1 - tick / 100) for tick in ticks], [f"{tick:.10g}" for tick in ticks])
    axes.xaxis.set_minor_locator(NullLocator())
    axes.set_xlim(1, end)
    axes.set_ylabel("latency (ms)")
    scale_milliseconds(axes.yaxis, [value_at(counts, share) / 1e3 for counts in curves for share in (0.5, 1)])


def draw_latency_over_time(
    intervals: tuple[Interval, ...], note: str, path: Path, events: Sequence[RunEvent] = ()
) -> None:
    """The percentiles of each second, which show when a stall occurred."""
    figure, axes = new_axes()
    seconds = [interval.end_secs for interval in intervals if interval.counts]
    for index, (share, name) in enumerate(OVER_TIME):
        axes.plot(
            seconds,
            [value_at(part.counts, share) / 1e6 for part in intervals if part.counts],
            color=COLOURS[index],
            marker=MARKERS[index],
            markevery=max(1, len(seconds) // 12),
            label=name,
        )
    axes.set_xlabel("time in the measured window (s)")
    axes.set_ylabel("latency (ms)")
    axes.set_xlim(0, max(seconds) + 0.5)
    scale_milliseconds(axes.yaxis, [value_at(part.counts, share) / 1e3 for part in intervals if part.counts for share in (0.5, 1)])
    axes.xaxis.set_major_locator(MaxNLocator(integer=True, steps=[1, 2, 5, 10]))
    mark([axes], events)
    legend_below(figure)
    save(figure, path, note)


def draw_latency_parts(latencies: dict[str, dict[str, float]], note: str, path: Path) -> None:
    """Shows where operations waited: the means of the parts end to end, and their percentiles side by side.

    `latencies` contains microseconds by part (`fill`, `queue`, `service`, and `total`, last) and statistic. The means
    add up to that of the total. The percentiles do not, so each part has its own bar.
    """
    width, height = SIZE_INCHES
    rows: dict[str, Any] = {"height_ratios": (1, 5), "sharex": True, "layout": "constrained"}
    figure, (means, percentiles) = pyplot.subplots(2, 1, figsize=(width, 1.35 * height), **rows)
    looks = dict(zip(latencies, (*COLOURS[:3], FAINT), strict=True))
    for axes in (means, percentiles):
        plain(axes)
        axes.grid(False, axis="y")
        axes.tick_params(axis="y", length=0)
    _stack_means(means, latencies, looks)
    bar = 0.8 / len(looks)
    for place, (part, colour) in enumerate(looks.items()):
        values = [latencies[part][name] / 1e3 for name in PART_PERCENTILES]
        places = [row + (place - (len(looks) - 1) / 2) * bar for row in range(len(values))]
        drawn = percentiles.barh(places, values, bar * 0.9, color=colour, label=part)
        percentiles.bar_label(drawn, [ms_text(value) for value in values], padding=3)
    percentiles.set_yticks(range(len(PART_PERCENTILES)), PART_PERCENTILES)
    percentiles.invert_yaxis()
    percentiles.set_xlim(0, 1.2 * percentiles.get_xlim()[1])
    percentiles.set_title("percentiles of each: they do not add up", loc="left")
    percentiles.set_xlabel("latency (ms)")
    legend_below(figure, percentiles.get_legend_handles_labels()[0])
    save(figure, path, note)


def _stack_means(
    axes: Axes, latencies: dict[str, dict[str, float]], looks: dict[str, str]
) -> None:
    """One bar with the means of the parts; a part that is too narrow for its number has none."""
    total, end = latencies["total"]["mean"] / 1e3, 0.0
    longest = max(total, latencies["total"]["p99"] / 1e3)
    for part, colour in looks.items():
        mean = latencies[part]["mean"] / 1e3
        if part != "total":
            axes.barh("mean", mean, left=end, color=colour, height=0.6)
            if mean / longest > len(ms_text(mean)) / LONGEST_BAR_CHARACTERS:
                where = (end + mean / 2, 0)
                axes.text(*where, ms_text(mean), ha="center", va="center", color=PAPER)
            end += mean
    axes.annotate(
        f"total {ms_text(total)}", (end, 0), (4, 0), textcoords="offset points", va="center", fontsize=8
    )
    axes.set_title("means: they add up to the total", loc="left")


def draw_shares(shares: list[float], expected: list[float], note: str, path: Path) -> None:
    """Each server's share of the operations, next to the theoretical one if it is known."""
    figure, axes = new_axes()
    places = range(len(shares))
    axes.bar(places, [share * 100 for share in shares], color=COLOURS[0], width=0.6)
    for place, share in zip(places, shares, strict=True):
        axes.annotate(
            f"{share * 100:.1f} %",
            (place, 0),
            (0, 6),
            textcoords="offset points",
            ha="center",
            color=PAPER,
            rotation=0 if len(shares) <= LEVEL_SHARES_MAX else 90,
        )
    even = 100 / len(shares)
    axes.axhline(even, color=INK, linestyle="--", label=f"even, {even:.3g} %")
    if expected:
        axes.hlines(
            [share * 100 for share in expected],
            [place - 0.38 for place in places],
            [place + 0.38 for place in places],
            color=COLOURS[1],
            linewidth=1.5,
            label="in theory",
        )
    axes.set_xlabel("server")
    axes.set_ylabel("share of the operations (%)")
    axes.set_xticks(list(places))
    axes.set_xlim(-0.6, len(shares) - 0.4)
    axes.set_ylim(0, max([*shares, *expected]) * 115)
    legend_below(figure)
    save(figure, path, note)


def draw_nodes(
    nodes: list[Node], note: str, path: Path, events: Sequence[RunEvent] = ()
) -> None:
    """CPU, memory and network of every node, one above the other."""
    width, height = SIZE_INCHES
    figure, rows = pyplot.subplots(
        3, 1, figsize=(width, 1.6 * height), sharex=True, layout="constrained"
    )
    for axes in rows:
        plain(axes)
    for index, node in enumerate(nodes):
        look = {
            "color": COLOURS[index % len(COLOURS)],
            "linestyle": "--" if node.role == "client" else "-",
            "marker": MARKERS[index % len(MARKERS)],
            "markevery": max(1, len(node.seconds) // 12),
            "label": f"{node.name} ({node.role})",
        }
        mebibytes = [count / 2**20 for count in node.memory]
        gigabits = [8 * count / 1e9 for count in node.network]
        for axes, values in zip(rows, (node.cpu, mebibytes, gigabits), strict=True):
            axes.plot(node.seconds, values, **look)
    mark(rows, events)
    cpu, memory, network = rows
    cpu.set_ylabel("machine CPU\n(% of all cores)")
    cpu.set_ylim(0, 105)
    memory.set_ylabel("programs'\nmemory (MiB)")
    network.set_ylabel("network\n(Gbit/s)")
    network.set_xlabel("time in the measured window (s)")
    network.xaxis.set_major_locator(MaxNLocator(integer=True, steps=[1, 2, 5, 10]))
    network.set_xlim(0, max(node.seconds[-1] for node in nodes) + 0.5)
    for axes in (memory, network):
        axes.set_ylim(0, 1.1 * axes.get_ylim()[1])
    figure.align_ylabels()
    legend_below(figure)
    save(figure, path, note)


def _mark_percentiles(axes: Axes, counts: Counter[int], end: float, maximum: float) -> None:
    """Marks the commonly quoted percentiles, as far as the curve goes, and the maximum. Labels at the marks would collide."""
    marks = [(f"p{each:g}", 1 / (1 - each / 100), value_at(counts, each / 100) / 1e6) for each in LABELLED_PERCENTILES]
    for (name, position, value), colour, marker in zip([*marks, ("max", end, maximum)], COLOURS, MARKERS):
        if position <= end:
            axes.plot(position, value, marker, color=colour, label=f"{name}  {ms_text(value)} ms")


def percentile_curve(counts: Counter[int]) -> tuple[list[float], list[float]]:
    """Shares of the operations (0 to 1), with the longest latency among them in milliseconds."""
    total = sum(counts.values())
    shares, values = [0.0], [min(counts) / 1e6]
    seen = 0
    for value in sorted(counts):
        seen += counts[value]
        shares.append(seen / total)
        values.append(value / 1e6)
    return shares, values


def percentile_ticks(end: float) -> list[float]:
    """The ticks 0, 90, 99, 99.9, … of an axis that ends at one operation in `end`."""
    ticks = [0.0]
    while 10 ** len(ticks) <= end and len(ticks) <= 8:
        ticks.append(round(100 - 100 / 10 ** len(ticks), 10))
    return ticks
