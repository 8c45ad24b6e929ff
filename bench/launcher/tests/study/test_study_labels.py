"""Runs that are not what their labels say, the gate of `compare`, and passwords."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench.launcher.common.flag_words import label_of, split
from bench.launcher.common.passwords import hidden
from bench.launcher.study.analysis import description
from bench.launcher.study.analysis.description import Labelled, Mislabelled
from bench.launcher.study.compare_study import conclusion
from bench.launcher.study.compare_study.sides import Side, common_load, with_equal_load, with_same_base
from bench.launcher.study.engine import measurement
from bench.launcher.study.engine.series_dir import new_directory
from bench.launcher.study.grid_studies import arguments, labels, presets


def run(words: str, chooser: str = "zipf", theta: str = "0.99", commit: str = "abc", **flags: str) -> Labelled:
    summary = {"flags": {"tasks": "8", "threads": "2"} | flags, "workload": {"chooser": chooser, "theta": theta}, "commit": commit}
    return Labelled(words, label_of(split(words)), description.describe(summary))


def check(first: Labelled, second: Labelled) -> None:
    description.check_label(second)
    description.check_differ(first, second)
    description.check_no_more(first, second)


@pytest.mark.parametrize(
    ("first", "second", "said"),
    [
        (run("--tasks 8"), run("--client-args '-numClients 4'"), "labelled tasks 4, but ran with tasks 8"),
        (run("--theta 0.5", "uniform"), run("--theta 0.99", "uniform"), "should differ in theta"),
        (run("--ack all"), run("--ack leader"), "should differ in ack"),
        (run(""), run("--tasks 8"), "should differ in tasks"),
        (run("--tasks 8"), run("--tasks 4", tasks="4", commit="def"), "commit abc"),
    ],
)
def test_wrong_labels_are_refused(first: Labelled, second: Labelled, said: str) -> None:
    with pytest.raises(Mislabelled, match=said):
        check(first, second)


def test_consequences_new_fields_units_and_equal_labels_are_accepted() -> None:
    check(run("--tasks 8"), run("--tasks 1", tasks="1", threads="1", added="1"))
    check(run("--tasks 8"), run("--tasks 1k", tasks="1000"))
    check(run("--tasks 8"), run("--tasks=8"))


def check_points(*words: str) -> None:
    labels.check_points(presets.definition(arguments.parse(list(words)), presets.Capacity(cores=2, nodes=0, cuts=False)))


@pytest.mark.parametrize(
    "line",
    [
        "'server-args=--max-memory 1G;--max-memory 2G' -- --max-memory 3G",
        "tasks=1,2 'client-args=--tasks 4;--tasks 8'",
        "'client-args=--seed 5;--seed 6'",
    ],
)
def test_an_overridden_axis_is_refused_before_any_run(line: str) -> None:
    with pytest.raises(Mislabelled, match="would run with"):
        check_points("sweep", *split(line))


@pytest.mark.parametrize("name", sorted(presets.PRESETS.keys() - {"sweep"}))
def test_no_named_study_overrides_its_axes(name: str) -> None:
    check_points(name)


def test_a_study_is_not_continued_with_another_server() -> None:
    with pytest.raises(Mislabelled, match="server program"):
        labels.check_programs({"server": "new"}, [{"summary": {"programs": {"server": "old"}}}])


@pytest.mark.parametrize(
    ("rates", "p99", "code"), [((100, 100), 2, 0), ((80, 80), 2, 1), ((100, 100), 128, 1), ((2, 12), 2, 3)]
)
def test_the_gate_passes_only_what_it_has_seen(rates: tuple[int, int], p99: int, code: int) -> None:
    def summary(rate: int, p99: int) -> dict:
        return {"ops_per_sec": rate, "latency_us": {"p50": 1, "p99": p99}}

    runs = [each for rate in rates for each in (summary(100, 2), summary(rate, p99), summary(rate, p99), summary(100, 2))]
    assert conclusion.conclude(runs, 0.03, None)[1] == code


def test_each_checkout_builds_in_its_own_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CARGO_TARGET_DIR", "shared")
    (tmp_path / "latest").mkdir()
    launcher = tmp_path / "run-cluster.sh"
    launcher.write_text("""#!/bin/sh\nprintf '{"verdict": "VALID", "built": "%s"}' "$CARGO_TARGET_DIR" >"$3/latest/summary.json"\n""")
    launcher.chmod(0o755)
    assert measurement.run_cluster(launcher, [], tmp_path)["built"] == str(tmp_path / "target")


def test_earlier_files_are_kept(tmp_path: Path) -> None:
    (tmp_path / "knee").mkdir()
    for text in "abc":
        (tmp_path / "knee" / "result").write_text(text)
        assert new_directory(tmp_path, "knee").samefile(tmp_path / "knee")
    assert sorted(path.read_text() for path in tmp_path.glob("knee-*/result")) == ["a", "b", "c"]


@pytest.mark.parametrize("user", [":secret", "me:se@cr/et", "me:se cret", "secret"])
def test_passwords_are_hidden(user: str) -> None:
    said = hidden(f"redis://a:1 and redis://{user}@b:2/0 fail")
    assert "se" not in said and "et" not in said and said.startswith("redis://a:1 and") and said.endswith("***@b:2/0 fail")


def test_each_repetition_is_checked_against_its_own_seed() -> None:
    study = presets.definition(arguments.parse(["sweep", "tasks=2"]), presets.Capacity(cores=2, nodes=0, cuts=False))

    def row(repetition: int, seed: int) -> dict:
        summary = {"flags": {"tasks": "2", "seed": str(seed)}}
        return {"part": "grid", "point": {"tasks": 2}, "repetition": repetition, "verdict": "VALID", "summary": summary}

    labels.check(study, row(1, seed=2), [row(0, seed=1)])
    with pytest.raises(Mislabelled, match="labelled seed 2, but ran with seed 1"):
        labels.check(study, row(1, seed=1), [row(0, seed=1)])


def test_a_client_may_fit_its_tasks_to_a_bound_on_a_cluster() -> None:
    bound = {"in-flight": "1024"}
    single = run("", tasks="128", window="1", **bound)
    fitted = {"cluster-load": "true"}
    check(single, run("", tasks="1", window="1024", **bound, **fitted))
    with pytest.raises(Mislabelled, match="with tasks 128"):
        check(single, run("", tasks="1", window="1024", **bound))
    with pytest.raises(Mislabelled, match="with in-flight 1024"):
        check(single, run("", tasks="1", window="1024", **{"in-flight": "512"}, **fitted))


def test_two_fitted_loads_differ_only_between_points() -> None:
    def fitted(label: str, tasks: str, in_flight: str) -> Labelled:
        return run(label, tasks=tasks, **{"in-flight": in_flight, "cluster-load": "true"})

    small = fitted("--in-flight 1024", "1", "1024")
    check(small, fitted("--in-flight 32768", "2", "32768"))
    with pytest.raises(Mislabelled, match="with tasks 1"):
        check(small, fitted("--in-flight 1024", "2", "1024"))


def test_only_a_default_load_may_change_with_the_point() -> None:
    default = {"default-load": "true", "batch-size": "2048"}
    named = {"batch-size": "64", "tasks": "128"}
    check(run("", **default), run("--batch-size 64", **named))
    check(run("-numClients 8", **{"in-flight": "80"}), run("-numClients 4", tasks="4", **{"in-flight": "40"}))
    for first, second in ((run(""), run("--batch-size 64", **named)), (run("", **default), run("", tasks="4", **default))):
        with pytest.raises(Mislabelled, match="with tasks 8"):
            check(first, second)


@pytest.mark.parametrize(
    ("other", "added"),
    [("--window 2", True), ("--tasks 8", True), ("--tasks 128 --batch-size 8192", False), ("--engine dashmap", False)],
)
def test_a_side_with_one_flag_for_the_load_differs_in_that_flag_alone(other: str, added: bool) -> None:
    sides = {"A": Side(["--local"], None), "B": Side(other.split(), None)}
    assert ("batch-size" in with_same_base(sides, [])["A"].label) == added


def test_a_commit_that_does_not_bound_the_courses_flags_gets_the_other_sides_bound() -> None:
    flags = {"tasks": "4", "batch-size": "16", "window": "1"}
    pilots = {
        name: {"flags": flags | {"in-flight": bound}, "clients": 1, "per_server": []}
        for name, bound in (("A", "none"), ("B", "64"))
    }
    equal = with_equal_load({"A": Side([]), "B": Side([])}, ["-numClients", "4", "-batchSize", "16"], pilots)
    assert equal["A"].bound == equal["B"].bound == ("--in-flight", "64")


def test_the_standard_job_is_no_part_of_a_stored_definition() -> None:
    study = presets.definition(arguments.parse(["data-sizes"]), presets.Capacity(cores=2, nodes=0, cuts=False))
    assert "8192" in study.command(study.runs()[0]) and "8192" not in str(study.to_json())


@pytest.mark.parametrize(("other", "is_standard"), [("--window 2", True), ("--cache", False), ("--tasks 2 --batch-size 8", False)])
def test_a_point_with_one_flag_for_the_load_differs_in_that_flag_alone(other: str, is_standard: bool) -> None:
    study = presets.definition(arguments.parse(["sweep", f"client-args=--verify;{other}"]), presets.Capacity(cores=2, nodes=0, cuts=False))
    assert {"--batch-size 8192" in study.command(each) for each in study.runs()} == {is_standard}


@pytest.mark.parametrize("flag", ["--window 2", "--rate 100"])
def test_a_flag_may_lift_the_bound_of_the_courses_load(flag: str) -> None:
    bounded = run("-numClients 8", **{"in-flight": "80"})
    description.check_no_more(bounded, run(f"-numClients 8 {flag}", **{"in-flight": "none"}))


def test_a_cache_is_not_loaded() -> None:
    description.check_no_more(run("", load="true"), run("--cache", load="false"))


@pytest.mark.parametrize(("named", "tasks"), [({}, ["--tasks", "128"]), ({"rate": "500"}, []), ({"in-flight": "512"}, [])])
def test_compare_equalises_the_tasks_only_if_they_decide_the_load(named: dict[str, str], tasks: list[str]) -> None:
    sides = {name: Side([]) for name in "AB"}
    pilots = {name: {"flags": {"tasks": count, "batch-size": "64", **named}} for name, count in (("A", "128"), ("B", "2"))}
    assert common_load(sides, [], pilots)[:2] == tasks
