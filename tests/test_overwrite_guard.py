"""The benchmark looks for values that no benchmark wrote, before its first write."""

from __future__ import annotations

import os
import pty
import signal
import subprocess
from pathlib import Path

import pytest
from logged_servers import LONE_MEMBER, Servers
from support import CHECKOUT, PROGRAMS, RUN_SECS_MAX, Launcher, run

from bench.launcher.study.engine import measurement
from bench.launcher.study.stores_study import servers as stores

CLIENT = PROGRAMS / "batchkv-client"
SHORT = ("--records", "100", "--operations", "100", "--tasks", "2", "--batch-size", "64")
FINDING = "that no benchmark wrote; the first is the key"


def warnings(*words: str) -> str:
    """The error output of a run without a terminal, which must succeed."""
    done = subprocess.run([CLIENT, *SHORT, *words], input="", capture_output=True, text=True, timeout=RUN_SECS_MAX, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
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
def test_a_script_gets_a_warning_but_not_for_the_values_of_earlier_runs(servers: Servers, flags: tuple) -> None:
    server = servers.start(*flags)
    server.ask("MSET", "17", "seventeen", "99", "", "100", "beyond the records")
    said = warnings("--hosts", server.host, "--value-bytes", "1..40")
    assert f"warning: 2 of the run's first 100 keys hold values {FINDING} '17'" in said
    assert "--key-prefix" in said and "--overwrite" in said
    assert warnings("--hosts", server.host) == ""


@pytest.mark.parametrize(
    ("key", "words", "is_found"),
    [
        ("17", "--overwrite", False),
        ("17", "--key-prefix b:", False),
        ("b:17", "--key-prefix b: --no-verify", True),
        ("17", "--no-load --mix delete=1", True),
        ("17", "--no-load --workload C --no-verify", False),
        ("17", "--cache --no-verify", True),
        ("65535", "--workload D", True),
        ("c17", "--mix incr=1", True),
    ],
)
def test_it_looks_at_the_keys_that_the_run_may_write(servers: Servers, key: str, words: str, is_found: bool) -> None:
    server = servers.start()
    server.ask("SET", key, "mine")
    assert (f"{FINDING} '{key}'" in warnings("--hosts", server.host, *words.split())) == is_found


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
def test_the_launcher_shows_the_warning_and_the_lines_after_it(real: Launcher, servers: Servers, tmp_path: Path) -> None:
    server = servers.start("--data-dir", tmp_path / "data/node0")
    server.ask("SET", "17", "seventeen")
    server.kill()
    done = real.run("--local", "--no-plots", "--data-dir", str(tmp_path / "data"), *SHORT)
    assert done.returncode == 0 and "measuring for" in done.stdout.partition(FINDING)[2], done.stdout + done.stderr


def test_a_study_of_a_running_store_shows_the_warning(servers: Servers, tmp_path: Path, capfd: pytest.CaptureFixture) -> None:
    server = servers.start()
    server.ask("SET", "17", "seventeen")
    measurement.run_client(PROGRAMS, ["--hosts", server.host, *SHORT], tmp_path / "run")
    assert f"{FINDING} '17'" in capfd.readouterr().err


@pytest.mark.full
@pytest.mark.skipif(not stores.installed("redis"), reason="redis-server is not installed")
def test_records_of_redis_that_a_get_cannot_show_are_found() -> None:
    with stores.running("redis", PROGRAMS) as store:
        flag, url = store.words[:2]
        subprocess.run(["redis-cli", "-u", url, "HSET", "17", "name", "alice"], check=True)
        assert f"{FINDING} '17'" in warnings(flag, url)
        for options in ((), ("--target-options", "mget")):
            subprocess.run(["redis-cli", "-u", url, "SETRANGE", "18", "5000000", "x"], check=True)
            assert f"1 of the run's first 100 keys cannot be read or holds a value {FINDING} '18'" in warnings(flag, url, *options)
        # The keys below 100 can only be written.
        subprocess.run(["redis-cli", "-u", url, "ACL", "SETUSER", "default", "resetkeys", "~???*", "(+set ~*)"], check=True)
        assert "100 of the run's first 100 keys cannot be read" in warnings(flag, url, "--mix", "update=1", "--no-verify")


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
