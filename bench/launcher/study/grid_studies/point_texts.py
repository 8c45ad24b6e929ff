"""Pure: points and runs of a grid, in words."""

from __future__ import annotations

from typing import Any

from bench.launcher.study.analysis.metrics import METRICS
from bench.launcher.study.engine.outcome import COUNTED
from bench.launcher.study.grid_studies.axes import Point, text_of
from plots import caveats, deployment
from plots.summary import Summary
from plots.units import rate_text


def describe(point: Point) -> str:
    """Describes a point: `batch-size 64, tasks 8`."""
    return ", ".join(f"{name} {text_of(value)}" for name, value in point.items())


def label(point: Point, repetition: int) -> str:
    """Describes a run: `batch-size 64, tasks 8, repetition 1`."""
    return f"{describe(point)}, repetition {repetition + 1}"


def result(row: dict[str, Any]) -> str:
    ops = METRICS["throughput"].of(row["summary"]) if row["verdict"] in COUNTED else None
    figure = "" if ops is None else f" {rate_text(ops, 3)}"
    if figure and (projected := METRICS["scaled_throughput"].of(row["summary"])):
        figure += f", projected {projected / 1e6:.1f} M"
    if figure and (doubted := caveats.doubted([row["summary"]])):
        figure += f", in doubt: {doubted}"
    elif figure and row["verdict"] == "QUALIFIED":
        figure += ", sound"
    failure = f": {row['failure']}" if row["failure"] else ""
    if row["verdict"] == "INVALID" and row["reasons"]:
        failure = f": {row['reasons'][0]}"
    point = row["point"]
    # The launcher chooses the other count.
    if point.keys() & {"servers", "clients"}:
        point = point | deployment.counts(row["summary"] or Summary()) | point
    return f"{label(point, row['repetition'])}: {row['verdict']}{figure}{failure}"
