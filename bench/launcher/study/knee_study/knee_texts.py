"""The results of `knee`, for the terminal and for its page."""

from __future__ import annotations

from pathlib import Path

from bench.launcher.common.terminal import say
from bench.launcher.study.analysis import turns_page
from bench.launcher.study.knee_study.knee_search import Search
from plots.summary import Summary
from plots.units import many, ms_text, ops_text, percent


def _failures_text(summary: Summary) -> str:
    share = summary.get("failed_share")
    if share is None:
        return ""
    return f": {percent(share, 3)} of the operations failed" if share else ": only unmeasured operations failed"


def run_line(search: Search, percentile: str, summary: Summary) -> str:
    point = search.points[-1]
    if not point.rate:
        remark = "closed loop, no proof of a latency"
    elif not point.has_kept_up:
        remark = f"missed {point.rate:,.0f} ops/s"
    else:
        remark = "good" if search.is_good(point) else "over the limit"
    if summary["verdict"] == "INVALID":
        remark += ", INVALID" + _failures_text(summary)
    latency = f"{percentile} {point.latency_us / 1e3:>9.3f} ms"
    return f"{point.throughput:>14,.0f} ops/s  {latency}  {summary['in_progress_mean']:>9,.0f} in flight  {remark}"


def conclusion(search: Search, percentile: str) -> str:
    if search.best is None:
        return f"no rate keeps {percentile} below {search.limit_us / 1e3:g} ms"
    return f"knee {search.best.throughput:.2f} ops/s with {percentile} of {search.best.latency_us / 1e3:.3f} ms"


def notices(search: Search, runs: dict[str, Summary]) -> list[str]:
    found = [] if search.next_rate() is None else ["The search ended early, so this result is not final."]
    if search.best and list(runs.values())[search.points.index(search.best)]["verdict"] == "INVALID":
        found.append("The run at the knee is INVALID: the store failed operations before or after the measured ones.")
    if share := failures_at_lowest_rate(search, runs):
        found.append(f"The store failed {percent(share, 3)} of the operations even at the lowest rate, so no rate counts.")
    return found


def failures_at_lowest_rate(search: Search, runs: dict[str, Summary]) -> float:
    """The share of failed operations if no rate has passed, and else 0."""
    if search.best or not search.curve:
        return 0
    return list(runs.values())[search.points.index(search.curve[0])].get("failed_share", 0)


def write_page(files: Path, argv: list[str], search: Search, percentile: str, runs: dict[str, Summary]) -> None:
    name = percentile.replace("p999", "p99.9")
    limit = f"{name} latency below {ms_text(search.limit_us / 1e3)} ms"
    best = search.best
    result = f"No rate keeps the {limit}" + (" without failures." if failures_at_lowest_rate(search, runs) else ".")
    if best:
        repeated = search.runs_at(best.rate)
        result = (
            f"The highest throughput within the limit is {ops_text(best.throughput)} ops/s, with a {name} of "
            f"{ms_text(best.latency_us / 1e3)} ms. At that rate {sum(map(search.is_good, repeated))} of "
            f"{many(len(repeated), 'run')} kept the limit."
        )
    peak_rate = ops_text(search.points[0].throughput)
    peak = f"The closed loop reached {peak_rate} ops/s. Its latency omits stalls, so it is not drawn."
    chart = {
        "percentile": percentile,
        "limit_us": search.limit_us,
        "best_run": search.points.index(best) if best else None,
        "median_runs": list(map(search.points.index, search.curve)),
    }
    settings = turns_page.settings_table(dict(zip(("first run", "first open loop"), runs.values())))
    title = f"Highest throughput with a {limit}"
    turns_page.write_files(
        files, argv, [result, peak], notices(search, runs), runs, settings, title=title, chart={"search": chart}
    )


def drawn(search: Search, percentile: str) -> None:
    """Draws latency over throughput, as bars. They end at twice the limit, unless the whole curve lies beyond that."""
    latencies = [point.latency_us for point in search.curve]
    longest = min(max(latencies, default=0), 2 * max(search.limit_us, min(latencies, default=0)))
    say(f"\n{'ops/s':>14}  {percentile}")
    for point in search.curve:
        bar = "#" * 49 + ">" if point.latency_us > longest else "#" * max(1, round(50 * point.latency_us / longest))
        missed = "" if point.has_kept_up else f", missed {point.rate:,.0f} ops/s"
        say(f"{point.throughput:>14,.0f}  {bar} {point.latency_us / 1e3:.3f} ms{missed}")
