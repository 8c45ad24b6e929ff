"""A study's page: its charts and texts."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from plots import (
    caveats,
    course,
    deployment,
    faults,
    findings,
    outages,
    page,
    plot,
    record,
    run_page,
    study,
    study_figures,
    study_tables,
    workload,
)
from plots.page import Figure, Page
from plots.run_page import host_text
from plots.study import PROJECTED, VERDICTS, Run, Study
from plots.study_figures import Picture
from plots.units import many, ms_text, ops_text

FAULTS_SHOWN = 6
FACTS_SHOWN = 8
METHOD = (
    "A figure is the median of a point's VALID and QUALIFIED runs, and a range goes from the lowest run to the highest. INVALID runs "
    "count only in failures and the costs of faults. Each run's percentile comes from its whole histogram."
)


def make(directory: Path, ceilings: Path | None) -> Page:
    """Draws the study's figures and writes its page."""
    data = study.read(directory)
    faulty, steady = faults.split(data)
    main, others = _draw(data, directory, ceilings)
    of_run = _best_run_images(data, directory)
    # A study of a single point has no curve, so its run gives the main chart.
    images = _images(main, directory) or of_run[:1]
    tables, folded_tables = study_tables.tables(data)
    if data.kind == record.KIND:
        sentences, figures = record.sentences(data), []
    else:
        sentences = (faults.sentences(faulty) if faulty.points else []) + (findings.sentences(steady) if steady.points else [])
        figures = [*faults.figures(faulty), *_figures(steady)]
    return Page(
        kind="study",
        store=workload.common_store(run.summary for run in data.runs),
        title=data.title,
        workload=workload.line(run.summary for run in data.runs),
        byline=_byline(data),
        badges=_badges(data),
        notices=_notices(data),
        sentences=sentences,
        reasons=_reasons(data),
        figures=figures,
        images=images,
        folded_images=[*_images(others, directory), *(image for image in of_run if image not in images)],
        tables=tables,
        folded_tables=folded_tables,
        facts=_facts(data),
        notes=[METHOD],
        caveats=caveats.caption([run.summary for run in data.runs if run.counts]),
    )


def _draw(data: Study, directory: Path, ceilings: Path | None) -> tuple[list[Picture], list[Picture]]:
    """Draws the study's charts. Returns those that the page shows, and those that it folds away."""
    layers = [study_figures.draw_layers(ceilings, directory)] if ceilings else []
    if data.kind == record.KIND:
        return [record.draw(data, directory)] if data.measured else [], layers
    faulty, steady = faults.split(data)
    pictures = [faults.draw(faulty, directory)] if faulty.points else []
    pictures += study_figures.draw_all(steady, directory)
    if data.kind != course.KIND:
        return pictures, layers
    for draw in (course.draw_climb, course.draw_peak_seconds, course.draw_utilisation):
        pictures += draw(data, directory)
    main = course.main_charts(pictures)
    return main, [picture for picture in pictures if picture not in main] + layers


def _images(pictures: list[Picture], directory: Path) -> list[page.Image]:
    return [page.image(directory, picture.name, picture.title, picture.caption) for picture in pictures]


def _best_run_images(data: Study, directory: Path) -> list[page.Image]:
    """The course of a typical run over time, if its files exist: of the first fault, or else of the best point."""
    faulty, _ = faults.split(data)
    top = next(iter(faulty.measured), None) or findings.best(data.measured)
    run = data.typical_run(top) if top else None
    if run is None or not run.files or not (directory / run.files / "throughput.csv").is_file():
        return []
    plot.draw_run(directory / run.files)
    images = run_page.images(directory, run.files, summary=run.summary)
    return [replace(image, title=f"{image.title} · {study.label(run.values)}") for image in images]


def _byline(data: Study) -> str:
    words = [f"{many(len(data.points), 'point')}, {data.runs_done} of {data.runs_total} runs"]
    if data.runs:
        days = sorted({run.started_at[:10] for run in data.runs if run.started_at})
        words.append(" to ".join(dict.fromkeys((days[0], days[-1]))) if days else "")
        measured_by = "measured by batchkv, " if any(workload.store(run.summary) for run in data.runs) else ""
        words.append(f"{measured_by}commit {_listed(run.commit for run in data.runs)}")
        machines = _machines(data)
        words.append(f"on {_listed(machines) if len(machines) <= FACTS_SHOWN else many(len(machines), 'node')}")
    return " · ".join(word for word in words if word)


def _machines(data: Study) -> list[str]:
    nodes = [node for run in data.runs for node in run.nodes]
    return list(dict.fromkeys(nodes or [run.host for run in data.runs]))


def _listed(names: Iterable[str]) -> str:
    return ", ".join(dict.fromkeys(names))


def _badges(data: Study) -> list[tuple[str, int]]:
    runs = Counter(run.verdict for run in data.runs)
    return [(verdict, runs[verdict]) for verdict in VERDICTS if runs[verdict]]


def _notices(data: Study) -> list[str]:
    said = list(filter(None, [deployment.testbed_notice(*(run.summary for run in data.runs if run.counts))]))
    said += outages.unequal_limits(run.summary for run in data.runs)
    if data.left_out:
        # Many points share the split that is too large.
        labels = list(dict.fromkeys(study.label(values, ["split"] if "split" in values else None) for values in data.left_out))
        shown = labels[:FACTS_SHOWN]
        more = "; and more" if len(labels) > len(shown) else ""
        said.append(f"Points that do not fit the nodes and were left out: {len(data.left_out)} ({'; '.join(shown)}{more}).")
    if not data.complete:
        said.append(
            f"The study is not complete: {data.runs_done} of {data.runs_total} runs are done. "
            "Run the same command to resume it."
        )
    thin = [point for point in data.measured if point.metrics["throughput"].low is None]
    if thin:
        said.append(
            f"{len(thin)} of {len(data.points)} points have a single run, so their spread is unknown."
        )
    empty = len(data.points) - len(data.measured)
    if empty:
        said.append(f"{empty} points have no run that counts, and are in no curve.")
    if crowded := [run for run in data.runs if "crowded" in run.findings]:
        most = max(findings.others_cores(run.summary) for run in crowded)
        said.append(
            f"Other programs used up to {most:.1f} cores during {many(len(crowded), 'run')}, whose rates may be too low. "
            "To repeat a run, delete its line from results.jsonl and run the same command."
        )
    for what, names in (
        ("commits", {r.commit for r in data.runs}),
        ("hosts", {r.host for r in data.runs}),
    ):
        if len(names) > 1:
            said.append(f"The runs are of {len(names)} {what}: compare their points with care.")
    if data.broken_lines:
        said.append(f"Lines of results.jsonl that could not be read: {data.broken_lines}.")
    return said


def _reasons(data: Study) -> list[tuple[str, str]]:
    """The faults of the runs that do not count, then the caveats and notes of the others: one example for each rule."""
    runs: dict[str, list[Run]] = {}
    for run in data.runs:
        for rule in run.findings if run.counts else ():
            runs.setdefault(rule, []).append(run)
    found = [
        (_kind(rule, same[0]), f"{many(len(same), 'run')}, {rule}. {same[0].findings[rule]}")
        for rule, same in runs.items()
    ]
    return _faults(data) + sorted(found, key=lambda reason: (reason[0] == caveats.NOTE, reason[0] == caveats.SETTING))


def _kind(rule: str, run: Run) -> str:
    findings_by_rule = {found["rule"]: found for found in run.summary["findings"]}
    return caveats.kind(findings_by_rule[rule], run.verdict)


def _faults(data: Study) -> list[tuple[str, str]]:
    """Describes the runs that do not count, and so are in no curve."""
    faults = [
        (run.verdict, f"{study.label(run.values)}, repetition {run.repetition + 1}: {study_tables.fault_text(run)}")
        for run in data.runs
        if not run.counts
    ]
    left = len(faults) - FAULTS_SHOWN
    shown = faults[:FAULTS_SHOWN]
    return [*shown, (faults[-1][0], f"and {left} more, see the runs below")] if left > 0 else shown


def _figures(data: Study) -> list[Figure]:
    top = findings.best(data.measured)
    if top is None:
        return []
    interval = top.metrics["throughput"]
    run = data.typical_run(top)
    summary = run.summary if run else {}
    detail = ("" if interval.low is None else f"{interval.n} runs: ") + study_tables.interval_text(interval, ops_text)
    made = [Figure("Peak throughput", f"{ops_text(interval.median)} ops/s", detail)]
    if (projected := top.median(PROJECTED)) and summary:
        made.append(run_page.projection_figure(projected, summary))
    if (p50 := top.median("latency_p50_us")) and (p99 := top.median("latency_p99_us")):
        made.append(Figure("p99 at the peak", f"{ms_text(p99 / 1e3)} ms", f"p50 {ms_text(p50 / 1e3)} ms"))
    at_peak = run_page.hit_rate_figures(top.median("hit_rate")) + run_page.usage_figures(summary)
    made += [replace(figure, name=f"{figure.name} at the peak") for figure in at_peak]
    bends = findings.knees(data.measured)
    for bend in bends if len(bends) == 1 else ():  # several knees have their own sentence
        value = f"{ops_text(bend.known('throughput'))} ops/s"
        detail = (
            f"{bend.name}, p99 {ms_text(bend.known('latency_p99_us') / 1e3)} ms"
        )
        made.append(Figure("Saturation point", value, detail))
    return made


def _facts(data: Study) -> list[tuple[str, str]]:
    facts = [("study", f"{data.name} ({data.kind})")]
    summaries = [run.summary for run in data.runs if run.summary]
    for name, values in (
        ("hosts", _machines(data)),
        ("machine", map(host_text, summaries)),
        ("nodes", map(deployment.hardware, summaries)),
        ("servers+clients", map(deployment.split, summaries)),
        ("placement", map(deployment.placement, summaries)),
        ("commit", [run.commit for run in data.runs]),
        ("seeds", [str(run.seed) for run in data.runs if run.seed is not None]),
        ("workload", [summary.get("workload", {}).get("line") for summary in summaries]),
    ):
        known = list(dict.fromkeys(value for value in values if value))
        if known:
            more = f" and {len(known) - FACTS_SHOWN} more" if len(known) > FACTS_SHOWN else ""
            facts.append((name, "; ".join(known[:FACTS_SHOWN]) + more))
    return facts
