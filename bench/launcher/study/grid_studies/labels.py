"""Pure: checks each run of a study against its point, and against the runs that the study already has."""

from __future__ import annotations

from bench.launcher.common.flag_words import label_of
from bench.launcher.study.analysis import description
from bench.launcher.study.analysis.description import Labelled, Mislabelled
from bench.launcher.study.engine.outcome import COUNTED
from bench.launcher.study.grid_studies.plan import Definition, Run, key
from bench.launcher.study.grid_studies.point_texts import describe
from bench.launcher.study.grid_studies.study_dir import Row


def check_points(definition: Definition) -> None:
    """Raises Mislabelled if another flag overrides an axis, or two points of a grid have the same flags."""
    seen: dict[tuple[str, frozenset[tuple[str, str]]], str] = {}
    for part, point in definition.points:
        name, flags = describe(point), label_of(definition.words(Run(0, part, point, 0)))
        for axis, value in point.items():
            asked = label_of(definition.point_words(Run(0, part, {axis: value}, 0)))
            for setting in (setting for setting in asked if setting != "seed" and asked[setting] != flags[setting]):
                raise Mislabelled(f"the point {name} would run with {setting} {flags[setting]}: remove the flag that overrides it")
        if (other := seen.setdefault((part, frozenset(flags.items())), name)) != name:
            raise Mislabelled(f"the points {other} and {name} would run with the same flags: leave one out")


def check(definition: Definition, row: Row, earlier: list[Row]) -> None:
    """Raises Mislabelled. Only the runs that count are checked: the summaries of the others may be incomplete."""
    if row["verdict"] not in COUNTED:
        return
    run = _labelled(definition, row, "the run")
    description.check_label(run)
    latest = {key(other["part"], other["point"], 0): other for other in earlier if other["verdict"] in COUNTED}
    for other in latest.values():
        known = _labelled(definition, other, "an earlier run")
        description.check_no_more(known, run)
        # Grids may share a point, but the steps to the record may not.
        must_differ = other["part"] == row["part"] or definition.kind == "record"
        # These studies vary the placement even where a single server has none.
        if must_differ and not (definition.kind in ("skew", "record") and run.description.get("placement") == "unused"):
            description.check_differ(known, run)


def check_programs(programs: dict[str, str], earlier: list[Row]) -> None:
    """Raises Mislabelled if the study's runs are from other programs."""
    for row in earlier:
        for role, digest in (row["summary"] or {}).get("programs", {}).items():
            if programs.get(role, digest) != digest:
                raise Mislabelled(
                    f"the {role} program differs from the one that this study measured: its SHA-256 was {digest}, "
                    f"and is now {programs[role]}"
                )


def _labelled(definition: Definition, row: Row, name: str) -> Labelled:
    run = Run(0, row["part"], row["point"], row["repetition"])
    label = label_of(definition.point_words(run))
    if "seed" not in definition.flags_of(run):
        label.pop("seed", None)
    return Labelled(f"{name} ({describe(row['point'])})", label, description.describe(row["summary"]))
