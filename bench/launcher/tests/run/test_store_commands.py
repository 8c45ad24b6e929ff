"""The files and options of a description, the limits of known stores, and the files that a store leaves."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from bench.launcher.command_line.arguments import parse
from bench.launcher.common.errors import LaunchError, UsageError
from bench.launcher.common.flag_words import flag_value, label_of
from bench.launcher.deployments.described_store import _check_preloaded
from bench.launcher.deployments.kinds import choose
from bench.launcher.machines import preflight, temp_directory
from bench.launcher.machines.nodes import Host, Node
from bench.launcher.machines.shell import Shell
from bench.launcher.machines.site import Site, thread_flags
from bench.launcher.other_stores import store_description, store_files, store_results
from bench.launcher.other_stores.known_stores import KNOWN, STORES
from bench.launcher.study.grid_studies import arguments, labels, presets
from bench.launcher.study.stores_study import servers, store_catalog

FILES = ("server", "alloc.so", "b.so", "a..b.conf", "my file", "lib/util.py", "lib/other.py", "data/old")
BASH = ("bash", "-s")


def written(directory: Path, command: str | list[str] = "server {port}", **keys: object) -> Path:
    """A description beside FILES."""
    for name in (*FILES, "../above.conf"):
        path = directory / "store" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
    table = {"protocol": "redis", "command": command} | keys
    path = directory / "store/mine.toml"
    path.write_text("".join(f"{key} = {json.dumps(value)}\n" for key, value in table.items()))
    return path


@pytest.mark.parametrize(
    ("command", "files"),
    [
        ("LD_PRELOAD=./alloc.so:./b.so valkey-server {port}", "alloc.so,b.so"),
        (["LD_PRELOAD=./alloc.so ./b.so", "valkey-server", "{port}"], "alloc.so,b.so"),
        ("valkey-server --config=./a..b.conf '--include=my file' -l./b.so {port}", "a..b.conf,b.so,my file"),
        ("""sh -c 'LD_PRELOAD=$PWD/b.so ./server {port} "my file";cat <alloc.so'""", "alloc.so,b.so,my file,server"),
        ("perf record -o {results}/perf.data ./server {port}", "server"),
        ("PYTHONPATH=lib:/usr/lib python3 -m util {port}", "lib"),
        ("java -cp ./lib/* Main {port}", "lib"),
        ("java -cp 'lib/*:.' Main {port}", "lib"),
        ("LD_LIBRARY_PATH=$PWD/lib valkey-server {port}", "lib"),
        ("LD_LIBRARY_PATH=. valkey-server {port}", "alloc.so,b.so"),
        ("DB_PATH=./data sh -c 'server {port} >> alloc.so'", "server"),
        ("sh -c 'cd lib && LD_LIBRARY_PATH=.. valkey-server {port}'", ""),
        ("PYTHONPATH=. valkey-server --dir ./data --log=new.log --up .. /etc/hostname {port}", ""),
    ],
)
def test_the_files_that_a_command_names_are_copied(command: str | list[str], files: str, tmp_path: Path) -> None:
    assert ",".join(sorted(store_description.read(written(tmp_path, command)).files)) == files


def test_the_users_list_decides_within_a_search_path(tmp_path: Path) -> None:
    path = written(tmp_path, "PYTHONPATH=lib python3 -m util {port}", files=["lib/util.py"])
    assert store_description.read(path).files == ("lib/util.py",)


@pytest.mark.parametrize(
    ("keys", "words"),
    [
        ({"command": "valkey-server --config=../above.conf {port}"}, "above.conf is outside"),
        ({"command": "$BIN/server {port}"}, "no shell replaces"),
        ({"files": ["~/lib"]}, "outside"),
        ({"options": "serial"}, "a list like"),
        ({"options": ["serial, text"]}, "a list like"),
    ],
)
def test_a_description_that_cannot_work_is_refused(keys: dict, words: str, tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=words):
        store_description.read(written(tmp_path, **keys))


@pytest.mark.parametrize(
    ("command", "words"),
    [
        ("~/server --config=~/a {port} a~/b", ["/home/me/server", "--config=/home/me/a", "{port}", "a~/b"]),
        (["A=~/a", "~/server", "{port}"], ["env", "A=/home/me/a", "/home/me/server", "{port}"]),
        ("sh -c '~/server {port}'", ["sh", "-c", "~/server {port}"]),
        ("bash -l -c '~/srv {port}'", ["bash", "-l", "-c", "~/srv {port}"]),
        ("bash -euo pipefail -c '~/srv {port}'", ["bash", "-euo", "pipefail", "-c", "~/srv {port}"]),
        ("A=$PWD/a:${HOME}/b $HOME/srv {port}", ["env", "A=./a:/home/me/b", "/home/me/srv", "{port}"]),
        ("redis-server \\\n  --port \\ \r\n{port}\n --save ''", ["redis-server", "--port", "{port}", "--save", ""]),
    ],
)
def test_directories_and_continued_lines_are_read_as_by_a_shell(
    command: str | list[str], words: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", "/home/me")
    store = store_description.read(written(tmp_path, command))
    assert (list(store.command), store.files) == (words, ())


@pytest.mark.parametrize(
    ("output", "is_missing"),
    [
        ("ModuleNotFoundError: No module named 'util'", True),
        ("  code: 'MODULE_NOT_FOUND',", True),
        ("./server: error while loading shared libraries: a.so: cannot open: No such file or directory", True),
        ("open a.conf: no such file or directory", True),
        ("batchkv: valkey-server cannot be started: No such file or directory", False),
        ("panic: index out of range", False),
    ],
)
def test_a_missing_file_gets_the_advice_to_list_it_in_the_description(output: str, is_missing: bool, tmp_path: Path) -> None:
    store = store_description.read(written(tmp_path))
    advice = " ".join(store_files.advice(store, Path(), f"node0 did not start:\n    {output}"))
    assert ("got only server from" in advice and "files = " in advice) == is_missing


def test_a_go_map_without_a_lock_gets_the_flag_that_avoids_its_crash(tmp_path: Path) -> None:
    store = store_description.read(written(tmp_path))
    (advice,) = store_files.advice(store, Path(), "node0 failed:\n    fatal error: concurrent map writes")
    assert advice.endswith("--connections 1")


def test_the_options_of_a_description_join_the_users_and_belong_to_its_build(tmp_path: Path) -> None:
    plain = store_files.digest(store_description.read(written(tmp_path)), Path())
    path = written(tmp_path, options=["multi"])
    deployment = choose(parse(["--store", str(path)]))
    assert deployment.added_client_flags(["--target-options", "wait=1"]) == ["--target-options", "multi"]
    assert deployment.added_client_flags(["--target-options", "wait=1,multi"]) == []
    assert store_files.digest(deployment.store, Path()) != plain
    store = store_catalog.of_file(str(path), deployment.store)
    assert (store_catalog.Form().client_words(store), store.joinings) == (["--target-options", "multi"], ())


def test_only_the_descriptions_own_library_must_be_preloaded(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    log = tmp_path / "server.log"
    log.write_text("ERROR: ld.so: object 'a.so' from LD_PRELOAD cannot be preloaded (no such file): ignored.\n")
    monkeypatch.setenv("LD_PRELOAD", "b.so:a.so")
    _check_preloaded(Node(0, "server", None), log)
    monkeypatch.setenv("LD_PRELOAD", "b.so")
    with pytest.raises(LaunchError, match=r"runs without a\.so"):
        _check_preloaded(Node(0, "server", None), log)


def connections_of_study(line: str) -> set[tuple[str | None, str | None]]:
    """The pairs of tasks and connections."""
    study = presets.definition(arguments.parse(line.split()), presets.Capacity(cores=4, nodes=0, cuts=False))
    labels.check_points(study)
    settings = [label_of(study.words(run)) for run in study.runs()]
    return {(each.get("tasks"), each.get("connections")) for each in settings}


def test_course_and_load_give_a_described_store_a_connection_for_each_task(tmp_path: Path) -> None:
    mine = f"-- --store {written(tmp_path)}"
    assert connections_of_study(f"load --quick {mine}") == {("1", "1"), ("8", "8"), ("64", "64")}
    assert {(None, "64"), ("256", "256"), ("256", "166")} <= connections_of_study(f"course {mine}")
    assert {count for _, count in connections_of_study(f"load {mine} --connections 3")} == {"3"}
    assert {count for _, count in connections_of_study("load -- --store redis")} == {None}
    assert all(count for _, count in connections_of_study(f"course store=redis,{written(tmp_path)}"))
    (tmp_path / "run.toml").write_text("connections = 1\n")
    assert {count for _, count in connections_of_study(f"load {mine} --config {tmp_path}/run.toml")} == {None}


@pytest.mark.parametrize(("connections", "flags"), [("64", ["--threads", "8"]), ("2", [])])
def test_a_client_gets_its_threads_flag_only_with_many_connections(connections: str, flags: list[str]) -> None:
    assert thread_flags(Site(Node(0, "client", None), "", "", "", threads=8), ["--connections", connections]) == flags


@pytest.mark.parametrize(("name", "flag", "threads"), [("memcached", "--t", "64"), ("kvrocks", "--workers", "256")])
def test_a_known_store_gets_no_more_than_it_takes(
    name: str, flag: str, threads: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(preflight, "cores", lambda _: 384)
    node = Node(0, "server", None)
    deployment = choose(parse(["--store", name]))
    with deployment.provided(Path(), [Shell(node, BASH)], [Site(node, "127.0.0.1", "", "")]) as sites:
        command = deployment.server(sites, ["127.0.0.1:1"], 0).store_command
    assert flag_value(command, flag) == threads == str(STORES[name].thread_counts(384)[0])
    assert not [word for word in command if "None" in word]


@pytest.mark.parametrize("name", ["GarnetServer", "garnet-server"])
def test_garnet_is_started_by_either_name(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / name).write_text('#!/bin/sh\necho "$@"')
    (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.defpath}")
    assert servers.installed("garnet")
    words = KNOWN["garnet"].words({"address": "a", "port": 7})
    assert subprocess.run(words, capture_output=True, text=True, check=True).stdout == "--bind a --port 7\n"


@contextmanager
def results_of_two_servers(tmp_path: Path, host: Host | None) -> Iterator[list[Path]]:
    """Their directories. With a host, a local shell stands for ssh."""
    (tmp_path / "server").write_bytes(store_results.ELF_MAGIC)
    (tmp_path / "notes").write_text("no program")
    nodes = [Node(index, role, host) for index, role in enumerate(("server", "server", "client"))]
    sites = [Site(node, "", "", "", store_directory=f"/copy-{node.name}") for node in nodes]
    files = {name: tmp_path / name for name in ("server", "notes")}
    with store_results.kept(files, [Shell(node, BASH) for node in nodes], sites, tmp_path / "run") as sites:
        yield [Path(site.store_results) for site in sites[:2]]


def files_in(directory: Path) -> list[str]:
    return sorted(str(path.relative_to(directory)) for path in directory.rglob("*") if path.is_file())


@pytest.mark.parametrize("host", [None, Host("kv")])
def test_results_are_kept_with_their_program_after_a_failure(
    host: Host | None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(temp_directory.VARIABLE, str(tmp_path))
    with pytest.raises(LaunchError, match="crash"), results_of_two_servers(tmp_path, host) as (_, second):
        (second / "-a \\ b\n").write_text("profile")
        raise LaunchError("crash")
    assert files_in(tmp_path / "run") == ["store-node1/-a \\ b\n", "store-node1/symbols/copy-node1/files/server"]
    assert not list(tmp_path.glob("batchkv-results-*"))


def test_oversized_results_stay_on_their_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv(temp_directory.VARIABLE, str(tmp_path))
    with results_of_two_servers(tmp_path, Host("kv")) as (first, second):
        (second / "small").touch()
        with (first / "large").open("wb") as file:
            file.truncate((store_results.COPIED_MIB_MAX + 1) << 20)
    said = capsys.readouterr().err
    assert f"at most {store_results.COPIED_MIB_MAX}" in said and str(first) in said
    assert (first / "large").exists() and (tmp_path / "run/store-node1/small").exists()
    assert not (tmp_path / "run/store-node0/large").exists()
