"""Whole studies with a stand-in for run-cluster.sh, which ends its runs as each test tells it to."""

from __future__ import annotations

import json
import subprocess
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import pytest

from bench.launcher.study.engine.outcome import Outcome

CHECKOUT = Path(__file__).resolve().parents[4]
LAUNCHER = Path(__file__).resolve().parents[1] / "data" / "study_launcher.sh"
PATIENCE_SECS = 240

pytestmark = pytest.mark.full


@dataclass
class Studies:
    """The directory of a test's studies."""

    path: Path

    def sweep(self, *words: str, code: int = 0, nodes: int = 0, study: str = "sweep") -> subprocess.CompletedProcess[str]:
        fixed = ("--pause", "0", "--no-report", "--launcher", str(LAUNCHER), "--studies", str(self.path))
        command = [str(CHECKOUT / "run-study.sh"), study, "--name", "sweep", *words, *fixed, "--", "--bin-dir", str(self.path)]
        if nodes:
            # The stand-in contacts none of them.
            (self.path / "nodes").write_text("127.0.0.1\n" * nodes)
            command += ["--hosts-file", str(self.path / "nodes")]
        done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_SECS, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return done

    @property
    def rows(self) -> list[dict]:
        return [json.loads(line) for line in (self.path / "sweep" / "results.jsonl").read_text().splitlines()]

    @property
    def overview(self) -> dict:
        return json.loads((self.path / "sweep" / "study.json").read_text())


@pytest.fixture
def studies(tmp_path: Path) -> Studies:
    return Studies(tmp_path)


def test_every_end_of_a_run_is_kept_with_its_reason(studies: Studies) -> None:
    done = studies.sweep("workload=good,careful,wrong,dying", "--repetitions", "2", code=1)
    assert done.stdout.endswith("2 VALID, 2 QUALIFIED, 2 INVALID, 2 FAILED\n") and "\x1b" not in done.stdout
    rows = {row["point"]["workload"]: row for row in studies.rows}
    verdicts = {"good": "VALID", "careful": "QUALIFIED", "wrong": "INVALID", "dying": "FAILED"}
    assert {name: row["verdict"] for name, row in rows.items()} == verdicts
    assert rows["dying"]["failure"] == "node0 ended with exit code 137"
    assert rows["wrong"]["reasons"] == ["told to"]
    good = rows["good"]
    assert (good["summary"]["ops_per_sec"], good["commit"], good["files"]) == (1000, "abc", f"runs/{good['order']}/run")
    assert (studies.overview["complete"], studies.overview["runs_done"]) == (True, 8)
    assert len((studies.path / "sweep" / "results.csv").read_text().splitlines()) == 9


def test_a_run_that_hangs_is_ended_with_all_that_it_started(studies: Studies) -> None:
    studies.sweep("workload=hanging", "--repetitions", "1", "--run-limit", "500ms", code=1)
    assert studies.rows[0]["failure"] == "it was ended after its limit of 0.5 s"
    # Waits for the lock, which the killed processes have as long as they live.
    studies.sweep("workload=hanging", "--repetitions", "1", code=1)
    lines = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it may end meanwhile
            lines.append((process / "cmdline").read_bytes())
    assert not [line for line in lines if str(studies.path).encode() in line]


def test_a_study_stops_at_a_failure_if_asked_and_goes_on(studies: Studies) -> None:
    words = ("workload=dying-once", "--on-failure", "stop")
    assert "stopped at a run that failed; 1 of 3 runs are kept" in studies.sweep(*words, code=1).stderr
    studies.sweep(*words, "--retry-failed")
    assert studies.overview["points"][0]["valid"] == 3
    assert len(studies.rows) == 4  # the failure stays in the file


def test_flags_that_the_launcher_refuses_end_the_study_without_a_result(studies: Studies) -> None:
    done = studies.sweep("workload=refused", code=2)
    assert "the flags of a run are refused: run-cluster.sh: --workload refused" in done.stderr
    assert studies.rows == []


def test_a_failure_of_ssh_leaves_the_runs_pending(studies: Studies) -> None:
    said = studies.sweep("workload=unreachable-once", code=1).stderr
    assert said.startswith("run-study.sh: node1 (client on far): ssh failed: timed out\nthe cure\n0 of 3 runs are kept")
    assert said in (studies.path / "sweep" / "study.log").read_text()
    assert "3 of 3 runs to do" in studies.sweep("workload=unreachable-once").stdout


@pytest.mark.parametrize("role", ["server", "client"])
def test_a_finished_study_does_not_pass_for_one_of_other_programs(studies: Studies, role: str) -> None:
    program = studies.path / f"batchkv-{role}"
    program.write_text("old")
    assert "the runs take about" in studies.sweep("workload=good").stdout
    assert "Nothing was measured now" in studies.sweep("workload=good").stdout
    program.write_text("new")
    done = studies.sweep("workload=good", code=2)
    assert f"the {role} program differs" in done.stderr and "--name sweep-2" in done.stderr and "VALID" not in done.stdout
    assert "3 of 3 runs to do" in studies.sweep("workload=good", "--name", "sweep-2").stdout


def test_points_that_do_not_fit_wait_for_more_nodes(studies: Studies) -> None:
    words = ("servers=1,3,5", "workload=good", "--repetitions", "1")
    assert "left out 1 of 3 points, which do not fit 4 nodes: servers 5" in studies.sweep(*words, nodes=4).stderr
    assert studies.overview["complete"] and [each["point"]["servers"] for each in studies.overview["left_out"]] == [5]
    studies.sweep(*words, nodes=6)
    assert sorted(row["order"] for row in studies.rows) == [0, 1, 2] and studies.rows[-1]["point"]["servers"] == 5
    assert "resume it on its original nodes" in studies.sweep(*words, nodes=4, code=1).stderr


def test_a_study_that_began_with_p_mod_n_resumes_with_it(studies: Studies) -> None:
    words = ("theta=0,1", "servers=2", "workload=good", "--repetitions", "1")
    studies.sweep(*words, "placement=modulo", study="skew")
    # The files of a launcher that has no placement, after the first run.
    overview, first = studies.overview, studies.rows[0]
    del overview["definition"]["default_placement"], overview["definition"]["parts"][0]["axes"][-1], first["point"]["placement"]
    (studies.path / "sweep" / "study.json").write_text(json.dumps(overview))
    (studies.path / "sweep" / "results.jsonl").write_text(json.dumps(first) + "\n")
    assert "1 of 2 runs to do" in studies.sweep(*words, study="skew").stdout
    assert "--placement modulo" in studies.rows[1]["command"]
    assert "0 of 2 runs to do" in studies.sweep(*words, study="skew").stdout


def test_another_study_of_the_same_name_is_refused(studies: Studies) -> None:
    studies.sweep("workload=good")
    said = studies.sweep("workload=good", "--repetitions", "2", code=1).stderr
    assert "repetitions 3 and not 2" in said and "--name" in said
    assert len(studies.rows) == 3


def test_a_finished_study_takes_more_repetitions(studies: Studies) -> None:
    studies.sweep("workload=good")
    earlier = studies.rows
    studies.sweep("workload=good", "--repetitions", "4")
    assert studies.rows[:3] == earlier
    assert [row["seed"] for row in studies.rows] == [1, 2, 3, 4]


def test_a_failure_without_a_kind_in_an_older_launchers_record_counts_as_failed(tmp_path: Path) -> None:
    (tmp_path / "run.json").write_text('{"failures": [{"node": "node0", "role": "server", "reason": "ended with exit code 137"}]}')
    outcome = Outcome.of(1, tmp_path)
    outcome.require_result()
    assert outcome.has_failed_server and outcome.judge() == ("FAILED", "node0 ended with exit code 137")
