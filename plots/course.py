"""The study `course`: the charts that its page begins with."""

from __future__ import annotations

from pathlib import Path

from plots import bars, caveats, deployment, findings
from plots.bars import Bar, Panel
from plots.study import Study
from plots.study_figures import Picture
from plots.style import save

KIND = "course"
# In the order of the page, which folds all other charts away.
MAIN_CHARTS = ("throughput-split", "utilisation", "latency-split", "throughput-batch-size", "throughput-tasks")


def main_charts(pictures: list[Picture]) -> list[Picture]:
    """The first chart of each main kind. A chart's name may end with that of its grid."""
    found = (next((picture for picture in pictures if picture.name.startswith(kind)), None) for kind in MAIN_CHARTS)
    return [picture for picture in found if picture]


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
    return [Picture("utilisation", "Utilisation at the peak", f"{caption} {caveats.caption([run.summary])}".strip())]
