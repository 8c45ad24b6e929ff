"""Studies before they run: command lines, axes, named studies, and the commands of their runs."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from bench.launcher.common.errors import UsageError
from bench.launcher.study.grid_studies import arguments, presets
from bench.launcher.study.grid_studies.axes import parse_axes, points, text_of
from bench.launcher.study.grid_studies.plan import Definition, Run
from bench.launcher.study.grid_studies.presets import Capacity

LAPTOP = Capacity(cores=2, nodes=0, cuts=True)
EXAMPLE = Definition(
    kind="sweep",
    title="Example",
    parts={"grid": {"batch-size": [64, 256], "window": [1, 2]}},
    repetitions=3,
    order_seed=1,
    flags={"secs": 1},
    server_args="",
    client_args="",
    launcher_args=[],
)


def define(line: str, capacity: Capacity = LAPTOP) -> Definition:
    return presets.definition(arguments.parse(line.split()), capacity)


@pytest.mark.parametrize(
    ("text", "values"),
    [
        ("tasks=1,8,128", "1 8 128"),
        ("batch-size=64..16384*4", "64 256 1024 4096 16384"),
        ("theta=0..1.2+0.2", "0 0.2 0.4 0.6 0.8 1 1.2"),
        ("servers=1..4", "1 2 3 4"),
        ("tasks=1..4,4..16*2", "1 2 3 4 8 16"),
        ("theta=1e-5,1.0,-1", "0.00001 1 -1"),
        ("engine=partitioned,dashmap", "partitioned dashmap"),
        ("mix=95/5,50/50", "95/5 50/50"),
        ("value-bytes=100..1000;128", "100..1000 128"),
        ("mix=read=0.9,update=0.1;", "read=0.9,update=0.1"),
    ],
)
def test_values_along_an_axis(text: str, values: str) -> None:
    ((_, found),) = parse_axes([text]).items()
    assert " ".join(map(text_of, found)) == values


@pytest.mark.parametrize(
    ("line", "named"),
    [
        ("", "no study is named; allowed are scaling"),
        ("frob", "'frob' is no study; allowed are scaling"),
        ("sweep", "needs an axis"),
        ("sweep tasks", "AXIS=VALUES"),
        ("sweep logs=1", "'logs' is no axis; allowed are the flags of a run"),
        ("sweep tasks=", "a value is missing"),
        ("sweep tasks=1,,2", "a value is missing"),
        ("sweep tasks=8..1", "must rise"),
        ("sweep tasks=1..8*1", "must rise"),
        ("sweep tasks=0..8*2", "must rise"),
        ("sweep tasks=1..8+0", "must rise"),
        ("sweep tasks=a..8", "'a' is no number"),
        ("sweep tasks=1..nan", "'nan' is no number"),
        ("sweep value-bytes=100..1000", "has 101 values; allowed are 1 to 100"),
        ("sweep tasks=1..100 window=1..100 records=1..100", "3000000 runs"),
        ("sweep tasks=1 --name ../x", "one directory"),
        ("sweep tasks=1 --secs 1.5", "whole seconds from 1 to 86400, written like 30, 30s or 2m"),
        ("sweep tasks=1 --repetitions 0", "whole numbers from 1 to 1000"),
        ("sweep tasks=1 --on-failure wait", "continue and stop"),
        ("sweep tasks=1 --repetitons 2", "'--repetitons' is no flag of a study: the nearest is --repetitions"),
        ("sweep tasks=1 --secs", "--secs needs a value"),
        ("sweep theta=0.5,0.99 -- --theta 0", "the axis theta"),
        ("sweep tasks=1,2 -- -numClients=4", "the axis tasks"),
        ("sweep split=4", "split is '4'; allowed are servers.clients, like 2.6"),
        ("sweep split=0+1", "allowed are servers.clients"),
        ("sweep colocate=1", "allowed are yes and no"),
        ("course servers=2", "the axis split sets servers and clients"),
        ("course -- --clients 2", "the axis split sets servers and clients"),
        ("record -- --no-colocate", "the axis colocate"),
        ("report", "one study"),
        ("durability --secs 1", "durability takes no --secs"),
        ("load --file x.toml", "for the study sweep"),
    ],
)
def test_errors_name_the_value_and_what_is_allowed(line: str, named: str) -> None:
    with pytest.raises(UsageError, match=named.replace("(", r"\(")):
        define(line)


def test_typed_flags_override_the_file_and_the_file_the_defaults(tmp_path: Path) -> None:
    file = tmp_path / "study.toml"
    file.write_text(
        "title = 'T'\nrepetitions = 5\nsecs = 3\nlauncher-args = ['--isolate']\n[axes]\ntasks = [1, 2]\ntheta = 0.5\n"
    )
    study = define(f"-secs=2s sweep tasks=4 --file {file} -- --local")
    assert (study.title, study.repetitions, study.flags) == ("T", 5, {"secs": 2, "warmup-secs": 2})
    assert study.launcher_args == ["--isolate", "--local"]
    assert study.parts == {"grid": {"tasks": [4], "theta": [0.5]}}


@pytest.mark.parametrize(
    ("text", "named"),
    [
        ("repetition = 3", "unknown field `repetition`; allowed are title, name"),
        ("[axes]\ntasks = true", "tasks is True; allowed are a number"),
        ("secs = 0", "whole seconds from 1"),
        ("launcher-args = '--local'", "a list of texts"),
        ("launcher-args = ['--server-args', '-engine=dashmap']\n[axes]\nengine = 'lsm'", "the axis engine"),
    ],
)
def test_a_wrong_study_file_is_refused(tmp_path: Path, text: str, named: str) -> None:
    (tmp_path / "study.toml").write_text(text)
    with pytest.raises(UsageError, match=named):
        define(f"sweep --file {tmp_path}/study.toml")


@pytest.mark.parametrize(
    ("study", "quick", "whole"),
    [("scaling", 12, 28), ("load", 9, 27), ("skew", 10, 28), ("replication", 15, 75), ("faults", 9, 36), ("elastic", 9, 13),
        ("kubernetes", 7, 7), ("record", 4, 4), ("course", 24, 84)],
)
def test_quick_studies_are_small_and_whole_ones_cover_a_course_report(study: str, quick: int, whole: int) -> None:
    assert len(define(f"{study} --quick").points) == quick
    assert len(define(study).points) == whole


@pytest.mark.parametrize(("cores", "threads"), [(1, []), (12, [1, 2, 4, 8, 12]), (16, [1, 2, 4, 8, 16])])
def test_scaling_varies_the_threads_of_the_server_up_to_the_cores(cores: int, threads: list[int]) -> None:
    study = define("scaling", Capacity(cores=cores, nodes=0, cuts=True))
    runs = [study.words(Run(0, part, point, 0)) for part, point in study.points if part == "server threads"]
    assert [words[words.index("--server-args") + 1] for words in runs] == [f"--threads {count}" for count in threads]


@pytest.mark.parametrize("nodes", range(2, 20))
def test_a_cluster_is_never_asked_for_more_machines_than_it_has(nodes: int) -> None:
    for study in ("scaling", "skew"):
        for _, point in define(study, Capacity(cores=16, nodes=nodes, cuts=True)).points:
            assert int(point.get("servers", 1)) + int(point.get("clients", 1)) <= nodes


@pytest.mark.parametrize(
    ("line", "nodes", "kept"),
    [
        ("sweep servers=1..5", 4, [1, 2, 3]),
        ("sweep clients=1..5", 4, [1, 2, 3]),
        ("sweep servers=1..5 -- --clients 2", 4, [1, 2]),
        ("sweep servers=1..5 -- --colocate", 4, [1, 2, 3, 4]),
        ("sweep servers=1..5 replicas=1 -- --event=add", 4, [1, 2]),
        ("sweep colocate=no,yes servers=4", 4, ["yes"]),
        ("sweep split=1+1,2+4,4+4", 6, ["1+1", "2+4"]),
        ("sweep servers=1,20", 0, [1, 20]),
    ],
)
def test_points_that_do_not_fit_the_nodes_are_left_out(line: str, nodes: int, kept: list) -> None:
    words = [word.replace("=add", "=1s add") for word in line.split()]
    study = presets.definition(arguments.parse(words), replace(LAPTOP, nodes=nodes))
    assert [next(iter(point.values())) for _, point in study.points] == kept
    assert len(study.runs()) == study.runs_total == 3 * len(kept)


def test_a_study_of_which_no_point_fits_is_refused() -> None:
    with pytest.raises(UsageError, match=r"no point fits: 4 server.* but there are 4 node"):
        define("sweep servers=4,8", replace(LAPTOP, nodes=4))


def test_the_steps_to_the_record_run_the_standard_job() -> None:
    study = define("record --quick")
    assert [study.command(Run(0, *at, 0)).partition(" --secs")[0] for at in study.points] == [
        "./run-cluster.sh --placement modulo",
        "./run-cluster.sh --placement load",
        "./run-cluster.sh --colocate",
        "./run-cluster.sh --colocate --dedup-answers",
    ]
    assert define("record").flags == {"secs": 30, "warmup-secs": 5} and "records" not in study.flags


def test_other_values_of_a_sweep_of_course_leave_its_other_grids_alone() -> None:
    parts = define("course tasks=2,4").parts
    assert [axes.get("tasks") for axes in parts.values()] == [None, [1], [2, 4], [128]]


def test_a_testbed_gets_fewer_tasks_unless_they_are_typed() -> None:
    testbed = replace(LAPTOP, nodes=8, testbed_tasks=2)
    assert define("course", testbed).parts["tasks and batch size"]["tasks"] == [8]
    assert define("knobs", testbed).parts["tasks"]["tasks"] == [2, 1, 4, 8]
    assert define("load", testbed).parts["load"]["tasks"] == [1, 2, 4, 8, 16, 32, 64]
    assert define("course tasks=128", testbed).parts["tasks"]["tasks"] == [128]


@pytest.mark.parametrize(("nodes", "servers"), [(0, 20), (8, 7), (30, 20)])
def test_the_large_cluster_is_as_large_as_the_nodes_allow(nodes: int, servers: int) -> None:
    assert [point["servers"] for _, point in define("large-cluster", replace(LAPTOP, nodes=nodes)).points] == [servers] * 2


@pytest.mark.parametrize(("line", "secs"), [("skew", 10), ("skew --quick", 1), ("skew --warmup-secs 0", 0)])
def test_a_whole_study_waits_for_the_queues_of_a_testbed(line: str, secs: int) -> None:
    assert define(line, replace(LAPTOP, nodes=8, testbed_tasks=2)).flags["warmup-secs"] == secs


def test_colocated_nodes_can_all_be_servers() -> None:
    capacity = replace(LAPTOP, nodes=8, colocated=True)
    for study, point in (("scaling", {"servers": 8, "clients": 8}), ("course", {"split": "8+8"})):
        assert ("servers and clients", point) in define(f"{study} -- --colocate", capacity).points


@pytest.mark.parametrize(
    ("line", "placements"),
    [("skew", ["modulo", "load"]), ("skew placement=load", ["load"]), ("skew -- --placement modulo", None), ("skew replicas=3", None)],
)
def test_skew_shows_both_placements_unless_one_is_decided(line: str, placements: list[str] | None) -> None:
    assert define(line).parts["skew"].get("placement") == placements


def test_given_axes_replace_or_are_added() -> None:
    (axes,) = define("load --quick tasks=4 engine=partitioned,dashmap").parts.values()
    assert {name: len(values) for name, values in axes.items()} == {"mix": 3, "tasks": 1, "batch-size": 1, "engine": 2}


def test_faults_on_one_machine_need_namespaces() -> None:
    assert define("faults").launcher_args == ["--isolate"]
    assert define("faults", Capacity(cores=2, nodes=4, cuts=True)).launcher_args == []
    assert define("faults --quick", Capacity(cores=2, nodes=0, cuts=False)).runs_total == 6


def test_points_are_all_combinations() -> None:
    found = points(parse_axes(["tasks=1,2", "servers=1..3"]))
    assert len(found) == 6 and found[1] == {"tasks": 1, "servers": 2}


def test_each_round_visits_every_point_once_in_its_own_order() -> None:
    runs = EXAMPLE.runs()
    assert [run.order for run in runs] == list(range(12)) and EXAMPLE.runs_total == 12
    rounds = [[str(run.point) for run in runs if run.repetition == repetition] for repetition in range(3)]
    assert [len(set(each)) for each in rounds] == [4, 4, 4]
    assert len(set(map(tuple, rounds))) > 1
    assert EXAMPLE.runs() == runs != replace(EXAMPLE, order_seed=2).runs()


def test_each_flag_goes_to_the_program_that_takes_it() -> None:
    study = replace(EXAMPLE, server_args="--threads 2", launcher_args=["--hosts-file", "my nodes"])
    point = {"servers": 2, "engine": "dashmap", "mix": "95/5", "theta": 0.5}
    assert study.command(Run(0, "grid", point, repetition=2)) == (
        "./run-cluster.sh --secs 1 --servers 2 --theta 0.5 --server-args '--threads 2 --engine dashmap' "
        "--client-args '--mix read=0.95,update=0.05 --seed 3' --hosts-file 'my nodes'"
    )
