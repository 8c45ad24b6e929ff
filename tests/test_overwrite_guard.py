"""The benchmark looks for values that no benchmark wrote, before its first write."""

from __future__ import annotations

import os
import pty
import re
import signal
import socket
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from load_balancer import load_balancer
from logged_servers import LONE_MEMBER, Servers, wait_until
from support import CHECKOUT, PROGRAMS, RUN_SECS_MAX, Launcher, run
from test_target_refusals import MEMCACHED, REDIS, store

from bench.launcher.study.stores_study import servers as stores

CLIENT = PROGRAMS / "batchkv-client"
SHORT = ("--records", "100", "--operations", "100", "--tasks", "2", "--batch-size", "64")
FINDING = "that no benchmark wrote; the first is the key"
EVICTION = "the store evicts records when it is full"
ONE_AT_RISK = "up to 1 of its records"
NO_STATISTICS = "did not tell what it holds"
CACHE = ("--max-memory", "64MiB", "--when-full", "evict")
OVERFILLING = ("--cache", "--records", "2000", "--value-bytes", "50000")
FILLING = ("--chooser", "uniform", "--operations", "4000")
TINY = ("--key-prefix", "tiny:", "--value-bytes", "50000", "--records", "2")


def finished(*words: str) -> subprocess.CompletedProcess:
    return subprocess.run([CLIENT, *SHORT, *words], input="", capture_output=True, text=True, timeout=RUN_SECS_MAX, check=False)


def refusal(*words: str) -> str:
    """The error output of a run without a terminal that refuses to start. It is empty if the run succeeds."""
    done = finished(*words)
    assert done.returncode == (2 if FINDING in done.stderr or EVICTION in done.stderr else 0), done.stdout + done.stderr
    return done.stderr


def at_the_question(servers: Servers, *command: str | Path, has_log: bool = False) -> tuple[subprocess.Popen, int]:
    """A program that waits for the answer, and the user's side of its terminal."""
    user, terminal = pty.openpty()
    servers.callback(os.close, user)
    errors = subprocess.DEVNULL if has_log else terminal
    program = subprocess.Popen(["setsid", "--ctty", *command], stdin=terminal, stdout=subprocess.DEVNULL, stderr=errors)
    servers.enter_context(program)
    servers.callback(program.kill)
    os.close(terminal)
    shown = b""
    while not shown.endswith(b"[y/N] "):
        shown += os.read(user, 1000)
    return program, user


@pytest.mark.parametrize("flags", [(), LONE_MEMBER], ids=["single", "member"])
def test_a_script_is_refused_but_not_for_the_values_of_earlier_runs(servers: Servers, flags: tuple) -> None:
    server = servers.start(*flags)
    server.ask("MSET", "17", "seventeen", "99", "", "100", "beyond the records")
    said = refusal("--hosts", server.host)
    assert f"at least 2 of the run's keys hold values {FINDING} '17'" in said
    assert "--key-prefix" in said and "--overwrite" in said
    assert server.ask("DBSIZE") == b":3\r\n" and b"seventeen" in server.ask("GET", "17")
    assert refusal("--hosts", server.host, "--overwrite") == ""
    for _ in range(2):
        assert refusal("--hosts", server.host, "--value-bytes", "1..40") == ""
    assert b"beyond" in server.ask("GET", "100")


@pytest.mark.parametrize(
    ("key", "value", "words", "is_found"),
    [
        ("17", "mine", "--key-prefix b:", False),
        ("b:17", "mine", "--key-prefix b: --no-verify", True),
        ("17", "mine", "--no-load --mix delete=1", True),
        ("17", "mine", "--no-load --workload C --no-verify", False),
        ("17", "mine", "--cache --no-verify", True),
        ("17", "mine", "--cache --workload C --no-verify", True),
        ("70000", "mine", "--records 70001", True),
        ("70000", "mine", "--records 70000", False),
        ("65535", "mine", "--workload D", True),
        ("150000", "mine", "--mix insert=1 --operations 150000 --warmup-secs 0", True),
        ("900000", "mine", "--mix insert=1 --operations 150000 --warmup-secs 0", False),
        ("c17", "mine", "--mix incr=1", True),
        ("c1", "0", "--mix incr=1", True),
        ("c1", "1799475798885", "--mix incr=1", True),
        ("c70000", "42", "--mix incr=1 --records 70001", True),
    ],
)
def test_it_looks_at_the_keys_that_the_run_may_write(servers: Servers, key: str, value: str, words: str, is_found: bool) -> None:
    server = servers.start()
    server.ask("SET", key, value)
    assert (f"{FINDING} '{key}'" in refusal("--hosts", server.host, *words.split())) == is_found
    assert value.encode() in server.ask("GET", key)
    assert not is_found or server.ask("DBSIZE") == b":1\r\n"


@pytest.mark.parametrize("words", ["--mix incr=1", "--workload D", "--mix insert=1 --operations 100000"])
def test_a_second_run_accepts_the_counters_and_inserts_of_the_first(servers: Servers, words: str) -> None:
    server = servers.start()
    for _ in range(2):
        assert refusal("--hosts", server.host, "--warmup-secs", "0", *words.split()) == ""


def test_a_short_value_does_not_pass_by_the_chance_of_its_checksum(servers: Servers) -> None:
    server = servers.start()
    # Whatever this run writes is a value with a valid checksum, which a user may have stored as well.
    assert refusal("--hosts", server.host, "--records", "1", "--value-bytes", "1") == ""
    assert f"{FINDING} '0'" in refusal("--hosts", server.host)


def test_the_records_of_a_restarted_store_in_files_are_found(servers: Servers, tmp_path: Path) -> None:
    flags = ("--engine", "lsm", "--data-dir", tmp_path / "data")
    server = servers.start(*flags)
    server.ask("SET", "17", "seventeen")
    server.kill()
    assert f"{FINDING} '17'" in refusal("--hosts", servers.start(*flags).host)


@pytest.mark.parametrize("flags", [(), LONE_MEMBER], ids=["single", "member"])
@pytest.mark.parametrize("is_redis", [False, True])
def test_an_empty_store_is_not_read_first(servers: Servers, flags: tuple, is_redis: bool) -> None:
    """No client could read so many keys."""
    server = servers.start(*flags)
    address = ("--target", f"redis://{server.addresses['redis']}") if is_redis else ("--hosts", server.host)
    assert FINDING not in refusal(*address, "--cache", "--records", str(10**12), "--warmup-secs", "0")


@pytest.mark.full
@pytest.mark.parametrize("key", ["16", "17"])
def test_no_client_writes_if_one_of_them_finds_a_value(real: Launcher, servers: Servers, key: str) -> None:
    server = servers.start()
    server.ask("SET", key, "mine")
    done = real.run("--servers", "0", "--clients", "2", "--hosts", server.host, "--no-plots", *SHORT)
    assert done.returncode == 2 and f"{FINDING} '{key}'" in done.stderr, done.stdout + done.stderr
    assert server.ask("DBSIZE") == b":1\r\n"


@pytest.mark.parametrize(("answer", "code"), [(b"y\n", 0), (b"\n", 1), (b"no\n", 1), (b"\x04", 1), (None, 1)])
@pytest.mark.parametrize("has_log", [False, True])
def test_a_terminal_gets_a_question(servers: Servers, answer: bytes | None, code: int, has_log: bool) -> None:
    server = servers.start()
    server.ask("SET", "17", "seventeen")
    client, user = at_the_question(servers, CLIENT, *SHORT, "--hosts", server.host, has_log=has_log)
    if answer is None:
        client.send_signal(signal.SIGINT)
    else:
        os.write(user, answer)
    assert client.wait(RUN_SECS_MAX) == code
    assert server.ask("DBSIZE") == (b":1\r\n" if code else b":100\r\n")
    assert (b"seventeen" in server.ask("GET", "17")) == bool(code)


@pytest.mark.full
@pytest.mark.skipif(os.geteuid() != 0, reason="the default port needs a network namespace, and that needs root")
def test_a_call_without_arguments_stops_and_shows_the_help() -> None:
    script = """
        ip link set lo up
        exec 3< <(./batchkv-server)
        grep -q ^ready <&3
        ./batchkv-client put 65535 mine
        ./batchkv-client 2>&1 || echo "exit code $?"
        ./batchkv-client keys
        ./batchkv-client get 65535
    """
    command = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", "bash", "-ec", script]
    said = subprocess.check_output(command, cwd=PROGRAMS, text=True, timeout=RUN_SECS_MAX)
    assert f"{FINDING} '65535'" in said
    assert said.endswith(run("batchkv-client", "-h") + "exit code 2\n65535\nmine")


@pytest.mark.full
def test_the_launcher_keeps_the_records_in_a_data_directory(real: Launcher, servers: Servers, tmp_path: Path) -> None:
    server = servers.start("--data-dir", tmp_path / "data/node0")
    server.ask("SET", "17", "seventeen")
    server.kill()
    words = ("--local", "--no-plots", "--data-dir", str(tmp_path / "data"), *SHORT)
    done = real.run(*words)
    assert done.returncode == 2 and f"{FINDING} '17'" in done.stderr and "--overwrite" in done.stderr, done.stdout + done.stderr
    assert real.run(*words, "--overwrite").returncode == 0


@pytest.mark.full
@pytest.mark.parametrize(
    "study",
    [
        "stores redis://{resp} --",
        "compare redis://{resp} redis://{resp}/0 --",
        "knee --p99 1s -- --hosts {host}",
        "sweep tasks=1,2 -- --servers 0 --hosts {host}",
    ],
)
def test_a_study_in_a_script_is_refused(servers: Servers, tmp_path: Path, study: str) -> None:
    server = servers.start()
    server.ask("SET", "17", "seventeen")
    name, *words = study.format(resp=server.addresses["redis"], host=server.host).split()
    command = [CHECKOUT / "run-study.sh", name, "--bin-dir", PROGRAMS, "--studies", tmp_path, *words, "--records", "100"]
    done = subprocess.run(command, input="", capture_output=True, text=True, timeout=RUN_SECS_MAX, check=False)
    assert done.returncode == 2 and f"{FINDING} '17'" in done.stderr and "--overwrite" in done.stderr, done.stdout + done.stderr
    assert server.ask("DBSIZE") == b":1\r\n" and b"seventeen" in server.ask("GET", "17")


@pytest.mark.full
@pytest.mark.skipif(not stores.installed("redis"), reason="redis-server is not installed")
def test_records_of_redis_that_a_get_cannot_show_are_found() -> None:
    with stores.running("redis", PROGRAMS) as store:
        flag, url = store.words[:2]
        subprocess.run(["redis-cli", "-u", url, "HSET", "17", "name", "alice"], check=True)
        subprocess.run(["redis-cli", "-u", url, "SETRANGE", "18", "5000000", "x"], check=True)
        for options in ((), ("--target-options", "mget"), ("--target-options", "multi")):
            assert f"2 of the run's keys cannot be read or hold values {FINDING} '17'" in refusal(flag, url, *options)
        for options in (("--overwrite",), ("--target-options", "multi")):
            assert refusal(flag, url, *options) == ""
        # The keys below 100 can only be written.
        subprocess.run(["redis-cli", "-u", url, "ACL", "SETUSER", "default", "resetkeys", "~???*", "(+set ~*)"], check=True)
        assert "100 of the run's keys cannot be read" in refusal(flag, url, "--mix", "update=1", "--no-verify")


@pytest.mark.full
@pytest.mark.skipif(not stores.installed("redis"), reason="redis-server is not installed")
def test_a_no_ends_a_study_and_a_yes_outlasts_the_idle_connections(servers: Servers, tmp_path: Path) -> None:
    flag, url = servers.enter_context(stores.running("redis", PROGRAMS)).words[:2]
    subprocess.run(["redis-cli", "-u", url, "SET", "17", "mine"], check=True)
    study, user = at_the_question(servers, CHECKOUT / "run-study.sh", "stores", url, "--bin-dir", PROGRAMS, "--studies", tmp_path)
    os.write(user, b"n\n")
    assert study.wait(RUN_SECS_MAX) == 130
    assert subprocess.check_output(["redis-cli", "-u", url, "GET", "17"]) == b"mine\n"
    client, user = at_the_question(servers, CLIENT, *SHORT, flag, url)
    subprocess.run(["redis-cli", "-u", url, "CLIENT", "KILL", "TYPE", "normal"], check=True)
    os.write(user, b"y\n")
    assert client.wait(RUN_SECS_MAX) == 0


def check_eviction_guard(address: tuple[str, ...], store_a_record: Callable[[], object]) -> None:
    """The store has 20 to 64 MiB. Its own earlier records do not stop a run, and nor do others if the run's records fit beside them."""
    large = (*address, "--key-prefix", "b:", *OVERFILLING)
    for records in ("3000", "2000"):
        assert refusal(*large, "--records", records) == ""
    store_a_record()
    said = refusal(*large)
    assert ONE_AT_RISK in said and "--overwrite" in said
    needed, free = re.search(r"records may need ([\d.]+) MiB .* only ([\d.]+) MiB are free", said).groups()
    assert float(needed) > 2000 * 50000 / 2**20 > 48 >= float(free)
    assert refusal(*address, *TINY) == ""
    assert refusal(*large, "--overwrite") == ""


@pytest.mark.parametrize("is_cluster", [False, pytest.param(True, marks=pytest.mark.full)])
def test_a_run_does_not_make_batchkv_evict_other_records(servers: Servers, is_cluster: bool) -> None:
    server = servers.three("--partitions", 2, *CACHE)[0] if is_cluster else servers.start(*CACHE)

    def store_a_record() -> None:
        server.ask("SET", "session", "mine")
        if is_cluster:
            run("batchkv-admin", "--hosts", server.host, "verify")

    check_eviction_guard(("--hosts", server.host), store_a_record)


@pytest.mark.full
@pytest.mark.parametrize(
    ("scheme", "command", "write"),
    [
        ("redis", f"{REDIS} --maxmemory 32mb --maxmemory-policy allkeys-lru", b"SELECT 2\r\nSET session mine\r\nQUIT\r\n"),
        ("memcached", MEMCACHED, b"set session 0 0 4\r\nmine\r\nquit\r\n"),
    ],
)
def test_a_run_does_not_make_another_cache_evict_other_records(tmp_path: Path, scheme: str, command: str, write: bytes) -> None:
    with store(command, tmp_path) as address:

        def store_a_record() -> None:
            with socket.create_connection(tuple(address.split(":")), RUN_SECS_MAX) as connection:
                connection.sendall(write)
                connection.makefile().read()

        check_eviction_guard(("--target", f"{scheme}://{address}"), store_a_record)


@pytest.mark.parametrize(
    "words", ["--records 600 --value-bytes 50000", "--workload D --value-bytes 1000", "--workload D --key-prefix d: --value-bytes 10000"]
)
def test_runs_that_fit_beside_the_records_of_a_cache_need_no_consent(servers: Servers, words: str) -> None:
    server = servers.start(*CACHE)
    server.ask("SET", "session", "mine")
    for _ in range(2):
        assert refusal("--hosts", server.host, *words.split()) == ""
    assert server.ask("GET", "session") == b"$4\r\nmine\r\n"


def test_the_question_names_both_an_overwrite_and_an_eviction(servers: Servers) -> None:
    server = servers.start(*CACHE)
    server.ask("MSET", "17", "mine", "session", "mine")
    said = refusal("--hosts", server.host, *OVERFILLING)
    assert f"{FINDING} '17'" in said and EVICTION in said
    assert EVICTION not in refusal("--hosts", server.host)


@pytest.mark.full
@pytest.mark.parametrize(
    ("scheme", "command"), [("redis", f"{REDIS} --maxmemory 32mb --maxmemory-policy allkeys-lru"), ("memcached", MEMCACHED)]
)
def test_a_cache_that_is_full_of_earlier_runs_admits_only_runs_with_their_keys(tmp_path: Path, scheme: str, command: str) -> None:
    with store(command, tmp_path) as address:
        for records in ("2000", "4000", "2000", "2000"):
            assert refusal("--target", f"{scheme}://{address}", *OVERFILLING, *FILLING, "--records", records) == ""
        assert EVICTION in refusal("--target", f"{scheme}://{address}", *TINY)


@pytest.mark.full
@pytest.mark.parametrize(
    ("write", "database", "rights"),
    [("SET session:%d", 0, "+@all"), ("SET %d", 0, "+@all"), ("HSET %d name", 0, "+@all"), ("SET %d", 3, "+@all"), ("SET %d", 0, "-scan")],
)
def test_a_full_redis_loses_next_to_nothing_before_the_refusal(servers: Servers, tmp_path: Path, write: str, database: int, rights: str) -> None:
    with store(f"{REDIS} --maxmemory 16mb --maxmemory-policy allkeys-lru", tmp_path) as address:
        redis = ("redis-cli", "-u", f"redis://{address}/{database}")
        filling = "".join(f"{write % number} {1000 * 'v'}\r\n" for number in range(20000))
        subprocess.run([*redis, "--pipe"], input=filling, text=True, check=True)
        subprocess.run([*redis, "ACL", "SETUSER", "default", rights], check=True)
        before = int(subprocess.check_output([*redis, "DBSIZE"]))
        words = ("--target", f"redis://{address}", "--records", "200000", "--tasks", "128", "--batch-size", "1024")
        assert EVICTION in refusal(*words)
        # Redis needs memory for each connection, and for the statistics of each command that it executes for the first time.
        assert before - int(subprocess.check_output([*redis, "DBSIZE"])) < 300
        program, user = at_the_question(servers, CLIENT, *SHORT, "--target", f"redis://{address}", "--cache", "--key-prefix", "b:")
        os.write(user, b"y\n")
        assert program.wait(RUN_SECS_MAX) == 0


@pytest.mark.full
def test_a_redis_below_three_quarters_loses_nothing_to_reads_of_long_values(tmp_path: Path) -> None:
    with store(f"{REDIS} --maxmemory 32mb --maxmemory-policy allkeys-lru", tmp_path) as address:
        redis = ("redis-cli", "-u", f"redis://{address}")
        filling = "".join(f"SETRANGE {number} {100_000 if number < 150 else 20} v\r\n" for number in range(10000))
        subprocess.run([*redis, "--pipe"], input=filling, text=True, check=True)
        words = ("--target", f"redis://{address}", "--records", "1000", "--tasks", "8", "--batch-size", "512", "--operations", "100000")
        for only_reads in ((), ("--no-load", "--no-verify", "--workload", "C")):
            said = refusal(*words, *only_reads)
            assert "has the form of the run's keys" in said and "--key-prefix" in said
        assert subprocess.check_output([*redis, "DBSIZE"]) == b"10000\n"
        for other_keys in (("--key-prefix", "b:"), ("--keys", "user")):
            assert refusal(*words, *other_keys) == ""
        assert subprocess.check_output([*redis, "EXISTS", *map(str, range(10000))]) == b"10000\n"


@pytest.mark.full
def test_a_run_that_only_reads_finds_one_long_value_among_many_records_of_redis(tmp_path: Path) -> None:
    with store(f"{REDIS} --maxmemory 64mb --maxmemory-policy allkeys-lru", tmp_path) as address:
        redis = ("redis-cli", "-u", f"redis://{address}")
        filling = "SETRANGE 0 1000000 v\r\n" + "".join(f"SET session:{number} mine\r\n" for number in range(50000))
        subprocess.run([*redis, "--pipe"], input=filling, text=True, check=True)
        reads = ("--no-load", "--no-verify", "--workload", "C", "--tasks", "8", "--batch-size", "512", "--operations", "100000")
        # Without SCAN, the sample cannot find the value before the survey does.
        subprocess.run([*redis, "ACL", "SETUSER", "default", "-scan"], check=True)
        for workload, cure in (("C", "only reads"), ("D", "may destroy")):
            said = refusal("--target", f"redis://{address}", *reads, "--workload", workload)
            assert "key '0'" in said and cure in said
        assert subprocess.check_output([*redis, "DBSIZE"]) == b"50001\n"


@pytest.mark.full
def test_values_of_many_sizes_need_a_page_of_memcached_for_each(tmp_path: Path) -> None:
    with store(f"{MEMCACHED} -m 32", tmp_path) as address, socket.create_connection(tuple(address.split(":")), RUN_SECS_MAX) as connection:
        connection.sendall(b"set session 0 0 4\r\nmine\r\n")
        assert connection.recv(100) == b"STORED\r\n"
        words = ("--target", f"memcached://{address}", "--records", "1000")
        assert ONE_AT_RISK in refusal(*words, "--value-bytes", "16..20000")
        # Earlier runs with the shortest and the longest size leave the classes between them without a page.
        for sizes in (("--value-bytes", "9000..11000"), ("--value-bytes", "16"), ("--value-bytes", "20000", "--records", "10")):
            assert refusal(*words, *sizes) == ""
        assert ONE_AT_RISK in refusal(*words, "--value-bytes", "16..20000", "--records", "500")
        assert refusal(*words, "--value-bytes", "10000", "--records", "500") == ""


@pytest.mark.full
def test_a_repeated_run_uses_the_pages_that_memcached_has_given_its_sizes(tmp_path: Path) -> None:
    with store(f"{MEMCACHED} -m 64", tmp_path) as address, socket.create_connection(tuple(address.split(":")), RUN_SECS_MAX) as connection:
        connection.sendall(b"set session 0 0 4\r\nmine\r\n")
        assert connection.recv(100) == b"STORED\r\n"
        for _ in range(3):
            assert refusal("--target", f"memcached://{address}", "--records", "1000", "--value-bytes", "16..20000") == ""
        connection.sendall(b"touch session 0\r\n")
        assert connection.recv(100) == b"TOUCHED\r\n"


def test_inserts_without_a_load_recognise_the_loaded_records(servers: Servers) -> None:
    server = servers.start(*CACHE)
    words = ("--hosts", server.host, "--records", "3000", "--value-bytes", "1000")
    inserts = (*words, "--no-load", "--no-verify", "--workload", "D", "--operations", "300000")
    for command in (words, inserts):
        assert refusal(*command) == ""
    server.ask("SET", "session", "mine")
    said = refusal(*inserts)
    assert ONE_AT_RISK in said and "--operations" in said
    assert refusal(*inserts, "--operations", "1000") == ""


@pytest.mark.full
@pytest.mark.parametrize("rights", ["+@all -@dangerous", "+@read +@write +ping -@dangerous", "+get +set +del +ping"])
def test_a_redis_user_without_info_needs_consent(tmp_path: Path, rights: str) -> None:
    with store(f"{REDIS} --maxmemory 32mb --maxmemory-policy allkeys-lru", tmp_path) as address:
        redis = ("redis-cli", "-u", f"redis://{address}/2")
        subprocess.run([*redis, "ACL", "SETUSER", "app", "on", ">secret", "~*", *rights.split()], check=True)
        subprocess.run([*redis, "SET", "session", "mine"], check=True)
        words = ("--target", f"redis://app:secret@{address}")
        assert "+info" in refusal(*words, *OVERFILLING)
        assert refusal(*words, "--key-prefix", "b:", "--overwrite") == ""
        subprocess.run([*redis, "ACL", "SETUSER", "app", "+info"], check=True)
        assert refusal(*words) == ""
        assert "of its records at risk" in refusal(*words, *OVERFILLING)
        assert subprocess.check_output([*redis, "GET", "session"]) == b"mine\n"


@pytest.mark.full
def test_a_failed_question_does_not_turn_the_eviction_guard_off(tmp_path: Path) -> None:
    with store(f"{REDIS} --maxmemory 32mb --maxmemory-policy allkeys-lru", tmp_path) as address:
        subprocess.run(["redis-cli", "-u", f"redis://{address}", "SET", "session", "mine"], check=True)
        with load_balancer([address], hangs_up_at=lambda data: b"SCAN" in data) as proxy:
            assert ONE_AT_RISK in refusal("--target", f"redis://{proxy}", *OVERFILLING)
            assert refusal("--target", f"redis://{proxy}") == ""
    with store(MEMCACHED, tmp_path) as address, load_balancer([address], hangs_up_at=lambda data: b"stats slabs" in data) as proxy:
        words = ("--target", f"memcached://{proxy}")
        assert NO_STATISTICS in run("batchkv-client", *SHORT, *words, code=1)
        assert refusal(*words, "--overwrite") == ""


@pytest.mark.full
@pytest.mark.parametrize("evicts", [True, False])
def test_a_store_without_spare_connections_keeps_its_records(tmp_path: Path, evicts: bool) -> None:
    command = f"{REDIS} --maxmemory 32mb --maxmemory-policy allkeys-lru" if evicts else REDIS
    with store(command, tmp_path) as address, load_balancer([address], hangs_up_at=lambda _: True) as broken:
        redis = ("redis-cli", "-u", f"redis://{address}")
        subprocess.run([*redis, "SET", "session", "mine"], check=True)
        errors = []
        for working_connections in range(100):
            with load_balancer(working_connections * [address] + 100 * [broken]) as proxy:
                done = finished("--target", f"redis://{proxy}", *OVERFILLING, *FILLING)
            assert subprocess.check_output([*redis, "GET", "session"]) == b"mine\n", working_connections
            if done.returncode != 1:
                break
            errors.append(done.stderr)
    assert done.returncode == (2 if evicts else 0), done.stderr
    # Only a cache needs a connection beyond those of the workers.
    assert (NO_STATISTICS in errors[-1]) == evicts


def test_a_batchkv_without_spare_connections_keeps_its_records(servers: Servers) -> None:
    server = servers.start(*CACHE)
    server.ask("SET", "session", "mine")
    errors = []
    with load_balancer([server.host], hangs_up_at=lambda _: True) as broken:
        for working_connections in range(100):
            with load_balancer(working_connections * [server.host] + 100 * [broken]) as proxy:
                done = finished("--hosts", proxy, *OVERFILLING, *FILLING)
            if done.returncode != 1:
                break
            errors.append(done.stderr)
    assert ONE_AT_RISK in done.stderr and NO_STATISTICS in errors[-1]


@pytest.mark.full
def test_records_that_expire_during_the_survey_hide_no_other_record(tmp_path: Path) -> None:
    with store(f"{REDIS} --maxmemory 32mb --maxmemory-policy allkeys-lru", tmp_path) as address:
        redis = ("redis-cli", "-u", f"redis://{address}")
        assert refusal("--target", f"redis://{address}", "--value-bytes", "50000", "--ttl", "1h") == ""
        assert refusal("--target", f"redis://{address}", *OVERFILLING, "--operations", "1", "--warmup-secs", "0", "--ttl", "1h") == ""
        subprocess.run([*redis, "SET", "session", "mine"], check=True)
        has_read_last_key = False

        def expire_before_the_second_count(data: bytes) -> bool:
            nonlocal has_read_last_key
            has_read_last_key |= b"\r\n1999\r\n" in data and b"GETRANGE" not in data
            if has_read_last_key and b"INFO" in data:
                subprocess.run([*redis, "PEXPIRE", "17", "1"], check=True)
                wait_until("the expiry", lambda: subprocess.check_output([*redis, "EXISTS", "17"]) == b"0\n")
            return False

        with load_balancer([address], hangs_up_at=expire_before_the_second_count) as proxy:
            assert ONE_AT_RISK in refusal("--target", f"redis://{proxy}", *OVERFILLING)
        assert subprocess.check_output([*redis, "EXISTS", "17"]) == b"0\n"


@pytest.mark.full
def test_the_sample_that_is_read_back_does_not_count_as_all_records(tmp_path: Path) -> None:
    with store(f"{REDIS} --maxmemory 160mb --maxmemory-policy allkeys-lru", tmp_path) as address:
        subprocess.run(["redis-cli", "-u", f"redis://{address}", "SET", "session", "mine"], check=True)
        words = ("--target", f"redis://{address}", "--records", "300000", "--tasks", "128", "--batch-size", "4096")
        assert ONE_AT_RISK in refusal(*words, "--audit")
        assert refusal(*words) == ""


@pytest.mark.full
def test_a_memcached_whose_pages_belong_to_another_size_counts_as_full(tmp_path: Path) -> None:
    with store(MEMCACHED, tmp_path) as address, socket.create_connection(tuple(address.split(":")), RUN_SECS_MAX) as connection:
        keys = [b"page:%d" % number for number in range(1500)]
        connection.sendall(b"".join(b"set %s 0 0 50000 noreply\r\n%s\r\n" % (key, 50000 * b"v") for key in keys))
        connection.sendall(b"".join(b"delete %s noreply\r\n" % key for key in keys) + b"set session 0 0 128\r\n" + 128 * b"v" + b"\r\n")
        assert connection.recv(100) == b"STORED\r\n"
        words = ("--target", f"memcached://{address}", "--records", "50000")
        assert ONE_AT_RISK in refusal(*words)
        connection.sendall(b"delete session\r\n")
        assert connection.recv(100) == b"DELETED\r\n"
        assert refusal(*words, "--records", "100") == ""


def test_the_counters_of_an_earlier_run_are_not_at_risk(servers: Servers) -> None:
    server = servers.start(*CACHE)
    assert refusal("--hosts", server.host, "--mix", "read=0.5,incr=0.5") == ""
    assert refusal("--hosts", server.host, *OVERFILLING, "--value-bytes", "128", "--records", "1000000") == ""


def test_a_tiny_run_does_not_make_a_full_batchkv_evict(servers: Servers) -> None:
    server = servers.start(*CACHE)
    assert refusal("--hosts", server.host, *OVERFILLING, *FILLING) == ""
    assert EVICTION in refusal("--hosts", server.host, *TINY)


@pytest.mark.full
def test_a_cluster_without_one_member_counts_all_its_records(servers: Servers) -> None:
    member, _, killed = servers.three("--partitions", 2, *CACHE)
    words = ("--hosts", member.host, "--value-bytes", "50000")
    assert refusal(*words, "--records", "50") == ""
    member.ask("SET", "session", "mine")
    run("batchkv-admin", "--hosts", member.host, "verify")
    killed.kill()
    wait_until("new leaders", lambda: member.ask("MGET", *map(str, range(1000, 1020))).startswith(b"*20"))
    assert ONE_AT_RISK in refusal(*words, *OVERFILLING)


@pytest.mark.full
def test_the_replies_in_flight_count_against_the_memory_of_redis(tmp_path: Path) -> None:
    with store(f"{REDIS} --maxmemory 32mb --maxmemory-policy allkeys-lru", tmp_path) as address:
        subprocess.run(["redis-cli", "-u", f"redis://{address}", "SET", "session", "mine"], check=True)
        words = ("--target", f"redis://{address}", "--records", "50", "--value-bytes", "100000", "--operations", "2000")
        assert refusal(*words, "--in-flight", "16") == ""
        for only_reads in ((), ("--no-load", "--workload", "C")):
            assert ONE_AT_RISK in refusal(*words, "--tasks", "8", *only_reads)
        # A run that expects short values still gets the earlier run's long ones.
        assert ONE_AT_RISK in refusal(*words, "--tasks", "8", "--no-load", "--no-verify", "--workload", "C", "--value-bytes", "128")
        assert ONE_AT_RISK in refusal(*words, "--tasks", "8", "--operations", "10", "--warmup-secs", "1")
        assert ONE_AT_RISK in refusal(*words, "--tasks", "8", "--in-flight", "16", "--records", "150")
        # Without a flag for the load, a calibration sends full batches.
        calibrated = ("--target", f"redis://{address}", "--records", "20", "--value-bytes", "100000", "--operations", "10")
        assert ONE_AT_RISK in run("batchkv-client", *calibrated, code=2)
        paced = ("--rate", "500", "--secs", "1", "--warmup-secs", "0", "--records", "100", "--key-prefix", "paced:")
        run("batchkv-client", "--target", f"redis://{address}", *paced)


@pytest.mark.full
def test_a_started_cache_keeps_the_records_of_another_database(real: Launcher, tmp_path: Path) -> None:
    files = f"--dir {tmp_path} --appendonly yes --appendfsync always"
    with store(f"{REDIS} {files}", tmp_path) as address:
        subprocess.run(["redis-cli", "-u", f"redis://{address}/3", "SET", "session", "mine"], check=True)
    flags = f"{files} --maxmemory 16mb --maxmemory-policy allkeys-lru"
    done = real.run("--local", "--no-plots", "--store", "redis", "--server-args", flags, *SHORT, *OVERFILLING)
    assert done.returncode == 2 and EVICTION in done.stderr, done.stdout + done.stderr


@pytest.mark.full
def test_several_clients_find_one_record_among_those_of_an_earlier_run(real: Launcher, servers: Servers) -> None:
    """The clients' shares of the earlier records differ, since their number is odd."""
    server = servers.start(*CACHE)
    address = ("--servers", "0", "--clients", "2", "--hosts", server.host, "--no-plots")
    words = (*address, *SHORT, "--records", "1001", "--value-bytes", "50000")
    for _ in range(2):
        assert real.run(*words).returncode == 0
    server.ask("SET", "session", "mine")
    done = real.run(*words)
    assert done.returncode == 2 and ONE_AT_RISK in done.stderr, done.stdout + done.stderr


@pytest.mark.full
def test_a_memcached_that_never_evicts_needs_no_consent(tmp_path: Path) -> None:
    with store(f"{MEMCACHED} --disable-evictions", tmp_path) as address:
        words = ("--target", f"memcached://{address}", "--warmup-secs", "0")
        assert refusal(*words, "--key-prefix", "other:") == ""
        assert refusal(*words, *OVERFILLING) == ""


@pytest.mark.full
def test_an_empty_database_does_not_hide_the_records_of_another_one(tmp_path: Path) -> None:
    with store(f"{REDIS} --maxmemory 8mb --maxmemory-policy allkeys-lru", tmp_path) as address:
        subprocess.run(["redis-cli", "-u", f"redis://{address}/2", "SET", "session", "mine"], check=True)
        for words in (("--records", "1M"), ("--no-load", "--mix", "insert=1", "--operations", "1M")):
            assert EVICTION in refusal("--target", f"redis://{address}", *words)
        assert refusal("--target", f"redis://{address}") == ""


@pytest.mark.full
def test_a_store_that_the_launcher_starts_keeps_the_records_in_its_files(real: Launcher, servers: Servers, tmp_path: Path) -> None:
    server = servers.start("--data-dir", tmp_path / "data")
    server.ask("SET", "17", "seventeen")
    server.kill()
    words = ("--local", "--no-plots", "--store", "batchkv-resp", "--server-args", f"--data-dir {tmp_path}/data", *SHORT)
    done = real.run(*words)
    assert done.returncode == 2 and f"{FINDING} '17'" in done.stderr and "--overwrite" in done.stderr, done.stdout + done.stderr
    assert real.run(*words, "--overwrite").returncode == 0


@pytest.mark.full
@pytest.mark.parametrize("name", ["batchkv-resp", "redis", "memcached", "etcd"])
def test_a_new_store_that_the_launcher_starts_is_not_read_first(real: Launcher, name: str) -> None:
    """No client could read so many keys."""
    done = real.run("--local", "--no-plots", "--store", name, *SHORT, "--cache", "--records", str(10**12), "--warmup-secs", "0")
    assert done.returncode == 0, done.stdout + done.stderr
