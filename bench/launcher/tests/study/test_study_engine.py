"""All studies have one set of flags, and those in turns can be resumed."""

from __future__ import annotations

import fcntl
import os
import shlex
import signal
import subprocess
import time
from contextlib import closing
from pathlib import Path

import pytest
from mock_runs import MockRuns

from bench.launcher.common.errors import UsageError
from bench.launcher.common.flag_words import label_of
from bench.launcher.programs.tools import CHECKOUT
from bench.launcher.study.compare_study.compare import Compare
from bench.launcher.study.engine import options
from bench.launcher.study.engine.execution import Execution
from bench.launcher.study.engine.outcome import COMPLAINTS
from bench.launcher.study.engine.series_dir import SeriesDir
from bench.launcher.study.engine.time_limit import run_within
from bench.launcher.study.grid_studies import arguments
from bench.launcher.study.grid_studies.presets import Capacity, definition
from bench.launcher.study.grid_studies.study_dir import StudyDir
from bench.launcher.study.stores_study.stores import Stores

# Each study with its own words, and the runs that it makes with two repetitions of the mock.
SERIES = {
    "compare": (["--keys user", "--keys decimal"], 10),
    "stores": (["batchkv", "--no-trials"], 2),
    "knee": (["--p99", "5.5ms", "--local"], 13),
    "replication-cost": ([], 23),
}
GRIDS = {"sweep": ["tasks=1,2"], "load": []}


def dry_run(*words: object) -> list[str]:
    done = subprocess.run(
        [CHECKOUT / "run-study.sh", *map(str, words), "--dry-run"], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


def interrupt_after(runs: MockRuns, count: int) -> None:
    runs.on_run = lambda _: len(runs.summaries) == count and signal.raise_signal(signal.SIGINT)


@pytest.mark.parametrize("name", [*SERIES, *GRIDS])
def test_a_dry_run_has_the_common_flags_and_those_of_a_run_and_writes_nothing(name: str, tmp_path: Path) -> None:
    own = SERIES[name][0] if name in SERIES else GRIDS[name]
    common = f"--repetitions 2 --secs 7 --name x --no-report --run-limit 9 --studies {tmp_path}/new".split()
    commands = dry_run(name, "--audit", *own, "--theta", 0.5, "--bin-dir", tmp_path, *common)
    labels = [label_of(shlex.split(command)) for command in commands]
    assert len(labels) >= 2 and {(it["secs"], it["theta"], it["audit"]) for it in labels} == {("7", "0.5", "true")}
    assert {it["bin-dir"] for it in labels} == {str(tmp_path)} and not (tmp_path / "new").exists()


@pytest.mark.parametrize(
    ("before", "operands", "run_flags"),
    [
        ("--audit tasks=1", "tasks=1", "--audit"),
        ("--no-verify --local tasks=1", "tasks=1", "--no-verify --local"),
        ("--bin-dir bin tasks=1 --bin-dir=bin", "tasks=1", "--bin-dir bin --bin-dir=bin"),
        ("--launcher mine a -- --quick", "a", "--quick"),
        ("--mix read=1 tasks=1", "tasks=1", "--mix read=1"),
        ("-p recordcount=5 -Pfile redis", "redis", "-p recordcount=5 -Pfile"),
        ("--server-time redis -numClients 4 --theta=0 etcd", "redis etcd", "--server-time -numClients 4 --theta=0"),
        ("--kubernetes kubectl --store redis a", "a", "--kubernetes kubectl --store redis"),
        ("--secs 3 --rep 2 --report a -- --secs 4", "a", "--secs 4"),
    ],
)
def test_a_flag_of_a_run_keeps_its_value_and_takes_no_operand(before: str, operands: str, run_flags: str) -> None:
    assert options.split(before.split(), options.COMMON)[1:] == (operands.split(), run_flags.split())


@pytest.mark.parametrize(
    ("words", "sides", "run_flags"),
    [
        (["main", "--event=1s pause 0 1s", "HEAD"], ["main", "HEAD"], ["--event", "1s pause 0 1s"]),
        (["--client-args=--audit --theta 0", "main"], ["--client-args=--audit --theta 0", "main"], []),
        (["main", "HEAD", "--theta=0 --audit"], ["main", "HEAD", "--theta=0 --audit"], []),
    ],
)
def test_compare_takes_a_flag_with_blanks_for_a_side_only_if_it_lacks_one(
    words: list[str], sides: list[str], run_flags: list[str]
) -> None:
    assert Compare.split(words)[1:] == (sides, run_flags)


@pytest.mark.parametrize("flag", ["--repetitions=2", "--repetitions", "--name", "--dry-run"])
def test_a_flag_of_the_study_after_the_dashes_is_refused_with_its_place(flag: str) -> None:
    with pytest.raises(UsageError, match="put it before --"):
        options.split(["--", "--secs", "1", flag], options.COMMON)


def test_stores_reads_its_machines_and_events_on_both_sides(tmp_path: Path) -> None:
    (tmp_path / "nodes").write_text("a\nb\nc\nd\n")
    flags = ["--hosts-file", str(tmp_path / "nodes"), "--event", "1s kill leader", "--down-after-ms", "77"]
    for words in (flags, ["--", *flags]):
        label = label_of(Stores(["redis-replicated", *words]).planned()[0].words)
        assert [label[name] for name in ("hosts-file", "event", "down-after-ms")] == flags[1::2]


@pytest.mark.parametrize("name", SERIES)
def test_only_an_unfinished_study_with_a_name_is_resumed(name: str, runs: MockRuns) -> None:
    own, total = SERIES[name]

    def new_runs(*words: str, code: int = 0, interrupted_after: int = -1) -> int:
        runs.summaries.clear()
        interrupt_after(runs, interrupted_after)
        assert runs.study(name, *own, "--repetitions", "2", *words) == code
        return len(runs.summaries)

    assert new_runs(code=130, interrupted_after=1) == 1
    assert new_runs() == total
    assert new_runs("--name", "mine", code=130, interrupted_after=1) == 1
    unfinished = (runs.studies / "mine").resolve()
    assert new_runs("--name", "mine") == total - 1 and (runs.studies / "mine").resolve() == unfinished
    assert new_runs("--name", "mine") == total and (runs.studies / "mine").resolve() != unfinished


@pytest.mark.parametrize(
    ("change", "cause"), [("program", "had other programs"), ("flag", "or input files"), ("", "still runs")]
)
def test_a_changed_or_running_study_is_not_resumed(
    change: str, cause: str, runs: MockRuns, capfd: pytest.CaptureFixture
) -> None:
    words = ["batchkv", "--no-trials", "--name", "mine"]
    (runs.programs / "batchkv-server").write_text("old")
    interrupt_after(runs, 1)
    runs.study("stores", *words)
    runs.on_run = print
    if change == "program":
        (runs.programs / "batchkv-server").write_text("newer")
    with (runs.studies / "mine/.lock").open() as lock:
        if not change:
            fcntl.flock(lock, fcntl.LOCK_EX)
        assert runs.study("stores", *words, *["--theta=0"] * (change == "flag")) == 0
    assert len(runs.summaries) == 1 + 3 and f"{cause}, so this one begins anew" in capfd.readouterr().out


def test_a_resumed_study_repeats_the_run_that_ended_it(runs: MockRuns) -> None:
    words = [*SERIES["compare"][0], "--repetitions", "2", "--name", "mine"]
    runs.on_run = lambda summary: len(runs.summaries) == 3 and summary.update(verdict="INVALID", reasons=["told to"])
    assert runs.study("compare", *words) == 1
    assert runs.study("compare", *words) == 0 and len(runs.summaries) == 10 + 1


def test_sigterm_keeps_the_exit_code_of_a_study_in_turns(runs: MockRuns) -> None:
    runs.on_run = lambda _: signal.raise_signal(signal.SIGTERM)
    assert runs.study("stores", "batchkv") == 143


@pytest.mark.parametrize("name", SERIES)
def test_a_run_that_hangs_ends_at_the_limit(name: str, runs: MockRuns, capfd: pytest.CaptureFixture) -> None:
    runs.on_run = lambda _: time.sleep(3600)
    assert runs.study(name, *SERIES[name][0], "--run-limit", "100ms", "--on-failure", "stop") == 1
    assert "it was ended after its limit of 0.1 s" in capfd.readouterr().err


def test_a_limit_for_silence_spares_an_action_that_makes_progress() -> None:
    idle_secs = iter([0, 0, 1])
    assert not run_within(lambda: time.sleep(3600), 0.01, lambda: next(idle_secs))
    assert list(idle_secs) == []


@pytest.mark.parametrize(("theta", "new_runs"), [(0.5, 10 - 1), (0.9, 10)])
def test_an_edited_input_file_begins_a_study_anew(theta: float, new_runs: int, runs: MockRuns, tmp_path: Path) -> None:
    config = tmp_path / "run.toml"
    words = [*SERIES["compare"][0], "--repetitions", "2", "--name", "mine", "--config", str(config)]
    config.write_text("theta = 0.5")
    interrupt_after(runs, 1)
    assert runs.study("compare", *words) == 130
    config.write_text(f"theta = {theta}")
    runs.on_run = print
    assert runs.study("compare", *words) == 0 and len(runs.summaries) == 1 + new_runs


def test_a_study_below_a_link_has_the_same_path_when_it_is_resumed(tmp_path: Path) -> None:
    (tmp_path / "link").symlink_to(tmp_path)
    paths = []
    for _ in range(2):
        with closing(SeriesDir(tmp_path / "link", "mine", True, "flags", "programs")) as folder:
            paths.append(folder.path)
    assert paths[0] == paths[1]


def test_a_name_does_not_pass_between_a_grid_and_a_series(runs: MockRuns) -> None:
    grid = definition(arguments.parse(["sweep", "tasks=1"]), Capacity(2, 0, cuts=False))
    StudyDir(runs.studies, "grid", grid)
    assert runs.study("stores", "batchkv", "--name", "series") == 0
    assert [runs.study("stores", "batchkv", "--name", name) for name in ("grid", "commits")] == [2, 2]
    assert not (runs.studies / "grid").is_symlink()
    with pytest.raises(UsageError, match="has a study without a grid"):
        StudyDir(runs.studies, "series", grid)


def test_a_grid_replaces_no_files_of_another_directory(tmp_path: Path) -> None:
    grid = definition(arguments.parse(["sweep", "tasks=1"]), Capacity(2, 0, cuts=False))
    for name, file in (("mine", "results.csv"), ("prepared", "ceilings.json")):
        (tmp_path / name).mkdir()
        (tmp_path / name / file).write_text("{}")
    with pytest.raises(UsageError, match=r"would replace .*results\.csv"):
        StudyDir(tmp_path, "mine", grid)
    assert [path.name for path in (tmp_path / "mine").iterdir()] == ["results.csv"]
    assert StudyDir(tmp_path, "prepared", grid).rows == []


def test_an_unbuilt_store_does_not_keep_the_others_from_running(runs: MockRuns, tmp_path: Path) -> None:
    (tmp_path / "mine.toml").write_text('protocol = "redis"\ncommand = "./absent {port}"\nfiles = ["absent"]')
    runs.on_run = lambda summary: len(runs.summaries) != 1 and summary.update(verdict="INVALID", reasons=["no server"])
    assert runs.study("stores", "batchkv", str(tmp_path / "mine.toml"), "--no-trials", "--repetitions", "1") == 1
    # The first run of each store, after the one that tries the load of the unbuilt store.
    assert len(runs.summaries) == 3


def test_stores_refuses_a_load_that_it_cannot_bound(runs: MockRuns) -> None:
    """The mock predicts the client's settings, as a study with --launcher does, so their units stay unread."""
    assert runs.study("stores", "batchkv", "--no-trials", "--batch-size", "1k") == 2


def test_an_interrupted_run_leaves_no_password_and_no_earlier_result(tmp_path: Path) -> None:
    launcher = tmp_path / "launcher"
    launcher.write_text(f"#!/bin/sh\necho redis://u:secret@kv >&2\nkill -INT {os.getpid()}\nexec sleep 3600\n")
    launcher.chmod(0o755)
    execution = Execution(launcher, [], tmp_path / "logs", None)
    (tmp_path / "logs/latest").symlink_to(tmp_path)
    with pytest.raises(KeyboardInterrupt):
        run_within(lambda: execution.execute(print), 3600)
    complaints = (tmp_path / "logs" / COMPLAINTS).read_text()
    assert "@kv" in complaints and "secret" not in complaints and not (tmp_path / "logs/latest").exists()
