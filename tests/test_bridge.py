"""A description with `bridge`: runs and studies reach a store with its own protocol, and each fault is blamed on the right program."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
import test_ssh
from planted_bugs import STORES, description, try_load
from support import ANSWERS, CHECKOUT, NO_TIME_LIMIT, PROGRAMS, Launcher
from test_check import cuts
from test_deployments import rules
from test_own_store import BY_TIME, CHECKS, LOAD, LOCAL, SMALL, summary_of
from user_shell import UserShell, read_json

from bench.launcher.other_stores.bridge_recheck import UNREADABLE_RECORDS
from bench.launcher.study.check_study.results import BRIDGE_OR_STORE, BUG, NOT_TRIED, PASSED

pytestmark = [pytest.mark.full, pytest.mark.skipif(not shutil.which("go"), reason="go is missing: apt-get install golang-go")]
nodes = test_ssh.nodes
experiment = test_ssh.experiment

EXAMPLE = CHECKOUT / "examples/go-bridge"
SERVER, BRIDGE = "server/main.go", "bridge/execute.go"
# The file, a text in it, and the text's replacement.
Change = tuple[str, str, str]
CALL = "\t\tresponses, err := client.Execute(requests)\n"
APPLY = "\tdefer store.lock.Unlock()\n"
# The contract and the load need fewer operations than this, and so does the recheck through a new bridge.
OPERATIONS_BEFORE_FAULT = 600


def after_some_operations(file: str, after: str, statement: str, imported: str = "") -> list[Change]:
    """Changes that execute a statement in each call, once the program has had some operations."""
    counted = f"if atomic.AddInt64(&seen, int64(len(requests))) > {OPERATIONS_BEFORE_FAULT} {{ {statement} }}\n"
    imports = "".join(f'import "{name}"\n' for name in ("sync/atomic", imported) if name)
    return [(file, after, after + counted), (file, "package main\n", f"package main\n{imports}"), (file, "", "var seen int64\n")]


BRIDGE_EXITS = after_some_operations(BRIDGE, CALL, "os.Exit(3)", "os")
BRIDGE_HANGS = after_some_operations(BRIDGE, CALL, "select {}")
SERVER_EXITS = after_some_operations(SERVER, APPLY, 'log.Fatal("last words")')
SERVER_HANGS = after_some_operations(SERVER, APPLY, "select {}")
LOCK = "\tstore.lock.Lock()\n"
BEFORE_LOCK = "\t*responses = make([]kv.Response, len(requests))\n"
SERVER_HANGS_AT_PUTS = after_some_operations(SERVER, BEFORE_LOCK, "for _, it := range requests { if it.IsPut { select {} } }")
EXITS_AT_ERROR = [(BRIDGE, CALL, f"{CALL}if err != nil {{ panic(err) }}\n")]
WAIT = "\t\tif <-call.Done; call.Error != nil {"
TIMED_WAIT = 'select { case <-call.Done: case <-time.After(8 * time.Second): return nil, fmt.Errorf("timeout") }\nif call.Error != nil {'
LIBRARY_TIMES_OUT = [("kv/client.go", WAIT, TIMED_WAIT)]
STORE = "store.records[request.Key] = request.Value"
# Only keys of up to 4 bytes lose updates. The contract's keys are longer, so the contract passes.
SERVER_IGNORES_UPDATES = [(SERVER, STORE, f"if len(request.Key) > 4 || store.records[request.Key] == nil {{ {STORE} }}")]
SERVER_PUTS_LAST = [(SERVER, STORE, f"defer func(request kv.Request) {{ {STORE} }}(request)")]


def example(directory: Path, changes: list[Change] | None = None) -> str:
    """Builds the example, and returns the path of its description. If a change has no old text, its new text is appended to the file."""
    copy = Path(shutil.copytree(EXAMPLE, directory / "example", ignore=shutil.ignore_patterns("bin")))
    for file, old, new in changes or []:
        source = (copy / file).read_text()
        assert not old or source.count(old) == 1, old
        (copy / file).write_text(source.replace(old, new) if old else source + new)
    subprocess.run(["go", "build", "-trimpath", "-o", "bin/", "./..."], cwd=copy, env=os.environ | {"CGO_ENABLED": "0"}, check=True)
    return str(copy / "store.toml")


def bridged_members(directory: Path) -> str:
    path = description(directory, is_replicated=True)
    bridge = [sys.executable, "-B", str(STORES / "bridge.py"), "{host}", "{hosts}"]
    path.write_text(f"{path.read_text()}bridge = {json.dumps(bridge)}\n")
    return str(path)


def failed_roles(launcher: Launcher) -> set[str]:
    return {failure["role"] for failure in read_json(launcher.latest / "run.json")["failures"]}


def test_the_example_passes_all_checks_and_the_report_has_its_bridges(real: Launcher, tmp_path: Path) -> None:
    done = real.run("3", "2", "--store", example(tmp_path), *LOCAL, *BY_TIME, *CHECKS, "--plots")
    assert done.returncode == 0, done.stdout + done.stderr
    summary = read_json(real.latest / "summary.json")
    passed = {line["rule"] for line in summary["checked"] if line["state"] == "passed"}
    assert {"wrong-values", "lost-writes", "not-linearizable"} <= passed
    assert {"bridge", "shared-machine"} <= set(rules(summary))
    assert [bridge["node"] for bridge in summary["bridge_cpu"]] == ["node3", "node4"]
    assert "the latencies include it" in done.stdout and "node0 median" not in done.stdout
    page = (real.latest / "report.html").read_text()
    assert all(words in page for words in ("3 servers, 2 clients", "All latencies include the bridge", "CPU time of the bridges"))
    assert "bridge, network and server" in page
    assert real.processes() == []


def test_the_cpu_time_of_a_bridge_counts_for_neither_client_nor_server(real: Launcher, tmp_path: Path) -> None:
    spins = [
        (BRIDGE, CALL, f"{CALL}for range requests {{ sha256.Sum256(make([]byte, 1<<20)) }}\n"),
        (BRIDGE, "package main\n", 'package main\nimport "crypto/sha256"\n'),
    ]
    summary = summary_of(real, "--store", example(tmp_path, spins), *SMALL, "--records", "10", "--operations", "3000", "--workload", "C")
    (bridge,) = summary["bridge_cpu"]
    others = [node["cpu_ns_per_op"] for node in summary["nodes"]]
    assert bridge["cpu_ns_per_op"] > max(100_000, *others), (bridge, others)


@pytest.mark.skipif(test_ssh.why_not() is not None, reason=str(test_ssh.why_not()))
@pytest.mark.parametrize("flags", [(), ("--colocate",)], ids=["apart", "colocated"])
def test_a_bridge_is_copied_over_ssh(flags: tuple[str, ...], real: Launcher, nodes: Callable[[int], test_ssh.Nodes], tmp_path: Path) -> None:
    started = nodes(2 if flags else 4)
    test_ssh.no_shared_directory(started.bin(1))
    store = Path(example(tmp_path))
    store.write_text(store.read_text().replace("bin/server -listen {host}", "sh -c 'exec bin/server -listen {host}'"))
    summary = summary_of(real, *started.words("--store", str(store), *LOAD, *BY_TIME, *CHECKS, *flags))
    assert len(summary["bridge_cpu"]) == 2
    assert test_ssh.left_behind(real) == []


def test_gets_miss_after_a_restart_that_loses_the_records(real: Launcher, tmp_path: Path) -> None:
    events = ("--event", "0.2s pause 1 0.3s and 1s kill 0 and 1.2s restart", "--secs", "3", "--warmup-secs", "0")
    summary = summary_of(real, "2", "2", "--store", example(tmp_path), *LOCAL, *CHECKS, *events, code=1)
    assert [event["took"] for event in summary["events"]] == [True] * 3
    assert "misses" in rules(summary) and "failed" not in rules(summary)
    assert failed_roles(real) == {"client"}


@pytest.mark.parametrize(
    ("changes", "words"),
    [(BRIDGE_EXITS, "the bridge ended with exit code 3"), (BRIDGE_HANGS, "the store still serves a new bridge")],
    ids=["exits", "hangs"],
)
def test_a_failed_bridge_is_no_bug_of_the_store(changes: list[Change], words: str, tmp_path: Path) -> None:
    result = try_load("races", ["--store", example(tmp_path, changes)], 1, tmp_path / "logs", PROGRAMS, has_bridge=True)
    assert result.status == NOT_TRIED and result.inconclusive_reason and words in result.text, result
    assert "(server)" not in result.text and "(client)" not in result.text
    summary = read_json(tmp_path / "logs/latest/summary.json")
    assert summary["reasons"][0].startswith("The bridge of node1 ") and not summary.get("has_store_failed")


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        (SERVER_EXITS + EXITS_AT_ERROR, "last words"),
        (SERVER_HANGS, "it serves neither the client's bridge nor a new one"),
        (SERVER_HANGS_AT_PUTS, "serves only the gets of a new bridge"),
        (SERVER_HANGS + LIBRARY_TIMES_OUT, "could not be read"),
        (SERVER_IGNORES_UPDATES, "Each operation must take effect once"),
        (SERVER_PUTS_LAST, "order"),
    ],
    ids=["exits and ends the bridge", "hangs", "hangs at puts", "hangs behind a timeout", "ignores updates", "reorders a pipeline"],
)
def test_a_bug_of_the_store_shows_through_its_bridge(changes: list[Change], words: str, tmp_path: Path) -> None:
    result = try_load("races", ["--store", example(tmp_path, changes)], 1, tmp_path / "logs", PROGRAMS, has_bridge=True)
    assert result.status == BUG and words in result.text, result
    assert "(bridge) failed" not in result.text
    assert " at server " not in result.text, "only the bridge knows which server has answered"
    assert "The bridge of" not in " ".join(read_json(tmp_path / "logs/latest/summary.json")["reasons"])


def test_a_hung_bridge_is_blamed_although_an_earlier_client_got_errors(real: Launcher, tmp_path: Path) -> None:
    fault = 'if os.Getenv("INDEX") == "1" { select {} }; seen = -1 << 60; return os.ErrInvalid'
    store = Path(example(tmp_path, after_some_operations(BRIDGE, CALL, fault, "os")))
    store.write_text(store.read_text().replace('"bin/bridge', '"INDEX={index} bin/bridge'))
    load = ("--records", "10", "--batch-size", "2", "--secs", "4", "--warmup-secs", "0")
    summary = summary_of(real, "1", "2", "--store", str(store), *LOCAL, *load, code=1)
    assert read_json(real.latest / "client-node1/summary.json")["has_error_replies"]
    assert summary["reasons"][0].startswith("The bridge of node2 has stopped serving") and summary["store"]["recheck"] == "serves"


def test_neither_is_blamed_if_the_store_hangs_and_the_new_bridge_does_not_start(tmp_path: Path) -> None:
    second_exits = ("bridge/main.go", "\tflag.Parse()\n", '\tif index, _ := syscall.Getenv("INDEX"); index == "1" { return }\n\tflag.Parse()\n')
    imports = ("bridge/main.go", "package main\n", 'package main\nimport "syscall"\n')
    store = Path(example(tmp_path, [*SERVER_HANGS, second_exits, imports]))
    store.write_text(store.read_text().replace('"bin/bridge', '"INDEX={index} bin/bridge'))
    result = try_load("races", ["--store", str(store)], 1, tmp_path / "logs", PROGRAMS, has_bridge=True)
    assert (result.status, result.inconclusive_reason) == (NOT_TRIED, BRIDGE_OR_STORE), result
    summary = read_json(tmp_path / "logs/latest/summary.json")
    assert summary["store"]["recheck"] == "unknown" and summary["reasons"][0].startswith("The store or its bridge has stopped serving")


def test_neither_is_blamed_if_the_store_hangs_at_its_first_request(tmp_path: Path) -> None:
    store = Path(example(tmp_path, [(SERVER, LOCK, 2 * LOCK)]))
    store.write_text(f"{store.read_text()}ready-secs = 10\n")
    result = try_load("contract", ["--store", str(store)], 1, tmp_path / "logs", PROGRAMS, has_bridge=True)
    assert (result.status, result.inconclusive_reason) == (NOT_TRIED, BRIDGE_OR_STORE), result
    assert "kvsserver-node" in result.text


def test_the_bridge_is_not_blamed_if_the_store_refuses_to_read_one_record(real: Launcher, tmp_path: Path) -> None:
    get = "value, found := store.records[request.Key]\n"
    refuses = [(SERVER, get, f'{get}if found && request.Key == "77" {{ return net.ErrClosed }}\n')]
    load = ("--records", "100", "--operations", "4000", "--workload", "A", "--chooser", "uniform", "--batch-size", "1", "--audit")
    summary = summary_of(real, "--store", example(tmp_path, refuses), *LOCAL, *load, code=1)
    assert summary["store"]["recheck"] == "serves" and summary["reasons"][0].startswith(UNREADABLE_RECORDS), summary["reasons"]
    assert failed_roles(real) == {"client"}


def test_a_bridge_that_exits_when_a_server_is_killed_is_named_in_the_verdict(real: Launcher, tmp_path: Path) -> None:
    events = ("--event", "0.5s kill 0 and 0.7s restart", "--secs", "2", "--warmup-secs", "0")
    summary = summary_of(real, "--store", example(tmp_path, EXITS_AT_ERROR), *LOCAL, *events, code=1)
    assert summary["reasons"][0].startswith("The bridge of node1 failed"), summary["reasons"]


def test_a_bridge_that_never_connects_again_is_blamed_after_a_restart(real: Launcher, tmp_path: Path) -> None:
    keeps_its_client = [
        (BRIDGE, "kv.Dial(servers)\n", "dialOnce(servers)\n"),
        (BRIDGE, "\tdefer client.Close()\n", ""),
        (BRIDGE, "package main\n", 'package main\nimport "sync"\n'),
        (BRIDGE, "", "var once sync.Once\nvar shared *kv.Client\n"),
        (BRIDGE, "", "func dialOnce(at []string) (_ *kv.Client, err error) { once.Do(func() { shared, err = kv.Dial(at) }); return shared, err }\n"),
    ]
    events = ("--event", "0.5s kill 0 and 0.7s restart", "--secs", "2", "--warmup-secs", "0")
    summary = summary_of(real, "--store", example(tmp_path, keeps_its_client), *LOCAL, *events, code=1)
    assert "has lost its connections" in summary["reasons"][0]


@pytest.mark.parametrize(
    ("changes", "role"),
    [
        ([("bridge/main.go", "\tflag.Parse()\n", '\tlog.Fatal("last words")\n')], "bridge"),
        ([(SERVER, APPLY, 'log.Fatal("last words")\n'), *EXITS_AT_ERROR], "server"),
    ],
    ids=["by itself", "because the server ends"],
)
def test_a_bridge_that_does_not_start_shows_the_log_of_the_cause(changes: list[Change], role: str, real: Launcher, tmp_path: Path) -> None:
    done = real.run("--store", example(tmp_path, changes), *SMALL)
    assert done.returncode == 1 and f"({role})" in done.stderr and "last words" in done.stderr, done.stderr
    assert failed_roles(real) == {role} and real.processes() == []


def test_a_server_with_its_own_protocol_and_no_bridge_gets_the_advice_to_add_one(real: Launcher, tmp_path: Path) -> None:
    (tmp_path / "mine.toml").write_text(f'protocol = "redis"\ncommand = "{sys.executable} -m http.server -b {{address}} {{port}}"\n')
    done = real.run("--store", str(tmp_path / "mine.toml"), *SMALL)
    assert done.returncode == 1 and "needs a bridge" in done.stderr, done.stderr


def test_a_placement_is_refused(real: Launcher, tmp_path: Path) -> None:
    store = example(tmp_path)
    done = real.run("2", "1", "--store", store, *SMALL, "--placement", "modulo")
    assert done.returncode == 2 and "chooses the server of each key" in done.stderr, done.stderr
    done = subprocess.run([CHECKOUT / "run-study.sh", "skew", "--dry-run", "--local", "--store", store], capture_output=True, text=True, check=False)
    assert done.returncode == 2 and "varies the placement" in done.stderr, done.stderr


def test_the_course_runs_through_bridges(shell: UserShell, tmp_path: Path) -> None:
    grid = ("split=1+1,2+2", "batch-size=64", "tasks=2", "--repetitions", "1", "--pause", "0", *NO_TIME_LIMIT)
    shell.study("course", *grid, "--", "--local", "--store", example(tmp_path), "--records", "1000", *ANSWERS)
    runs = [read_json(path) for path in shell.studies.glob("course/runs/*/latest/summary.json")]
    assert {(run["clients"], run["flags"]["hosts"].count(",") + 1) for run in runs} == {(1, 1), (2, 2)}
    page = (shell.studies / "course/report.html").read_text()
    assert "2+2" in page and "rates and latencies include a bridge" in page
    assert "Hottest / mean" not in page


@pytest.mark.deployments
def test_check_passes_the_example(shell: UserShell, tmp_path: Path) -> None:
    said = shell.study("check", example(tmp_path))
    assert "Not tried: deletes, expiry, kill-all-idle, kill-all-busy." in said and "No bug was found in 6 loads" in said, said


@pytest.mark.deployments
@cuts
def test_check_passes_correct_members_and_names_the_bug_that_it_may_miss(shell: UserShell, tmp_path: Path) -> None:
    said = shell.study("check", bridged_members(tmp_path))
    assert "Not tried: deletes, expiry, kill-all-idle, kill-all-busy." in said and "no member is read on its own" in said, said


@pytest.mark.deployments
def test_members_behind_a_bridge_outlast_a_kill(tmp_path: Path) -> None:
    result = try_load("kill", ["--store", bridged_members(tmp_path)], 3, tmp_path / "logs", PROGRAMS, has_bridge=True)
    assert result.status == PASSED, result.text


@pytest.mark.deployments
@pytest.mark.xdist_group("nodes")
def test_a_cut_over_ssh_stops_the_packets_of_a_bridge(
    real: Launcher, experiment: test_ssh.Experiment, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    experiment.host(real, monkeypatch)
    events = ("--secs", "5", "--event", "1s cut 0,1,2|client0 2s")
    summary = summary_of(real, "--store", example(tmp_path), *LOAD, *BY_TIME, *events)
    (event,) = summary["events"]
    assert event["took"] and event["outage_secs"] > 1
