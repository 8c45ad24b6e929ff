"""`compare DIR DIR`: compares two saved runs or studies, and measures nothing. docs/studies.md describes comparison.json."""

from __future__ import annotations

import json
import shlex
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from statistics import geometric_mean, median
from typing import Any

from bench.launcher.command_line.arguments import located
from bench.launcher.common import installation
from bench.launcher.common.errors import UsageError
from bench.launcher.common.flag_words import Settings, label_with_quoted, split
from bench.launcher.common.terminal import note, say
from bench.launcher.programs import tools
from bench.launcher.result_files.run_record import write_whole
from bench.launcher.study.analysis import description
from bench.launcher.study.analysis.report import report
from bench.launcher.study.engine.options import Options
from bench.launcher.study.engine.outcome import COUNTED
from bench.launcher.study.engine.series_dir import new_directory
from bench.launcher.study.grid_studies import study_dir
from bench.launcher.study.grid_studies.axes import Point
from bench.launcher.study.grid_studies.plan import key
from bench.launcher.study.grid_studies.point_texts import describe
from plots import caveats, workload
from plots.summary import Summary, has_missed_rate, is_before_0_1_2
from plots.units import many

FILE = "comparison.json"
FORMAT_VERSION = 1
PERCENTILES = ("p50", "p90", "p95", "p99", "p999")
# Flags that do not change the measurement, or whose effects the summary reports under other names.
NOT_MEASURED = {
    "logs", "plots", "details", "strict", "fail-on-doubt", "bin-dir", "config", "local", "hosts-file", "ssh-option",
    "port", "hosts", "target", "overwrite",
}  # fmt: skip
NOT_IN_TURNS = "A and B did not run in turns, so a change of the machines or their other load counts as a difference."


@dataclass(frozen=True)
class SavedRun:
    part: str
    point: Point
    summary: Summary  # empty for a run that failed
    knee: dict[str, Any] | None = None  # the search whose best run it is: `percentile`, `limit_us` and `curve`
    command: str = ""  # of the run

    @property
    def counts(self) -> bool:
        return self.summary.get("verdict") in COUNTED and bool(self.summary.get("latency_us"))


def find(text: str) -> Path | None:
    """The directory with results that a side names: in the current directory, or where logs/ and studies/ are."""
    if text.startswith("-") or "://" in text:
        return None
    places = (located(Path(text).expanduser()), Path(text))
    names = ("results.jsonl", "summary.json", "run.json", "page.json", "stores.json")
    return next((place for place in places if any((place / name).is_file() for name in names)), None)


def read(directory: Path) -> list[SavedRun]:
    """Raises a UsageError unless the directory has a run that counts."""
    try:
        if (directory / "results.jsonl").is_file():
            rows, _ = study_dir.read((directory / "results.jsonl").read_bytes())
            latest = {key(row["part"], row["point"], row["repetition"]): row for row in rows}.values()
            runs = list(map(_of_row, latest))
        elif (directory / "stores.json").is_file():
            runs = _runs_of_stores(directory)
        elif (directory / "page.json").is_file():
            runs = [_best_of_knee(directory)]
        else:
            runs = [_of_directory(directory, {})]
    except (FileNotFoundError, KeyError):
        raise UsageError(f"{directory} cannot be compared; allowed are a finished run, a study with a grid, and since 0.1.2 stores and knee") from None
    except (OSError, ValueError, TypeError) as error:
        raise UsageError(f"{directory} cannot be read: {error}") from None
    if not any(run.counts for run in runs):
        raise UsageError(f"{directory} has no VALID or QUALIFIED run, so it has no figure to compare")
    return runs


def _load(path: Path) -> Any:  # noqa: ANN401 (a file of any kind)
    return dict(json.loads(path.read_text(encoding="utf-8")))


def _of_row(row: study_dir.Row) -> SavedRun:
    summary: Summary = row["summary"] if row["verdict"] in COUNTED else {}
    return SavedRun(row["part"], row["point"], summary, command=row["command"])


def _of_directory(directory: Path, point: Point) -> SavedRun:
    return SavedRun("", point, _load(directory / "summary.json"), command=_command(directory))


def _command(directory: Path) -> str:
    """Empty for a client that ran without the launcher."""
    return _load(directory / "run.json")["command"] if (directory / "run.json").is_file() else ""


def _runs_of_stores(directory: Path) -> list[SavedRun]:
    runs = _load(directory / "stores.json")["runs"]
    return [_of_directory(directory / run, {"store": store}) for store in runs for run in runs[store]]


def _best_of_knee(directory: Path) -> SavedRun:
    page = _load(directory / "page.json")
    search = page["search"]
    if search["best_run"] is None:
        raise ValueError("no rate kept its limit, so repeat knee with a higher one")
    percentile = search["percentile"]
    runs = [page["runs"][at] for at in search["median_runs"]]
    curve = [(run["ops_per_sec"], run["latency_us"][percentile]) for run in runs if not has_missed_rate(run)]
    knee = {"percentile": percentile, "limit_us": search["limit_us"], "curve": curve}
    return SavedRun("", {}, page["runs"][search["best_run"]], knee, _command(directory / str(search["best_run"])))


def _knee_notice(a: dict[str, Any] | None, b: dict[str, Any] | None) -> str:
    if not (a and b):
        raise UsageError("only one side is a result of knee: compare it with another one")
    limit_a, limit_b = (f"{knee['percentile']} below {knee['limit_us'] / 1e3:g} ms" for knee in (a, b))
    if limit_a != limit_b:
        return f"The limits differ: A's figures are those of its highest rate with {limit_a}, and B's with {limit_b}."
    return f"Each side's figures are those of its highest rate with {limit_a}."


def compared(a: list[SavedRun], b: list[SavedRun]) -> dict[str, Any]:
    """Pure: the figures and the differences of the points that both sides have."""
    axes = _varied_axes(a) | _varied_axes(b)
    points_a = _by_point(a, axes)
    points_b = _by_point(b, axes)
    pairs = [(runs, points_b[at]) for at, runs in points_a.items() if at in points_b]
    if not pairs:
        raise UsageError("A and B have no point in common: compare two runs, or two studies with the same axes")
    pairs.sort(key=lambda pair: (pair[0][0].part, [(isinstance(value, str), value) for value in pair[0][0].point.values()]))
    points = [_point(*pair, axes) for pair in pairs]
    summaries = [run.summary for pair in pairs for runs in pair for run in runs]
    notices = [NOT_IN_TURNS]
    if lone := len(points_a.keys() ^ points_b.keys()):
        notices.append(f"Left out: {many(lone, 'point')} that only one side has measured.")
    if faulty := sum(not run.counts for run in (*a, *b)):
        notices.append(f"Left out: {many(faulty, 'INVALID or FAILED run')}.")
    if len(set(map(is_before_0_1_2, summaries))) > 1:
        notices.append("One side's client is of 0.1.1 or older, and overstates the latency.")
    knees = {side: runs[0].knee for side, runs in zip("AB", (a, b)) if runs[0].knee}
    if knees:
        notices.append(_knee_notice(a[0].knee, b[0].knee))
    elif any("rate" in summary["flags"] for summary in summaries):
        notices.append("Where both sides reach an offered rate, only their latencies can differ.")
    differences = _differences([(runs_a[0], runs_b[0]) for runs_a, runs_b in pairs])
    return {
        "ratios": {name: geometric_mean(point["ratios"][name] for point in points) for name in points[0]["ratios"]},
        "points": points,
        "knees": knees,
        # The rate is the result of a search, not a setting.
        "differences": [found for found in differences if not (knees and found["setting"] == "rate")],
        "notices": notices,
        "verdicts": Counter(summary["verdict"] for summary in summaries),
        "workload": workload.line(summaries),
        "caveats": caveats.caption(summaries),
    }


def _varied_axes(runs: list[SavedRun]) -> set[str]:
    """An axis with one value, like store=mine.toml, is a setting of its side."""
    values = {pair for run in runs for pair in run.point.items()}
    return {axis for axis, count in Counter(axis for axis, _ in values).items() if count > 1}


def _along(point: Point, axes: set[str]) -> Point:
    return {axis: value for axis, value in point.items() if axis in axes}


def _by_point(runs: list[SavedRun], axes: set[str]) -> dict[str, list[SavedRun]]:
    has_parts = len({run.part for run in runs}) > 1
    grouped: dict[str, list[SavedRun]] = {}
    for run in runs:
        if run.counts:
            grouped.setdefault(key(run.part if has_parts else "", _along(run.point, axes), 0), []).append(run)
    return grouped


def _point(a: list[SavedRun], b: list[SavedRun], axes: set[str]) -> dict[str, Any]:
    values = {"A": _values(a), "B": _values(b)}
    return {
        "part": a[0].part,
        "point": _along(a[0].point, axes),
        "ratios": {name: median(values["B"][name]) / median(values["A"][name]) for name in values["A"]},
        "values": values,
        "in_doubt": {side: caveats.doubted([run.summary for run in runs]) for side, runs in zip("AB", (a, b))},
    }


def _values(runs: list[SavedRun]) -> dict[str, list[float]]:
    latencies = {f"latency_{name}_us": [run.summary["latency_us"][name] for run in runs] for name in PERCENTILES}
    return {"throughput": [run.summary["ops_per_sec"] for run in runs], **latencies}


def _differences(pairs: list[tuple[SavedRun, SavedRun]]) -> list[dict[str, str | None]]:
    """Each pair of values once. None: that side does not report the setting."""
    found = {}
    for pair in pairs:
        a, b = map(_settings, pair)
        for name in description.differing(a, b):
            found[name, a.get(name), b.get(name)] = {"setting": name, "A": a.get(name), "B": b.get(name)}
    return list(found.values())


def _settings(run: SavedRun) -> Settings:
    """The settings that the summary reports, and the other flags that the run was given."""
    summary = run.summary
    typed = label_with_quoted([*split(run.command), "--server-args", shlex.join(summary.get("server_args", ()))])
    settings = {name: value for name, value in typed.items() if name not in NOT_MEASURED}
    settings |= {"store": workload.store(summary) or "batchkv"} | description.describe(summary)
    if store := summary.get("store"):
        settings["server command"] = store["command"]
    return settings


def main(a: Path, b: Path, options: Options, argv: list[str]) -> int:
    """`argv` follow run-study.sh."""
    sides = {"A": str(a.resolve()), "B": str(b.resolve())}
    command = shlex.join([*installation.STUDY.split(), *argv])
    content = compared(read(a), read(b))
    if (options.studies / (options.name or "compare")).resolve() in (a.resolve(), b.resolve()):
        raise UsageError(f"the result would replace the side {options.name or 'compare'}: give it another --name")
    if options.dry_run:
        note("Both sides are saved results, so there is no run.")
        return 0
    tools.require(builds=False, draws=not options.no_report, no_report_flag="--no-report")
    directory = new_directory(options.studies, options.name or "compare")
    head = {"format_version": FORMAT_VERSION, "command": command, "sides": sides, "in_turns": False}
    write_whole(directory / FILE, json.dumps(head | content, indent=1) + "\n")
    lines = [f"{side}: {path}" for side, path in sides.items()]
    lines += description.difference_lines([(it["setting"], it["A"], it["B"]) for it in content["differences"]])
    lines += [f"{describe(it['point'])}: {_sentence(it['ratios'])}" for it in content["points"] if it["point"]]
    say("\n".join([*lines, *content["notices"], f"the figures are in {directory / FILE}"]))
    if not options.no_report:
        report(directory)
    points = len(content["points"])
    say(_sentence(content["ratios"]) + (f" (geometric means of {points} points)" if points > 1 else ""))
    return 0


def _sentence(ratios: dict[str, float]) -> str:
    return f"B has {ratios['throughput']:.3f} times the throughput of A, and {ratios['latency_p99_us']:.3f} times its p99"
