"""The results of the first release, which lack all later keys, still give reports and comparisons."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from support import CHECKOUT, RUN_SECS_MAX

# The keys of the first release's summary.json, and those of each of its servers.
FIRST_KEYS = (
    "format_version", "run", "verdict", "reasons", "findings", "checked", "ops_per_sec", "reads_per_sec", "writes_per_sec",
    "hit_rate", "verified", "verify_failures", "errors", "unknown_ops", "measured_secs", "pacing", "latency_us",
    "latency_parts_us", "in_progress_mean", "littles_law_ratio", "offered", "per_server", "cluster", "bytes_sent",
    "bytes_received", "framing_bytes", "reference_answers", "linearizability", "audit", "hottest_server", "counts", "nodes",
    "busiest_worker", "clock", "clients", "workload", "flags", "host", "commit",
)  # fmt: skip
FIRST_SERVER_KEYS = (
    "address", "ops_per_sec", "median_ops_per_sec", "share", "expected_share", "partitions_share", "answered", "unknown",
    "told",
)  # fmt: skip
FINDINGS = [{"rule": "stalled", "reason": "server 0 stood still"}]


def of_first_release(summary: dict, verdict: str) -> dict:
    old = {key: summary[key] for key in FIRST_KEYS if key in summary}
    old["per_server"] = [{key: server[key] for key in FIRST_SERVER_KEYS if key in server} for server in old["per_server"]]
    return old | {"verdict": verdict, "findings": FINDINGS, "reasons": [finding["reason"] for finding in FINDINGS]}


def copy_as_old_run(run_dir: Path, copy: Path, verdict: str) -> Path:
    shutil.copytree(run_dir, copy, ignore=shutil.ignore_patterns("report.html"))
    summary = json.loads((copy / "summary.json").read_text())
    (copy / "summary.json").write_text(json.dumps(of_first_release(summary, verdict)))
    return copy


def succeed(*command: object) -> str:
    environment = os.environ | {"BATCHKV_SVG_ONLY": "1"}
    done = subprocess.run(
        list(map(str, command)), cwd=CHECKOUT, env=environment, capture_output=True, text=True, timeout=RUN_SECS_MAX, check=False
    )
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


def report_of(directory: Path) -> str:
    succeed(sys.executable, "-m", "plots.report", directory)
    return (directory / "report.html").read_text()


@pytest.mark.parametrize("verdict", ["QUALIFIED", "INVALID"])
def test_an_old_run_has_a_report(run_dir_with_report: Path, tmp_path: Path, verdict: str) -> None:
    page = report_of(copy_as_old_run(run_dir_with_report, tmp_path / "old", verdict))
    assert "server 0 stood still" in page
    assert ("Caveat: a server stalled." in page) == (verdict == "QUALIFIED")


def test_an_old_study_has_a_report(study_dir: Path, tmp_path: Path) -> None:
    content = json.loads((study_dir / "study.json").read_text())
    content["points"] = content["points"][:2]
    (tmp_path / "study.json").write_text(json.dumps(content))
    rows = [json.loads(line) for line in (study_dir / "results.jsonl").read_text().splitlines()]
    for row in rows:
        if row["summary"]:
            row |= {"verdict": "QUALIFIED", "summary": of_first_release(row["summary"], "QUALIFIED")}
    (tmp_path / "results.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    assert "Caveat: a server stalled." in report_of(tmp_path)


def test_an_old_run_is_compared_with_a_new_one(run_dir_with_report: Path, tmp_path: Path) -> None:
    old = copy_as_old_run(run_dir_with_report, tmp_path / "old", "QUALIFIED")
    said = succeed(CHECKOUT / "run-study.sh", "compare", old, run_dir_with_report, "--studies", tmp_path)
    assert "overstates the latency" in said and (tmp_path / "compare/report.html").is_file()
