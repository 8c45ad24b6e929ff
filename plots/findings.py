"""The results of a study, from its points: pure rules, and their results in plain words."""

from __future__ import annotations

import math
from dataclasses import dataclass

from plots import deployment
from plots.study import Point, Study, label, swept, value_text
from plots.summary import Summary
from plots.units import ms_text, ops_text, percent

# Axes that change the work itself, or its guarantees. The other axes change how much of it is in progress.
WORK_AXES = (
    "theta", "mix", "ttl", "workload", "records", "value-bytes", "engine", "replicas", "ack", "reads", "placement",
)  # fmt: skip
# Axes along which the offered load can grow. A line of latency over throughput follows the first that its grid sweeps.
LOAD_AXES_IN_ORDER = ("rate", "in-flight", "tasks", "numClients", "batchSize", "window", "batch-size", "clients", "connections", "client-args")
LOAD_AXES = set(LOAD_AXES_IN_ORDER)


@dataclass(frozen=True)
class Scaled:
    """A point, compared with the best possible throughput of the same number of servers."""

    point: Point
    reference: Point  # differs only in its servers, and has the fewest
    servers: int
    speedup: float  # against the reference
    ideal: float  # ops/s
    ceiling: float | None  # ops/s, if the hottest server has the throughput of the reference server


def best(points: list[Point]) -> Point | None:
    """The point with the highest median throughput."""
    return max(points, key=lambda point: point.known("throughput"), default=None)


def by_work(points: list[Point]) -> dict[str, list[Point]]:
    """The points of each kind of work, by its name; only points of the same kind can be compared."""
    varied = [axis for axis in WORK_AXES if axis in swept(points)]
    kinds: dict[str, list[Point]] = {}
    for point in points:
        kinds.setdefault(label(point.values, varied), []).append(point)
    return kinds


def frontier(points: list[Point]) -> list[Point]:
    """The points that no other point beats in both throughput and p99, from slow to fast."""
    timed = [point for point in points if point.median("latency_p99_us")]
    chosen: list[Point] = []
    for point in sorted(timed, key=lambda p: (-p.known("throughput"), p.known("latency_p99_us"))):
        if not chosen or point.known("latency_p99_us") < chosen[-1].known("latency_p99_us"):
            chosen.append(point)
    return chosen[::-1]


def knee(points: list[Point]) -> Point | None:
    """The knee of the frontier: the point farthest from the chord between the frontier's ends.

    The rule compares throughput with the logarithm of p99, both scaled to 0..1 (Satopaa et al., 2011). None if the
    frontier has no knee.
    """
    if len(points) < 3:
        return None
    x = _scaled([point.known("throughput") for point in points])
    y = _scaled([math.log(point.known("latency_p99_us")) for point in points])
    distances = [across - up for across, up in zip(x, y, strict=True)]
    farthest = max(distances)
    return points[distances.index(farthest)] if farthest > 0.05 else None


def saturation(edge: list[Point]) -> Point | None:
    """The knee of a frontier whose points differ in their load."""
    return knee(edge) if LOAD_AXES & swept(edge).keys() else None


def _scaled(values: list[float]) -> list[float]:
    low, high = min(values), max(values)
    return [(value - low) / (high - low or 1) for value in values]


def scaling(points: list[Point]) -> list[Scaled]:
    """A sweep over servers. Only points that differ in nothing else are compared, not even in the clients that ran."""
    if "servers" not in swept(points):
        return []
    lines: dict[str, list[Point]] = {}
    for point in sorted(points, key=lambda point: point.values["servers"]):
        lines.setdefault(_beside_servers(point), []).append(point)
    rows = [_scaled_to(line[0], point) for line in lines.values() if len(line) > 1 for point in line]
    return sorted(rows, key=lambda row: row.servers)


def _beside_servers(point: Point) -> str:
    return label(point.settings, [axis for axis in point.settings if axis != "servers"])


def largest(rows: list[Scaled]) -> Scaled:
    """The fastest row with the most servers."""
    return max(rows, key=lambda row: (row.servers, row.point.known("throughput")))


def _scaled_to(reference: Point, point: Point) -> Scaled:
    servers, fewest = point.values["servers"], reference.values["servers"]
    throughput = reference.known("throughput")
    hottest = throughput * (reference.median("hottest_server_share") or 1 / fewest)
    share = point.median("hottest_server_share")
    return Scaled(
        point=point,
        reference=reference,
        servers=servers,
        speedup=point.known("throughput") / throughput,
        ideal=throughput * servers / fewest,
        ceiling=hottest / share if share else None,
    )


def sentences(study: Study) -> list[str]:
    """The study's results in plain words: the peak with its bottleneck, scaling, the saturation point."""
    points = study.measured
    top = best(points)
    if top is None:
        return ["No run counts yet, so there is nothing to compare."]
    run = study.typical_run(top)
    peak = " ".join([_best_sentence(top), *limits(run.summary if run else {})])
    said = [peak, *_split_sentences(study), *_rival_sentences(top, points), *_knee_sentences(points)]
    said += _mix_sentences(points) + _failure_sentences(points)
    for _, part in study.parts:
        said += _scaling_sentences(study, part)
        for placement in dict.fromkeys(point.values.get("placement") for point in part):
            said += _skew_sentences([point for point in part if point.values.get("placement") == placement], placement)
    return said


def _best_sentence(top: Point) -> str:
    interval = top.metrics["throughput"]
    span = f" ({range_text(interval.low, interval.high)})" if interval.low is not None and interval.high is not None else ""
    return f"The highest measured throughput is {ops_text(interval.median)} ops/s{span}, with {top.name}."


def _rival_sentences(top: Point, points: list[Point]) -> list[str]:
    low = top.metrics["throughput"].low
    if low is None:
        return []
    rivals = sum(point is not top and (point.metrics["throughput"].high or -math.inf) >= low for point in points)
    overlap = "point's range overlaps" if rivals == 1 else "points' ranges overlap"
    return [f"{rivals} other {overlap} with that of the peak, so the order is uncertain."] if rivals else []


def _split_sentences(study: Study) -> list[str]:
    """Scaling over servers and clients together, from the first grid that has several splits."""
    points = next((part for _, part in study.parts if "split" in swept(part)), [])
    top = best(points)
    if top is None:
        return []
    others = [axis for axis in swept(points) if axis != "split"]
    setting = label(top.values, others)
    first, *larger = sorted((point for point in points if label(point.values, others) == setting), key=_split)
    if not larger:
        return []
    servers, clients = _split(first)
    # Linear scaling is defined only if both roles grow by the same factor.
    proportional = [point for point in larger if _split(point)[0] * clients == _split(point)[1] * servers]
    last = (proportional or larger)[-1]
    before, after = first.known("throughput"), last.known("throughput")
    text = (
        f"From {first.values['split']} to {last.values['split']} servers+clients{f' ({setting})' if setting else ''}, throughput "
        f"goes from {ops_text(before)} to {ops_text(after)} ops/s: a factor of {after / before:.2f}"
    )
    if proportional:
        text += f", or {percent(after / before * servers / _split(last)[0])} of linear scaling"
    return [f"{text}.{_one_machine_remark(study, last)}"]


def _split(point: Point) -> tuple[int, int]:
    servers, clients = point.values["split"].split("+")
    return int(servers), int(clients)


def _one_machine_remark(study: Study, point: Point) -> str:
    run = study.typical_run(point)
    if run and deployment.on_loopback(run.summary):
        return " All servers shared one machine: this shows their overhead, not their scaling."
    return ""


def range_text(low: float, high: float) -> str:
    return f"{ops_text(low)} to {ops_text(high)}"


def knees(points: list[Point]) -> list[Point]:
    """The knee for each kind of work that has one."""
    found = (saturation(frontier(same)) for same in by_work(points).values())
    return [bend for bend in found if bend]


def _knee_sentences(points: list[Point]) -> list[str]:
    bends = knees(points)
    if not bends:
        return []
    places = [
        f"{bend.name} ({ops_text(bend.known('throughput'))} ops/s, p99 "
        f"{ms_text(bend.known('latency_p99_us') / 1e3)} ms)"
        for bend in bends
    ]
    which = "The saturation point" if len(bends) == 1 else "For each kind of work, the saturation point"
    return [
        f"{which} is at {'; '.join(places)}. More load than that "
        "mostly adds latency."
    ]


def _mix_sentences(points: list[Point]) -> list[str]:
    mixes = swept(points).get("mix", [])
    tops = (best([point for point in points if point.values.get("mix") == mix]) for mix in mixes)
    parts = [
        f"{ops_text(top.known('throughput'))} for {value_text(top.values['mix'])}" for top in tops if top
    ]
    return [f"The best by mix, in ops/s: {', '.join(parts)}."] if parts else []


def _failure_sentences(points: list[Point]) -> list[str]:
    known = [point for point in points if "failure_rate" in point.metrics]
    if not known:
        return []
    worst = max(known, key=lambda point: point.known("failure_rate"))
    if not worst.median("failure_rate"):
        return ["No measured operation failed."]
    rate = percent(worst.known("failure_rate"), 3)
    return [f"Most operations failed with {worst.name}: {rate} of them."]


def _scaling_sentences(study: Study, points: list[Point]) -> list[str]:
    if "servers" not in swept(points):
        return []
    rows = scaling(points)
    if not rows:
        splits = dict.fromkeys(f"{point.values['servers']}+{point.settings.get('clients', '?')}" for point in points)
        return [
            f"The points differ in more than their servers (servers+clients: {', '.join(splits)}), so they do not show how "
            "servers scale. An axis like clients=1 keeps the clients equal."
        ]
    top = largest(rows)
    same = f" ({others})" if (others := _beside_servers(top.point)) else ""
    text = (
        f"With {top.servers} servers{same} it reaches {top.speedup:.2g} times the throughput of "
        f"{top.reference.values['servers']}, {percent(top.point.known('throughput') / top.ideal)} of ideal scaling"
    )
    if top.ceiling and top.ceiling < top.ideal / 1.02:
        text += (
            f"; skew limits it to {percent(top.ceiling / top.ideal)}, because the hottest server gets "
            f"{percent(top.point.known('hottest_server_share'), 1)} of the operations"
        )
    return [f"{text}.{_one_machine_remark(study, top.point)}"]


def _skew_sentences(points: list[Point], placement: str | None) -> list[str]:
    known = [p for p in points if (p.median("hottest_server_share") or 1) < 1]
    most = max((point.values.get("servers", 0) for point in known), default=0)
    known = [point for point in known if point.values.get("servers", 0) == most]
    thetas = swept(known).get("theta")
    if not thetas:
        return []
    low, high = (
        max(
            (p for p in known if p.values["theta"] == theta),
            key=lambda point: point.known("hottest_server_share"),
        )
        for theta in (thetas[0], thetas[-1])
    )
    setting = [f"{most} servers"] * bool(most) + [f"placement {placement}"] * bool(placement)
    where = f"With {' and '.join(setting)}, the" if setting else "The"
    return [
        f"{where} hottest server's share goes from {_share_text(low)} at theta {thetas[0]:g} to "
        f"{_share_text(high)} at theta {thetas[-1]:g}."
    ]


def _share_text(point: Point) -> str:
    text = percent(point.known("hottest_server_share"), 1)
    expected = point.median("hottest_server_expected_share")
    return text if expected is None else f"{text} (in theory {percent(expected, 1)})"


def limits(summary: Summary) -> list[str]:
    """The sentence about a run's bottleneck; none in results of older programs."""
    text = deployment.bottleneck(summary)
    return [f"Limited by {text}."] if text else []


def others_cores(summary: Summary) -> float:
    """The cores that other programs used, on the machine where they used the most; 0 if unknown."""
    secs = summary.get("measured_secs")
    is_one_machine = deployment.on_loopback(summary) or deployment.scale(summary)
    machines: dict[str, list[dict]] = {}
    for program in summary.get("nodes", ()) if secs else ():
        machines.setdefault("" if is_one_machine else program["name"], []).append(program["usage"])
    taken = [
        max(map(deployment.busy_cores, usages))
        - sum(usage["process_cpu_secs"] / secs for usage in usages)
        - deployment.bridge_cores(summary, node or None)
        for node, usages in machines.items()
    ]
    return max(taken, default=0.0)
