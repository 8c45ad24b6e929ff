"""The results of a study: verdicts, figures, intervals, and the files of its directory."""

from __future__ import annotations

import csv
import json
import statistics
from dataclasses import replace
from pathlib import Path

import pytest
from test_study_plan import EXAMPLE

from bench.launcher.common.errors import LaunchError
from bench.launcher.study.analysis.intervals import estimate, interval
from bench.launcher.study.analysis.metrics import METRICS
from bench.launcher.study.engine.outcome import COMPLAINTS, Outcome
from bench.launcher.study.engine.progress import duration
from bench.launcher.study.grid_studies import study_dir
from bench.launcher.study.grid_studies.plan import Run
from bench.launcher.study.grid_studies.point_texts import result
from bench.launcher.study.grid_studies.study_dir import Row, StudyDir


def summary(verdict: str, ops_per_sec: float) -> dict:
    """A summary in the client's format."""
    answered = {"gets": 40, "hits": 40, "puts": 9, "deletes": 0}
    return {
        "verdict": verdict,
        "ops_per_sec": ops_per_sec,
        "measured_secs": 2.0,
        "hit_rate": None,
        "latency_us": {"mean": 2.0, "p50": 1.0, "p95": 3.0, "p99": 4.0, "p999": 5.0},
        "per_server": [{"share": share, "expected_share": share / 2, "answered": answered} for share in (0.25, 0.75)],
        "errors": 1,
        "unknown_ops": 1,
        "verify_failures": 3,
        "nodes": [{"usage": {"process_cpu_secs": secs}} for secs in (0.5, 1.5)],
        "bytes_sent": 10e6,
        "bytes_received": 30e6,
    }


def row(run: Run, verdict: str, ops_per_sec: float = 1e6) -> Row:
    values = {
        "format_version": 1,
        "study": "example",
        "part": run.part,
        "point": run.point,
        "repetition": run.repetition,
        "order": run.order,
        "command": EXAMPLE.command(run),
        "verdict": verdict,
        "failure": None,
        "summary": None if verdict == "FAILED" else summary(verdict, ops_per_sec),
    }
    return {name: values.get(name, "") for name in study_dir.KEYS}


def test_the_interval_is_that_of_the_tables() -> None:
    # t(0.975, 2) = 4.30265; the mean is 2 and its standard error 1 / sqrt(3).
    assert interval([1.0, 2.0, 3.0]) == pytest.approx((2 - 4.30265 / 3**0.5, 2 + 4.30265 / 3**0.5), rel=1e-5)
    # t(0.975, 194) = 1.97228 and t(0.975, 3) = 3.18245.
    for count, t in ((195, 1.97228), (4, 3.18245)):
        values = [9.0 if i % 2 == 0 else 9.5 for i in range(count)]
        low, high = interval(values)
        assert high - low == pytest.approx(2 * t * statistics.stdev(values) / count**0.5, rel=1e-4)


def test_an_estimate_holds_the_median_and_nothing_below_zero() -> None:
    assert estimate([5.0]) == {"median": 5.0, "low": None, "high": None, "n": 1}
    assert estimate([4.0, 1.0, 2.0, 3.0])["median"] == 2.5
    assert estimate([0.0, 1.0, 5.0])["low"] == 0.0
    assert estimate([10.0] * 12 + [0.0] * 8)["high"] == 10.0


def test_figures_are_found_or_left_out() -> None:
    found = {name: metric.of(summary("VALID", 1e6)) for name, metric in METRICS.items()}
    assert {name: value for name, value in found.items() if value is not None} == {
        "throughput": 1e6,
        "latency_mean_us": 2.0,
        "latency_p50_us": 1.0,
        "latency_p95_us": 3.0,
        "latency_p99_us": 4.0,
        "latency_p999_us": 5.0,
        "hottest_server_share": 0.75,
        "hottest_server_expected_share": 0.375,
        "bytes_per_op": 20.0,
        "cpu_ns_per_op": 1000.0,
        "failure_rate": 0.05,
        "hottest_server_load": 1.5,
    }
    assert [metric.of({}) for metric in METRICS.values()] == [None] * len(METRICS)


@pytest.mark.parametrize(
    ("recoveries", "name", "value"),
    [
        ([0.5, 2.0], "recovery_secs", 2.0),
        ([0.5, None], "recovery_secs", None),
        ([0.5], "longest_pause_secs", 1.5),
        ([0.5], "wrong_values", 3.0),
        ([0.5], "unknown_ops", 1.0),
        ([], "failed_ops", None),
    ],
)
def test_the_cost_of_events_is_that_of_invalid_runs_too(recoveries: list, name: str, value: float | None) -> None:
    events = [{"recovery_secs": secs} for secs in recoveries]
    run = summary("INVALID", 1e6) | {"events": events, "cluster": {"retries": {"longest_pause_secs": 1.5}}}
    assert METRICS[name].of(run) == value and METRICS[name].of_invalid


@pytest.mark.parametrize(
    ("code", "verdict", "role", "expected"),
    [
        (0, "VALID", None, ("VALID", None)),
        (0, "QUALIFIED", None, ("QUALIFIED", None)),
        (1, "INVALID", "client", ("INVALID", None)),
        (1, "INVALID", None, ("INVALID", None)),
        (1, "INVALID", "server", ("FAILED", "node0 ended with exit code 137")),
        (1, "VALID", "server", ("FAILED", "node0 ended with exit code 137")),
        (1, None, None, ("FAILED", "words for people")),
        (0, None, None, ("FAILED", "it left no summary.json with a verdict")),
    ],
)
def test_how_a_run_counts(code: int, verdict: str | None, role: str | None, expected: tuple, tmp_path: Path) -> None:
    (tmp_path / "run").mkdir()
    (tmp_path / "latest").symlink_to("run")
    (tmp_path / COMPLAINTS).write_text("words for people\n")
    failures = [{"node": "node0", "role": role, "reason": "ended with\nexit code 137"}] if role else []
    (tmp_path / "run/run.json").write_text(json.dumps({"failures": failures}))
    if verdict:
        (tmp_path / "run/summary.json").write_text(json.dumps(summary(verdict, 1e6)))
    assert Outcome.of(code, tmp_path).judge() == expected


def test_a_complete_last_line_counts_without_its_line_feed(tmp_path: Path) -> None:
    folder = StudyDir(tmp_path, "example", EXAMPLE)
    first, second, *_ = folder.pending(retry_failed=False)
    folder.add(row(first, "VALID"))
    folder.lock.close()
    file = tmp_path / "example/results.jsonl"
    file.write_text("\n" + file.read_text().rstrip())
    StudyDir(tmp_path, "example", EXAMPLE).add(row(second, "VALID"))
    assert [each["order"] for each in study_dir.read(file.read_bytes())[0]] == [0, 1]


def test_a_slow_run_has_a_fitting_unit() -> None:
    run = EXAMPLE.runs()[0]
    lines = [result(row(run, "VALID") | {"summary": summary("VALID", rate)}) for rate in (80, 1450, 2e6)]
    assert [line.partition("VALID ")[2] for line in lines] == ["80 ops/s", "1.45 k ops/s", "2.000 M ops/s"]


def test_a_study_goes_on_where_it_stopped(tmp_path: Path) -> None:
    folder = StudyDir(tmp_path, "example", EXAMPLE)
    runs = folder.pending(retry_failed=False)
    assert len(runs) == 12
    folder.add(row(runs[0], "VALID"))
    folder.add(row(runs[1], "FAILED"))
    folder.lock.close()
    with (tmp_path / "example" / "results.jsonl").open("a") as results:
        results.write('{"format_ver')  # a kill cut the line off
    folder = StudyDir(tmp_path, "example", EXAMPLE)
    assert [row["verdict"] for row in folder.rows] == ["VALID", "FAILED"]
    assert folder.pending(retry_failed=False) == runs[2:]
    assert folder.pending(retry_failed=True) == runs[1:]
    folder.add(row(runs[1], "VALID"))
    folder.lock.close()
    # Of two lines of the same run the later one counts.
    assert [row["verdict"] for row in StudyDir(tmp_path, "example", EXAMPLE).rows] == ["VALID", "VALID"]


def test_a_study_whose_runs_are_in_another_order_goes_on_too() -> None:
    runs = EXAMPLE.runs()
    known = {run.key: order for order, run in enumerate(reversed(runs[6:]))}
    pending = EXAMPLE.pending(known)
    assert [run.key for run in pending] == [run.key for run in runs[:6]]
    assert [run.order for run in pending] == [6, 7, 8, 9, 10, 11]


def test_another_definition_is_refused_once_there_are_runs(tmp_path: Path) -> None:
    other = replace(EXAMPLE, repetitions=2)
    StudyDir(tmp_path, "example", other).lock.close()
    folder = StudyDir(tmp_path, "example", EXAMPLE)
    folder.add(row(EXAMPLE.runs()[0], "VALID"))
    folder.lock.close()
    with pytest.raises(LaunchError, match=r"repetitions 3 and not 2.*--name"):
        StudyDir(tmp_path, "example", other)


def test_a_damaged_line_is_named() -> None:
    line = json.dumps(row(EXAMPLE.runs()[0], "VALID")).encode()
    with pytest.raises(ValueError, match="line 2: missing field `format_version`"):
        study_dir.read(line + b"\n{}\n")
    assert study_dir.read(line + b"\n" + line[:-1]) == ([json.loads(line)], len(line) + 1)


def test_invalid_and_failed_runs_stay_out_of_the_curves() -> None:
    point = EXAMPLE.points[0][1]
    runs = [run for run in EXAMPLE.runs() if run.point == point]
    rows = [row(run, *of) for run, of in zip(runs, (("VALID", 10.0), ("QUALIFIED", 20.0), ("INVALID", 90.0)))]
    found = study_dir.overview("example", EXAMPLE, rows)
    assert (found["runs_done"], found["runs_total"], found["complete"], len(found["points"])) == (3, 12, False, 4)
    assert found["axes"][0] == {"name": "batch-size", "values": [64, 256]}
    first = found["points"][0]
    assert [first[name] for name in ("valid", "qualified", "invalid", "failed")] == [1, 1, 1, 0]
    assert (first["metrics"]["throughput"]["median"], first["metrics"]["throughput"]["n"]) == (15.0, 2)
    assert first["metrics"]["failure_rate"]["n"] == 3
    assert study_dir.overview("example", EXAMPLE, [row(runs[0], "FAILED")])["points"][0]["metrics"] == {}


def test_the_table_has_a_cell_in_each_column() -> None:
    runs = EXAMPLE.runs()
    first, second = csv.DictReader(study_dir.table([row(runs[0], "VALID"), row(runs[1], "FAILED")]).splitlines())
    assert (first["throughput"], second["throughput"], second["verdict"]) == ("1000000", "", "FAILED")
    assert first["window"] == str(runs[0].point["window"])
    assert second["command"].startswith("./run-cluster.sh --batch-size")


def test_progress_is_told_in_words() -> None:
    run = Run(0, "grid", {"tasks": 8}, repetition=0)
    assert result(row(run, "VALID", 2.5e6)) == "tasks 8, repetition 1: VALID 2.500 M ops/s"
    assert result(row(run, "FAILED") | {"failure": "disk full"}) == "tasks 8, repetition 1: FAILED: disk full"
    assert [duration(secs) for secs in (0.4, 1, 80, 100, 7200)] == ["0 seconds", "1 second", "80 seconds", "2 minutes", "2 hours"]
