"""Descriptions of stores, the commands and studies that follow from them, and the comparison of saved results."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from bench.launcher.command_line.arguments import parse
from bench.launcher.common.errors import UsageError
from bench.launcher.common.flag_words import flag_value
from bench.launcher.deployments.kinds import choose
from bench.launcher.machines.nodes import Node
from bench.launcher.machines.site import Site
from bench.launcher.other_stores import store_description, store_files
from bench.launcher.other_stores.store_description import StoreDescription
from bench.launcher.run.plan import make_plan
from bench.launcher.study.analysis.description import difference_lines
from bench.launcher.study.compare_study import saved_results
from bench.launcher.study.compare_study.saved_results import SavedRun
from bench.launcher.study.grid_studies import arguments, presets
from bench.launcher.study.grid_studies.plan import Definition
from bench.launcher.study.stores_study import faults


def described(**keys: object) -> StoreDescription:
    return store_description.parse({"protocol": "redis", "command": "./server {host}"} | keys, Path("/home/mine.toml"))


def study(line: str) -> Definition:
    return presets.definition(arguments.parse(line.split()), presets.Capacity(cores=4, nodes=0, cuts=False))


def test_placeholders_stay_text() -> None:
    store = described(command="""bin/server --data={dir} -p {port} '{"a": 1}' {{print}} ${HOME}""")
    words = store.words({"dir": "a b; $(c) {port}", "port": 7})
    assert words == ["bin/server", "--data=a b; $(c) {port}", "-p", "7", '{"a": 1}', "{print}", "${HOME}"]
    assert (store.name, store.files) == ("mine", ("bin/server",))


def test_a_program_after_variables_is_copied() -> None:
    store = described(command="PORT={port} ./server")
    assert (store.command[0], store.files) == ("env", ("server",))


@pytest.mark.parametrize(
    ("keys", "words"),
    [
        ({"comand": ""}, "no key"),
        ({"protocol": "http"}, "allowed are redis"),
        ({"command": []}, "command is missing"),
        ({"command": "./server"}, "where to listen"),
        ({"command": "./server {prot}"}, "no placeholder"),
        ({"command": "make && ./server {port}"}, "no shell"),
        ({"command": "../server {port}"}, "outside"),
        ({"files": "server"}, "a list"),
        ({"ready-secs": True}, "whole seconds"),
    ],
)
def test_a_wrong_description_is_refused(keys: dict[str, object], words: str) -> None:
    with pytest.raises(UsageError, match=words):
        described(**keys)


@pytest.mark.parametrize("line", ["--store redis --replicas 3", "--store redis --target redis://kv1", "2 --target redis://kv1"])
def test_flags_that_do_not_fit_the_store(line: str) -> None:
    with pytest.raises(UsageError, match="leave one out"):
        parse(line.split())


def test_the_files_of_the_command_are_copied_but_no_results(tmp_path: Path) -> None:
    for name in ("studies", "lib/logs", "lib/__pycache__"):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "server.py").touch()
    (tmp_path / "a.toml").write_text('protocol = "redis"\ncommand = "python3 server.py {port}"\nfiles = ["lib"]')
    assert list(store_files.paths(store_description.read(tmp_path / "a.toml"), Path())) == ["lib", "lib/logs", "server.py"]
    everything = replace(described(), directory=tmp_path, files=(".",))
    assert sorted(store_files.paths(everything, Path())) == [".", "a.toml", "lib", "lib/logs", "server.py"]


@pytest.mark.parametrize(
    ("events", "shards"),
    [
        ("1s kill 1", None),
        ("1s kill 0 and 2s kill 1 and 3s restart", "1"),
        ("1s kill 0 and 2s stop 1 and 3s restart 0", "0"),
        ("1s kill 0 and 2s kill 1 and 3s restart and 4s restart", "0,1"),
        ("1s kill random and 2s restart", "0,1"),
    ],
)
def test_only_a_restarted_shard_may_drop_its_connections(events: str, shards: str | None) -> None:
    config = parse(["--store", "redis", "--event", events])
    sites = [Site(Node(index, role, None), "127.0.0.1", "", "") for index, role in enumerate(("server", "server", "client"))]
    (client,) = make_plan(choose(config), sites, [1, 2], 3).clients
    assert flag_value(client.command, "--restarted-shards") == shards


def test_replicas_follow_the_first_member_and_are_no_shards() -> None:
    config = parse(["--store", "redis-replicated", "--down-after-ms", "77"])
    sites = [Site(node, f"10.0.0.{node.index}", "", "", peer_port=9) for node in choose(config).roles([])]
    plan = make_plan(choose(config), sites, [8] * 3, 3)
    assert [server.command[-3:] == ("--replicaof", "10.0.0.0", "8") for server in plan.servers] == [False, True, True]
    assert ["10.0.0.0 8 2" in sentinel.command[-1] and "batchkv 77" in sentinel.command[-1] for sentinel in plan.sentinels] == [True] * 3
    assert "--shards" not in plan.clients[0].command
    with pytest.raises(UsageError, match="redis-replicated has 3"):
        parse(["4", "4", "--store", "redis-replicated"])


def test_a_running_store_gets_the_settings_of_its_binding_but_no_secret() -> None:
    pairs = ["redis.host=kv2", "redis.password=sesame", "redis.pool_size=7", "redis.tls_ca=ca.pem"]
    config = parse(["--target", "redis://kv1", *(word for pair in pairs for word in ("-p", pair))])
    assert config.properties[1::2] == ("redis.host=", "redis.password=", "redis.pool_size=7", f"redis.tls_ca={Path('ca.pem').absolute()}")


def test_a_pause_of_stores_ends_within_the_window() -> None:
    assert [faults.within(event, 10).secs for event in faults.parse_event("1s pause 0 2s and 4s pause 1 60s and 5s kill 2")] == [2, 5.999, None]


def test_no_store_gets_a_public_address() -> None:
    store_files.check_private(Node(0, "server", None), "10.10.1.1")
    with pytest.raises(UsageError, match="public address"):
        store_files.check_private(Node(0, "server", None), "128.110.1.1")


@pytest.mark.parametrize("line", ["faults -- --store redis", "record store=batchkv,redis", "course -- --target redis://kv1"])
def test_a_study_says_why_it_takes_no_such_store(line: str) -> None:
    with pytest.raises(UsageError, match=f"the study {line.split()[0]} .*, so it"):
        study(line)


def test_threads_are_varied_only_where_a_store_has_them() -> None:
    assert "server threads" in study("scaling -- --store memcached").parts
    assert "server threads" not in study("scaling -- --store garnet").parts


def test_any_flag_is_an_axis_and_ranges_have_units() -> None:
    sweep = study("sweep in-flight=1k..4k*2 audit=no numClients=3 --repetitions 1")
    commands = sorted(map(sweep.command, sweep.runs()))
    assert all(f"--no-audit --in-flight {count} --numClients 3" in line for count, line in zip((1000, 2000, 4000), commands, strict=True))


def saved(rate: float, verdict: str = "VALID", **point: int | str) -> SavedRun:
    latencies = dict.fromkeys(saved_results.PERCENTILES, 1e6 / rate)
    flags = {name: str(value) for name, value in point.items()}
    return SavedRun("grid", dict(point), {"verdict": verdict, "ops_per_sec": rate, "latency_us": latencies, "flags": flags})


def test_saved_points_are_matched_by_their_varied_axes() -> None:
    a = [saved(rate, tasks=tasks, window=1) for tasks, rate in ((1, 10), (1, 9), (1, 500), (8, 100), (64, 1))]
    b = [saved(800, tasks=8, window=2), saved(20, tasks=1, window=2), saved(9000, "INVALID", tasks=1, window=2)]
    found = saved_results.compared(a, b)
    assert [point["ratios"]["throughput"] for point in found["points"]] == [2, 8]
    assert (found["ratios"]["throughput"], found["ratios"]["latency_p99_us"]) == pytest.approx((4, 0.25))
    assert found["differences"] == [{"setting": "window", "A": "1", "B": "2"}]
    assert found["notices"][1:] == ["Left out: 1 point that only one side has measured.", "Left out: 1 INVALID or FAILED run."]
    with pytest.raises(UsageError, match="no point in common"):
        saved_results.compared(a, [saved(1, tasks=2)])


@pytest.mark.parametrize("key", ["store", "hosts-file"])
def test_a_config_file_may_name_files_beside_it(key: str, tmp_path: Path) -> None:
    (tmp_path / "mine.toml").write_text('protocol = "redis"\ncommand = "server {port}"')
    (tmp_path / "run.toml").write_text(f'{key} = "mine.toml"')
    config = parse(["--config", str(tmp_path / "run.toml")])
    assert (config.store.directory if key == "store" else config.hosts_file.parent) == tmp_path


def test_a_study_file_may_name_files_beside_it_but_a_known_store_stays(tmp_path: Path) -> None:
    for name in ("mine.toml", "redis", "nodes"):
        (tmp_path / name).touch()
    (tmp_path / "study.toml").write_text('launcher-args = ["--hosts-file", "nodes"]\naxes.store = "redis,mine.toml"')
    typed = arguments.parse(["sweep", "--file", str(tmp_path / "study.toml")])
    assert typed.axes["store"] == ["redis", str(tmp_path / "mine.toml")]
    assert typed.launcher_args == ["--hosts-file", str(tmp_path / "nodes")]


@pytest.mark.parametrize(
    ("command", "summary", "line"),
    [
        ("--data-dir d --logs elsewhere", {}, "only B has data-dir d"),
        ("1 1 '--max-memory 1GiB'", {}, "only B has max-memory 1GiB"),
        ("--config run.toml", {"server_args": ["--max-memory", "1GiB"]}, "only B has max-memory 1GiB"),
        ("", {"workload": {"ttl": "30s"}}, "only B has ttl 30s"),
    ],
)
def test_a_setting_of_one_saved_run_is_a_difference(command: str, summary: dict, line: str) -> None:
    b = replace(saved(1), command=f"./run-cluster.sh {command}", summary=saved(1).summary | summary)
    differences = saved_results.compared([saved(1)], [b])["differences"]
    assert difference_lines([(it["setting"], it["A"], it["B"]) for it in differences]) == [line]
