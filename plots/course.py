"""The study `course`: the charts that its page begins with."""

from __future__ import annotations

from pathlib import Path

from plots import bars, deployment, figures, findings, plot
from plots.bars import Bar, Panel
from plots.study import Point, Study
from plots.study_figures import Picture, finish
from plots.style import save
from plots.units import many

KIND = "course"
# In the order of the page, which folds all other charts away.
MAIN_CHARTS = ("climb", "peak-seconds", "throughput-split", "latency-split", "throughput-batch-size", "throughput-tasks", "utilisation")


def main_charts(pictures: list[Picture]) -> list[Picture]:
    """The first chart of each main kind. A chart's name may end with that of its grid."""
    found = (next((picture for picture in pictures if picture.name.startswith(kind)), None) for kind in MAIN_CHARTS)
    return [picture for picture in found if picture]


def climb(data: Study) -> list[Point]:
    """From one unbatched task on the fewest nodes to the peak: more tasks, batches instead, both, then more nodes.

    A step is the fastest point of its kind. The list is empty if the study has no unbatched task.
    """

    def is_one(point: Point, axis: str) -> bool:
        return point.values.get(axis) == 1

    start = next((point for point in data.measured if is_one(point, "tasks") and is_one(point, "batch-size")), None)
    if start is None:
        return []
    same_nodes = [point for point in data.measured if point.values.get("split") == start.values.get("split")]
    kinds = (
        [point for point in same_nodes if is_one(point, "batch-size") and not is_one(point, "tasks")],
        [point for point in same_nodes if is_one(point, "tasks") and not is_one(point, "batch-size")],
        same_nodes,
        data.measured,
    )
    steps = [start]
    for step in map(findings.best, kinds):
        if step and step not in steps:
            steps.append(step)
    return steps


def draw_climb(data: Study, directory: Path) -> list[Picture]:
    steps = climb(data)
    if len(steps) < 2:
        return []
    rates = [step.metrics["throughput"] for step in steps]
    column = [Bar(rate.median, rate.low, rate.high, f"\nx {rate.median / rates[0].median:,.1f}") for rate in rates]
    title = "throughput on\nemulated links (ops/s)" if data.scale else "throughput (ops/s)"
    figure = bars.chart([_step_name(data, step) for step in steps], [Panel(title, column)])
    caption = "Medians, with the lowest and highest run, and the factor over the first bar."
    return [finish(data, Picture("climb", "From one unbatched task to the peak", caption, steps), figure, directory)]


def _step_name(data: Study, step: Point) -> str:
    """A point without these axes has the default load, which only its runs name."""
    run = data.typical_run(step)
    load = (run.summary.get("flags", {}) if run else {}) | step.values
    servers, clients = map(int, step.values["split"].split("+"))
    nodes = f"{many(servers, 'server')}, {many(clients, 'client')}"
    if not {"tasks", "batch-size"} <= load.keys():
        return f"default load\n{nodes}"
    return f"{many(int(load['tasks']), 'task')}, batch of {int(load['batch-size']):,}\n{nodes}"


def draw_peak_seconds(data: Study, directory: Path) -> list[Picture]:
    """Nothing if the files of the peak's run were not kept."""
    top = findings.best(data.measured)
    run = data.typical_run(top) if top else None
    if top is None or run is None or not (path := directory / run.files / "throughput.csv").is_file():
        return []
    try:
        figures.draw_throughput(plot.read_throughput(path), "", directory / "peak-seconds")
    except plot.FileProblem as problem:
        plot.warn(f"peak-seconds was not drawn: {problem}")
        return []
    return [Picture("peak-seconds", "Throughput in each second of the peak", f"Median run with {top.name}. {deployment.load([run.summary])}")]


def draw_utilisation(data: Study, directory: Path) -> list[Picture]:
    """Each node's CPU, memory and network at the peak; nothing if no run observed its nodes."""
    top = findings.best(data.measured)
    run = data.typical_run(top) if top else None
    if top is None or run is None or not (nodes := deployment.nodes(run.summary)):
        return []
    traffic = [max(node.sent_bits_per_sec, node.received_bits_per_sec) for node in nodes]
    panels = [
        Panel("CPU (% of a core)", [Bar(100 * node.process_cores) for node in nodes], "{:.1f}".format),
        Panel("memory (MiB)", [Bar(node.process_memory_bytes / 2**20) for node in nodes], "{:,.0f}".format),
        Panel("network (Gbit/s)", [Bar(bits_per_sec / 1e9) for bits_per_sec in traffic], "{:.3g}".format),
    ]
    save(bars.chart([f"{node.name} ({node.roles})" for node in nodes], panels), directory / "utilisation")
    caption = f"Median run with {top.name}. {deployment.load([run.summary])} CPU and memory of each node's programs; network in the busier direction."
    return [Picture("utilisation", "Utilisation at the peak", caption)]
