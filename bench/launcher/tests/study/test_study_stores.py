"""`stores` without programs: the search for a store's best form, the flags of a run, and the words about the results."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from mock_runs import MockRuns

from bench.launcher.common.errors import LaunchError, UsageError
from bench.launcher.common.flag_words import flag_value
from bench.launcher.machines.nodes import Host
from bench.launcher.other_stores.known_stores import STORES
from bench.launcher.study.analysis.description import Mislabelled
from bench.launcher.study.stores_study import store_forms, store_tables, stores
from bench.launcher.study.stores_study.store_catalog import Form, find
from bench.launcher.study.stores_study.store_nodes import checked
from bench.launcher.study.stores_study.store_run import Job, client_words
from bench.launcher.study.stores_study.store_tables import Row, Run
from bench.launcher.study.stores_study.stores_page import write
from plots import stores as stores_page


def summary(achieved: float, p99: float = 1000, in_flight: float = 16_000, store: str = "Redis 8.8.0", **flags: str) -> dict:
    return {
        "ops_per_sec": achieved,
        "latency_us": {"p50": 500, "p99": p99, "max": 2 * p99},
        "in_progress_mean": in_flight,
        "offered": {"intended": 1} if "rate" in flags else None,
        "flags": {"tasks": "32", "connections": "as many as the server has threads", **flags},
        "per_server": [{"settings": {"store": store, "operations": "MGET and MSET"}}],
        "nodes": [{"role": "client", "cpu_ns_per_op": 250}],
        "verdict": "VALID",
        "findings": [],
    }


def row(name: str, *rates: float, **more: object) -> Row:
    return Row(name, find(name), [Run(summary(rate, **more), 2, "server", "client", 0.5) for rate in rates])


def job(*flags: str) -> Job:
    return Job(["--tasks", "32"], list(flags), [], 0)


def test_each_setting_is_tried_with_the_best_of_the_earlier_ones() -> None:
    tried = []

    def trial(form: Form) -> dict | None:
        tried.append(form)
        return None if form.threads == 7 else summary(100 + 50 * (form.joining == "mget") - form.threads - (form.connections or 0))

    assert store_forms.best(store_forms.choices(STORES["valkey"], 8, []), trial) == Form(1, "mget")
    assert tried == [Form(4), Form(4, "multi"), Form(4, "mget"), Form(1, "mget"), Form(7, "mget"), Form(1, "mget", 32)]


def test_the_users_flags_are_not_varied() -> None:
    flags = ["--target-options=multi", "--connections", "2", "--tasks", "8"]
    assert list(store_forms.choices(STORES["redis"], 2, flags)) == ["threads"]
    assert list(store_forms.choices(STORES["batchkv-replicated"], 2, flags)) == ["threads"]


def test_at_an_offered_rate_latency_decides_among_forms_that_reach_it() -> None:
    runs = [summary(achieved, p99, rate="4000") for achieved, p99 in ((3000, 1), (4001, 900), (3990, 800))]
    assert max(runs, key=store_forms.merit) is runs[2]


@pytest.mark.parametrize(
    ("flags", "bound"),
    [([], "16384"), (["--batch-size", "8", "--window=2"], "512"), (["--rate", "10"], None), (["--in-flight", "5"], "5"),
     (["-p", "threadcount=4"], None)],
)
def test_a_closed_loop_gets_the_operations_in_flight_of_one_server(flags: list, bound: str | None) -> None:
    request = stores.Stores(["batchkv", *flags]).planned()[0]
    assert flag_value(request.words, "--in-flight") == bound


def test_target_options_never_take_a_stores_guarantee_away() -> None:
    store = STORES["redis-replicated"]
    assert client_words(store, job("--target-options", "multi"), [])[-2:] == ["--target-options", "wait=1,multi"]
    with pytest.raises(LaunchError, match="wait=0 would replace wait=1"):
        client_words(store, job("--target-options", "wait=0"), [])


@pytest.mark.parametrize("flag", ["--hosts", "--target", "--output"])
def test_a_flag_that_would_measure_something_else_is_refused(flag: str) -> None:
    with pytest.raises(UsageError, match=f"{flag} is set by stores"):
        stores.Stores.main(["redis", "--", flag, "x"])


def test_a_url_names_a_running_store_without_showing_its_password() -> None:
    name, store = stores.store("rediss://me:sesame@kv1:7")
    assert (name, store.client) == ("rediss://me:***@kv1:7", "--target rediss://me:sesame@kv1:7")
    assert store_forms.choices(store, 2, [])["joining"] == [None, "multi", "mget"]
    assert find("mongo://kv1") is None
    with pytest.raises(UsageError, match="runs already"):
        stores.Stores.main(["redis://kv1", "--event", "1s kill leader"])


def test_each_member_and_the_client_need_a_host() -> None:
    with pytest.raises(UsageError, match="has 3 host"):
        checked(Path(), 3, [Host("a"), Host("b"), Host("c")])


def test_a_run_must_have_its_stores_name_and_the_load_of_the_others() -> None:
    series = stores.Stores([])
    series.check_run(row("redis"), row("redis", 1, secs="10").runs[0])
    with pytest.raises(LaunchError, match=r"redis-server is Valkey 9\.1"):
        series.check_run(row("redis"), row("redis", 1, store="Valkey 9.1").runs[0])
    with pytest.raises(Mislabelled, match="secs 10"):
        series.check_run(row("valkey"), row("valkey", 1, store="Valkey 9.1", secs="3").runs[0])


def test_a_store_keeps_its_version_during_a_study() -> None:
    with pytest.raises(Mislabelled, match=r"redis was Redis 8\.8\.0, and is now Redis 9"):
        stores.Stores([]).check_run(row("redis", 1), row("redis", 1, store="Redis 9").runs[0])


@pytest.mark.parametrize(("rule", "verdict"), [("wrong-values", "INVALID"), ("unknown", "VALID")])
def test_a_wrong_answer_in_a_trial_marks_its_store(rule: str, verdict: str, runs: MockRuns) -> None:
    def fail_with_connections(summary: dict) -> None:
        if summary["flags"]["connections"] != "1":
            summary |= {"verdict": "INVALID", "reasons": ["the reason"], "findings": [{"rule": rule}]}

    runs.on_run = fail_with_connections
    assert runs.study("stores", "batchkv", "--repetitions", "1") == int(verdict == "INVALID")
    found = json.loads((runs.studies / "stores/stores.json").read_text())
    assert found["table"][0]["verdict"] == verdict and found["notices"][-1].endswith("the reason")


def test_descriptions_with_one_name_keep_their_own_rows(tmp_path: Path) -> None:
    paths = [str(tmp_path / file) for file in "abc"]
    for path, name in zip(paths, ("redis", "mine", "other")):
        Path(path).write_text(f'name = "{name}"\nprotocol = "redis"\ncommand = "server {{host}}"')
    assert list(stores.by_name(list(map(stores.store, ["redis", *paths])))) == ["redis", paths[0], "mine", "other"]


def test_a_row_has_the_cpu_time_and_the_form_that_the_run_reports() -> None:
    found = store_tables.table_row(row("redis", 1e6, 2e6, 4e6), row("batchkv", 8e6), has_events=False)
    assert (found["ops/s"], found["of batchkv"], found["in flight"]) == ("2,000,000", "0.250", "16,000")
    assert (found["store CPU, µs/op"], found["client CPU, µs/op"]) == ("0.25", "0.25")
    assert found["form"] == "MGET and MSET, 2 store threads, 32 tasks"


@pytest.mark.parametrize(
    ("bottleneck", "limit"),
    [
        ({"kind": "client-cpu", "client_limits": "yes"}, "its client"),
        ({"kind": "machine-cpu", "client_limits": "yes"}, "its client"),
        ({"kind": "machine-cpu", "client_limits": "maybe"}, "its client or the store"),
        ({"kind": "machine-cpu", "client_limits": "no"}, "shared cores"),
        ({"kind": "server-cpu", "client_limits": "no"}, "the store"),
        ({"kind": "link", "client_limits": "no"}, "a link"),
        ({"kind": "unknown", "client_limits": "no"}, "not known"),
        # A summary before 0.1.3 has only the kind.
        ({"kind": "client-cpu"}, "its client"),
    ],
)
def test_a_row_says_if_its_client_limits_the_store(bottleneck: dict[str, str], limit: str) -> None:
    redis = row("redis", 1, 2, 3)
    for run in redis.runs[1:]:
        run.summary["bottleneck"] = bottleneck
    assert store_tables.table_row(redis, redis, has_events=False)["limited by"] == limit
    assert len(store_tables.client_notices([redis])) == ("client" in limit)


@pytest.mark.parametrize(
    ("rates", "words"),
    [
        ((50, 60, 70), "batchkv is 3.00 times as fast."),
        ((5, 10, 15), "batchkv is slower, at 0.50 of that rate."),
        ((20, 30, 40), "so the difference may be noise."),
        ((60,), "by a single run."),
    ],
)
def test_batchkv_is_compared_with_the_fastest_other_store(rates: tuple, words: str) -> None:
    (said,) = store_tables.speed_sentences([row("batchkv", *rates), row("etcd", 1, 2), row("redis", 19, 20, 21)])
    assert said.startswith("The fastest other single store is redis")
    assert said.endswith(words)


def test_an_unequal_load_is_named() -> None:
    assert store_tables.unequal_load([row("redis", 1), row("etcd", 1, in_flight=14_000)]) is None
    assert "etcd had 96,400" in store_tables.unequal_load([row("redis", 1), row("etcd", 1, in_flight=96_400)])


def test_the_page_sorts_the_stores_shows_their_latency_and_marks_those_for_disks(tmp_path: Path) -> None:
    rows = [row("etcd", 1e4), row("batchkv", 8e6), row("redis", 1e6)]
    rows[0].runs[0].summary.update(workload={"line": ""}, measured_secs=1, commit="abc")
    rows[2].runs[0].summary["verdict"] = "INVALID"
    write(rows, False, [], "command", tmp_path)
    page = stores_page.make(tmp_path)
    assert [cells[0].text for cells in page.tables[0].rows] == ["batchkv", "redis", "etcd"]
    for name in ("stores", "stores-latency"):
        chart = (tmp_path / f"{name}.svg").read_text()
        assert chart.index("<!-- batchkv") < chart.index("redis (INVALID)") < chart.index("etcd (built for disks)")
