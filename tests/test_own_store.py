"""--store and --target: the launcher measures servers that are not batchkv's, and its checks find their bugs."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
import test_ssh
from support import ANSWERS, BY_COUNT, CHECKOUT, NO_TIME_LIMIT, PACED, PROGRAMS, RUN_SECS_MAX, Launcher, wait_for_end
from test_deployments import hottest, needs_root, rules
from test_target_refusals import MEMCACHED, REDIS, client, store

from bench.launcher.common.errors import LaunchError
from bench.launcher.machines.preflight import local_ports
from bench.launcher.study.compare_study import saved_results
from bench.launcher.study.engine import measurement
from bench.launcher.study.engine.outcome import COMPLAINTS, OUTPUT, Outcome
from bench.launcher.study.stores_study import servers

MISSING = [name for name in ("go", "redis-server", "memcached", "etcd") if not shutil.which(name)]
pytestmark = [pytest.mark.full, pytest.mark.skipif(bool(MISSING), reason=f"not installed: {MISSING}")]
nodes = test_ssh.nodes

EXAMPLE = CHECKOUT / "examples/go-store"
LOAD = ("--records", "1000", "--tasks", "8", "--batch-size", "16")
LOCAL = ("--local", "--no-plots", *LOAD)
SMALL = (*LOCAL, *BY_COUNT)
# A run must last a while to have samples of its resources.
BY_TIME = ("--secs", "2", "--warmup-secs", "1", *PACED)
CHECKS = ("--workload", "A", "--audit", "--check-linearizability", "1")
SERVER = "redis-server --bind {address} --port {port} --dir {dir}"
# Replacements in the example's source. None depends on timing.
BUGS = {
    "a stale cache": {
        "store.Get(string(words[1]))": "cachedGet(store, string(words[1]))",
        "func main() {": """var cache sync.Map
            func cachedGet(store *Store, key string) ([]byte, bool) {
                value, found := store.Get(key)
                if !found { return nil, false }
                cached, _ := cache.LoadOrStore(key, value)
                return cached.([]byte), true
            }
            func main() {""",
    },
    "an early acknowledgement": {
        "\tstore.records[key] = value\n": """if store.records[key] == nil { store.records[key] = value; return }
            queued[key] = value
            if len(queued) < 100 { return }
            for key, value := range queued { store.records[key] = value; delete(queued, key) }
        """,
        "func main() {": "var queued = map[string][]byte{}\nfunc main() {",
    },
    "a reused buffer": {
        'word := make([]byte, length+len("\\r\\n"))': "word := make([]byte, length+2)\nif i == 2 { word = reused[:length+2] }",
        "func main() {": "var reused [1024]byte\nfunc main() {",
    },
}


def example(directory: Path, replacements: dict[str, str] | None = None) -> str:
    """Builds the example, and returns the path of its description."""
    source = (EXAMPLE / "main.go").read_text()
    for old, new in (replacements or {}).items():
        assert source.count(old) == 1, old
        source = source.replace(old, new)
    (directory / "main.go").write_text(source)
    subprocess.run(["go", "build", "-o", "server", "main.go"], cwd=directory, env=os.environ | {"CGO_ENABLED": "0"}, check=True)
    return str(shutil.copy(EXAMPLE / "store.toml", directory))


def described(directory: Path, script: str, ready_secs: int = RUN_SECS_MAX) -> str:
    path = directory / "mine.toml"
    path.write_text(f'protocol = "redis"\nready-secs = {ready_secs}\ncommand = {json.dumps(["sh", "-c", script])}\n')
    return str(path)


def summary_of(launcher: Launcher, *words: str, code: int = 0) -> dict:
    done = launcher.run(*words)
    assert done.returncode == code, done.stdout + done.stderr
    assert launcher.processes() == []
    return json.loads((launcher.latest / "summary.json").read_text())


def test_the_example_passes_all_checks_in_balanced_shards(real: Launcher, tmp_path: Path) -> None:
    summary = summary_of(real, "4", "2", "--store", example(tmp_path), *SMALL, *CHECKS, "--plots")
    assert hottest(summary) < 1.01
    assert all(0.2 < server["share"] < 0.3 for server in summary["per_server"])
    passed = {line["rule"] for line in summary["checked"] if line["state"] == "passed"}
    assert {"wrong-values", "lost-writes", "not-linearizable"} <= passed
    assert "Not checked: counts-do-not-fit" in " ".join(summary["reasons"])
    assert f"go-map (build {summary['store']['sha256']}) run" in (real.latest / "report.html").read_text()


@pytest.mark.parametrize("checks", [(), CHECKS], ids=["default checks", "all checks"])
@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_is_found_with_its_key(bug: str, checks: tuple[str, ...], real: Launcher, tmp_path: Path) -> None:
    summary = summary_of(real, "2", "2", "--store", example(tmp_path, BUGS[bug]), *SMALL, *checks, "--keys", "user", code=1)
    reasons = {found["rule"]: found["reason"] for found in summary["findings"]}
    assert "failed" not in reasons
    assert "(key 'user" in reasons["wrong-values"]
    if checks and bug != "a reused buffer":
        assert "(key 'user" in reasons["not-linearizable"]
    assert ("stale read of" in reasons["wrong-values"]) == (bug != "a reused buffer")


@pytest.mark.parametrize(("name", "command", "reply"), [("redis", "*2..$3..GET..$1..7..", "$128...."), ("memcached", "mg 7 v..", "VA 128....")])
def test_the_traffic_is_that_of_the_stores_protocol(name: str, command: str, reply: str, real: Launcher) -> None:
    summary = summary_of(real, "--store", name, *SMALL, "--records", "10", "--workload", "C")
    gets = summary["counts"]["hits"]
    assert (summary["bytes_sent"] / gets, summary["bytes_received"] / gets) == pytest.approx((len(command), len(reply) + 128), rel=0.01)


def test_shards_get_the_default_load_of_batchkv_and_no_password(real: Launcher) -> None:
    real.environment["REDISCLI_AUTH"] = "of another store"
    flags = ("--local", "--no-plots", "--records", "1000", *BY_COUNT)
    ours, theirs = (summary_of(real, "2", "1", "--store", name, *flags)["pacing"] for name in ("batchkv", "redis"))
    assert ours == theirs


@pytest.mark.parametrize("name", ["redis", "memcached", "etcd", "batchkv-resp"])
def test_a_known_store_needs_no_file(name: str, real: Launcher) -> None:
    summary = summary_of(real, "2", "1", "--store", name, *SMALL, "--operations", "500")
    assert [server["settings"]["store"].split()[0].lower() for server in summary["per_server"]] == [name.split("-")[0]] * 2


@pytest.mark.loaded_cluster
@pytest.mark.parametrize("name", ["redis-replicated", "etcd-replicated", "batchkv-resp-replicated"])
def test_an_event_finds_a_follower_of_a_replicated_store(name: str, real: Launcher) -> None:
    summary = summary_of(real, "--store", name, *LOCAL, *BY_TIME, "--event", "0s pause follower 0.1s")
    assert [event["took"] for event in summary["events"]] == [True]
    assert [node["role"] for node in summary["nodes"]] == ["server"] * 3 + ["client"]
    assert any(node["cpu_ns_per_op"] > 0 for node in summary["nodes"][:3])
    assert ("wait=1" in summary["flags"]["target-options"]) == (name == "redis-replicated")


@pytest.mark.parametrize(
    ("script", "ready_secs", "words"),
    [
        ("echo ready to fail {port}; exit 2", 600, ["ready to fail", "ended with exit code 2"]),
        ("echo panic: {port}; seq 100; kill -SEGV $$", 600, ["panic: ", "ended by SIGSEGV"]),
        ("sleep {port}", 1, ["listens on no port", "raise ready-secs"]),
        (": {port}; redis-server --bind {address} --port {peer}", 4, ["it listens on 127.0.0.1:"]),
    ],
)
def test_a_server_that_does_not_answer_is_explained(script: str, ready_secs: int, words: list[str], real: Launcher, tmp_path: Path) -> None:
    done = real.run("--store", described(tmp_path, script, ready_secs), *SMALL)
    assert done.returncode == 1
    assert all(word in done.stderr for word in ["did not start", *words]), done.stderr


def test_a_broken_rule_is_shown_and_its_option_in_the_description_gets_a_figure(real: Launcher, tmp_path: Path) -> None:
    decoding = 'store.records[key] = []byte(strings.ToValidUTF8(string(value), "?")); println("decoded")'
    path = Path(example(tmp_path, {"store.records[key] = value": decoding}))
    done = real.run("--store", str(path), *SMALL)
    assert done.returncode == 1 and real.processes() == []
    for words in ("must keep a value that is not UTF-8", r"came   $3\r\na?b\r\n", "run with: --target-options text"):
        assert words in done.stdout + done.stderr
    assert "\n    decoded" in done.stderr, "the end of the server's log is missing"
    path.write_text(path.read_text() + 'options = ["text"]\n')
    assert summary_of(real, "--store", str(path), *SMALL)["verified"] > 0


def test_records_beyond_the_memory_of_redis_are_refused(real: Launcher) -> None:
    done = real.run("--store", "redis", "--local", "--no-plots", "--value-bytes", "1000000", "--records", "1000000000")
    assert done.returncode != 0 and "--records" in done.stdout + done.stderr
    assert "loaded" not in done.stdout and real.processes() == []


def test_a_daemon_and_its_sibling_are_measured_and_stopped(real: Launcher, tmp_path: Path) -> None:
    loop = f"setsid /bin/sh -c 'echo $$ $PWD >{tmp_path}/loop; while :; do :; done' &"
    summary = summary_of(real, "--store", described(tmp_path, f"{loop} {SERVER} --daemonize yes --pidfile pid"), *LOCAL, *BY_TIME)
    (usage,) = (node["usage"] for node in summary["nodes"] if node["role"] == "server")
    assert usage["process_cpu_secs"] > 0 and usage["process_memory_bytes"] > 4 << 20
    pid, directory = (tmp_path / "loop").read_text().split()
    assert wait_for_end(int(pid), 0)
    assert not Path(directory).parent.exists()


def test_a_killed_launcher_leaves_no_server(real: Launcher, tmp_path: Path) -> None:
    script = f"trap '' TERM; /bin/sleep 9999 & echo $! $PWD >{tmp_path}/deaf; {SERVER}"
    with real.running("--local", "--store", described(tmp_path, script), *LOAD, *NO_TIME_LIMIT, until="measuring") as launcher:
        launcher.send_signal(signal.SIGKILL)
    pid, directory = (tmp_path / "deaf").read_text().split()
    assert all(map(wait_for_end, [int(pid), *real.processes()]))
    assert not Path(directory).parent.exists()


@pytest.mark.parametrize("until", ["measuring", "ops/s"], ids=["at the window's start", "within the window"])
def test_an_interrupted_run_has_results_although_its_servers_hang(until: str, real: Launcher, tmp_path: Path) -> None:
    store = described(tmp_path, f"echo $$ >>{tmp_path}/pids; exec {SERVER}")
    with real.running("2", "1", "--store", store, *LOCAL, *NO_TIME_LIMIT, until=until) as launcher:
        for pid in (tmp_path / "pids").read_text().split():
            os.kill(int(pid), signal.SIGSTOP)
        launcher.send_signal(signal.SIGINT)
        said = launcher.communicate(timeout=RUN_SECS_MAX)
    summary = real.latest / "summary.json"
    assert summary.exists(), said
    assert "ended-by-hand" in rules(json.loads(summary.read_text())), said


def test_no_directory_of_the_user_is_taken_for_scratch(tmp_path: Path) -> None:
    flags = f"--target redis://127.0.0.1:{local_ports(1)[0]} --ready-secs 1 --resources-file {tmp_path}/a.csv"
    for directory in (tmp_path, tmp_path / "batchkv-store-0.1.3"):
        assert "allowed is /DIRECTORY/batchkv-store-" in client(f"run-store {flags} --scratch {directory} -- true", 1)


def test_a_server_that_hangs_in_the_run_is_named_with_its_log(real: Launcher, tmp_path: Path) -> None:
    hang = {"\tstore.records[key] = value\n": 'if store.records[key] != nil { log.Print("last words"); select {} }\nstore.records[key] = value\n'}
    done = real.run("--store", example(tmp_path, hang), *LOCAL, *BY_TIME)
    assert all(words in done.stderr for words in ("node0 (server) failed", "last words", "the store hangs")), done.stderr


@pytest.mark.parametrize("is_durable", [True, False])
def test_only_a_durable_store_survives_a_restart(is_durable: bool, real: Launcher, tmp_path: Path) -> None:
    path = described(tmp_path, f"{SERVER} --appendonly {'yes' if is_durable else 'no'} --appendfsync always; exit")
    events = ("--event", "0.2s pause 1 0.3s and 1s kill 0 and 1.2s restart", "--secs", "4", "--warmup-secs", "0")
    summary = summary_of(real, "2", "2", "--local", "--no-plots", "--store", path, *LOAD, *CHECKS, *events, code=int(not is_durable))
    assert [event["took"] for event in summary["events"]] == [True] * 3
    assert "failed" not in rules(summary)
    assert summary["per_server"][0]["told"]["served_per_sec"] is None
    assert (summary["counts"]["misses"] == 0) == is_durable


@pytest.mark.skipif(test_ssh.why_not() is not None, reason=str(test_ssh.why_not()))
def test_a_store_is_copied_over_ssh(real: Launcher, nodes: Callable[[int], test_ssh.Nodes], tmp_path: Path) -> None:
    started = nodes(4)
    test_ssh.no_shared_directory(started.bin(0))
    summary = summary_of(real, *started.words("--store", example(tmp_path), *LOAD, *BY_TIME, *CHECKS))
    assert [node["role"] for node in summary["nodes"]] == ["server", "server", "client", "client"]
    assert test_ssh.left_behind(real) == []


@needs_root
def test_a_store_on_the_testbed_gets_no_projection(real: Launcher, tmp_path: Path) -> None:
    summary = summary_of(real, "2", "1", "--testbed", "m510", "--no-plots", "--store", example(tmp_path), *LOAD, *BY_COUNT)
    assert all(server["told"]["on_client_machine"] for server in summary["per_server"])
    assert "another store" in summary["projection"]["reason"]


def test_clients_measure_a_running_store_and_spare_its_records(real: Launcher, tmp_path: Path) -> None:
    with store(f"{REDIS} --requirepass sesame", tmp_path) as address:
        target = ("--target", f"redis://:sesame@{address}")
        client(f"put 7 mine {' '.join(target)}")
        refused = real.run("--clients", "2", *target, *SMALL)
        assert refused.returncode == 2 and "wrote no record" in refused.stderr
        assert summary_of(real, "--clients", "2", *target, *SMALL, "--key-prefix", "bench:")["clients"] == 2
        assert client(f"get 7 {' '.join(target)}") == "mine"
    assert not [file for file in real.logs.rglob("*.*") if b"sesame" in file.read_bytes()]


def test_clients_measure_a_running_batchkv(real: Launcher) -> None:
    with servers.running("batchkv", PROGRAMS) as server:
        assert summary_of(real, "0", "2", *server.words, *SMALL, *CHECKS)["clients"] == 2


def test_a_study_counts_no_run_in_which_a_server_failed(tmp_path: Path) -> None:
    (tmp_path / OUTPUT).touch()
    (tmp_path / COMPLAINTS).write_text("FAILED: node1 (server) failed:\n    last words")
    outcome = Outcome(1, tmp_path, [{"kind": "failed", "node": "node1", "role": "server"}], {"verdict": "QUALIFIED"})
    with pytest.raises(LaunchError, match="last words"):
        measurement.summary_of(outcome, [], tmp_path)


def test_a_list_of_addresses_means_failover_unless_it_is_sharded(tmp_path: Path) -> None:
    with store(MEMCACHED, tmp_path) as first, store(MEMCACHED, tmp_path) as second:
        line = f"--target memcached://{first},{second} {' '.join((*LOAD, *ANSWERS))}"
        assert f"All operations go to {first}" in client(line)
        client(f"{line} --shards --output {tmp_path}")
    servers = json.loads((tmp_path / "summary.json").read_text())["per_server"]
    assert [round(server["share"], 1) for server in servers] == [0.5, 0.5]


def test_stores_takes_descriptions_and_shows_why_one_failed(real: Launcher, tmp_path: Path) -> None:
    example(tmp_path)
    described(tmp_path, "echo last words {port}; exit 3")
    own = ("--studies", tmp_path, "--bin-dir", real.programs, "--repetitions", "1", "--no-trials")
    command = [CHECKOUT / "run-study.sh", "stores", "redis", "store.toml", "mine.toml", *own, "--", *LOAD, *BY_COUNT]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=RUN_SECS_MAX, check=False)
    assert done.returncode == 1 and "last words" in done.stdout, done.stdout + done.stderr
    assert "| go-map | go-map (build " in done.stdout and "mine has no result" in done.stdout
    assert {run.point["store"] for run in saved_results.read(tmp_path / "stores")} == {"redis", "go-map"}


@pytest.mark.all_formats
def test_a_sweep_over_stores_takes_more_repetitions_and_is_compared(real: Launcher, tmp_path: Path) -> None:
    def study(*words: str, code: int = 0) -> str:
        command = [CHECKOUT / "run-study.sh", words[0], "--studies", tmp_path, *words[1:]]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=RUN_SECS_MAX, check=False)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    def sweep(name: str, stores: str, repetitions: int, code: int = 0) -> str:
        own = ("--name", name, "--repetitions", str(repetitions), "--pause", "0", "--no-report", *NO_TIME_LIMIT)
        flags = ("--local", "--bin-dir", str(real.programs), *LOAD, *ANSWERS)
        return study("sweep", f"store={stores}", "in-flight=32,64", *own, "--", *flags, code=code)

    example(tmp_path)
    sweep("all", "batchkv,redis,store.toml", 1)
    sweep("mine", "store.toml", 1)
    assert "2 of 4 runs to do" in sweep("mine", "store.toml", 2)
    assert "did not run in turns" in study("compare", "all", "mine")
    assert len(json.loads((tmp_path / "compare/comparison.json").read_text())["points"]) == 2
    assert (tmp_path / "compare/throughput-in-flight.pdf").exists()
    example(tmp_path, {"64 << 10": "32 << 10"})
    assert "has changed" in sweep("mine", "store.toml", 2, code=2)
