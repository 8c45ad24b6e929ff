"""Pure: the result of a comparison in words, and the exit code of its gate."""

from __future__ import annotations

from itertools import cycle
from statistics import geometric_mean, median

from bench.launcher.study.analysis import description
from bench.launcher.study.analysis.metrics import METRICS
from bench.launcher.study.compare_study import interleaved
from bench.launcher.study.compare_study.comparison import ORDER, PASSED, REGRESSED, UNDECIDED, compared, gate, of_ratios
from bench.launcher.study.compare_study.sides import Side, load_is_labelled
from plots import deployment, outages
from plots.summary import Summary, is_before_0_1_2
from plots.units import ms_text

PERCENTILES = ("p50", "p99")
# Percentiles vary more than throughput does, so their default threshold is wider.
LATENCY_ALLOWED = 0.25
# Operations in flight that differ by more than this factor are unequal.
LOAD_RATIO_MAX = 1.25
GATE_TEXTS = {
    PASSED: "gate: passed",
    REGRESSED: "gate: failed, B is worse than a threshold allows",
    UNDECIDED: "gate: undecided, an interval includes its threshold; use more --repetitions or longer runs",
}


def notices(sides: dict[str, Side], runs: dict[str, Summary]) -> list[str]:
    """The differences that the labels do not show, and the labels that the runs do not confirm."""
    own = {name: [summary for run, summary in runs.items() if run.endswith(name)] for name in sides}
    first = {name: summaries[0] for name, summaries in own.items()}
    a, b = map(description.describe, first.values())
    said = description.difference_lines([(name, a.get(name), b.get(name)) for name in description.differing(a, b)])
    labelled = {*description.differing(sides["A"].label, sides["B"].label)} - {"target"}
    if names := sorted(labelled - {"bin-dir", *a, *b}):
        said.append(f"the summaries do not report {', '.join(names)}, so they do not confirm that difference")
    if len(set(map(is_before_0_1_2, first.values()))) > 1:
        said.append(
            "one side's client is of 0.1.1 or older and overstates the total latency: compare the service times"
        )
    loads = [median(summary["in_progress_mean"] for summary in summaries) for summaries in own.values()]
    if max(loads) > LOAD_RATIO_MAX * min(loads) and not load_is_labelled(sides, first):
        counts = f"A had {loads[0]:,.0f} operations in flight and B {loads[1]:,.0f}"
        said.append(f"the load is unequal: {counts}; try a lower --in-flight")
    said += [notice for name, summaries in own.items() if (notice := deployment.client_notice(name, summaries))]
    return said + outages.unequal_limits(first.values())


def conclude(runs: list[Summary], allowed: float | None, latency_allowed: float | None) -> tuple[list[str], int]:
    """The results in words, with the throughput last, and the exit code."""
    in_rounds = [runs[at : at + len(ORDER)] for at in range(0, len(runs), len(ORDER))]
    throughput = compared([[run["ops_per_sec"] for run in each] for each in in_rounds])
    # Reciprocals, so that a higher figure is better here too.
    latencies = {
        name: compared([[1 / run["latency_us"][name] for run in each] for each in in_rounds]) for name in PERCENTILES
    }
    said = [
        f"B's {name} latency is {found.inverse.ratio:.3f} times A's ({found.inverse.interval_text}): {found.verdict}"
        for name, found in latencies.items()
    ]
    said += _service_sentences(runs)
    gated = [] if allowed is None else [(throughput, allowed)]
    if latency_allowed is None and allowed is not None:
        latency_allowed = max(allowed, LATENCY_ALLOWED)
    if latency_allowed is not None:
        gated += [(found, 1 - 1 / (1 + latency_allowed)) for found in latencies.values()]
    code = gate(gated)
    return [*said, *([GATE_TEXTS[code]] if gated else []), str(throughput)], code


def _service_sentences(runs: list[Summary]) -> list[str]:
    """Each side's total beside its time on the wire and in the server. Geometric means have the printed ratios."""
    if not all(run.get("latency_parts_us") for run in runs):
        return []

    def millis(name: str, part: str) -> str:
        own = [run for run, side_name in zip(runs, cycle(ORDER)) if side_name == name]
        micros = [run["latency_us"] if part == "total" else run["latency_parts_us"][part] for run in own]
        return ", ".join(
            f"{each} {ms_text(geometric_mean(run[each] for run in micros) / 1e3)} ms" for each in PERCENTILES
        )

    return [
        f"{name}'s latency: {millis(name, 'total')}; on the wire and in the server: {millis(name, 'service')}"
        for name in "AB"
    ]


def ratios(runs: dict[str, Summary], is_interleaved: bool) -> dict[str, float]:
    """The printed ratios of B to A, by the names of a study's metrics."""
    if is_interleaved:
        return {"throughput": geometric_mean(interleaved.ratios(runs.values()))}

    def mean(metric: str, side_name: str) -> float:
        return geometric_mean(
            filter(None, (METRICS[metric].of(summary) for run, summary in runs.items() if run.endswith(side_name)))
        )

    return {
        metric: mean(metric, "B") / mean(metric, "A") for metric in ("throughput", "latency_p50_us", "latency_p99_us")
    }


def conclude_interleaved(runs: list[Summary], allowed: float | None) -> tuple[list[str], int]:
    throughput = of_ratios(interleaved.ratios(runs))
    if allowed is None:
        return [str(throughput)], PASSED
    code = gate([(throughput, allowed)])
    return [GATE_TEXTS[code], str(throughput)], code
