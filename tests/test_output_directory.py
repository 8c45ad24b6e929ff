"""`--output` may name a directory with the user's own files, or with earlier results."""

from __future__ import annotations

import shutil
import signal
import subprocess
from pathlib import Path

import pytest
from logged_servers import Servers
from support import PROGRAMS, RUN_SECS_MAX, run

SHORT = ("--records", "100", "--operations", "100", "--warmup-secs", "0", "--tasks", "2", "--batch-size", "64")
CHECKS = ("--audit", "--check-linearizability", "1")
USUAL = ("summary.json", "throughput.csv", "latency.hlog", "latency.csv", "nodes.csv", "resources.csv")
OF_CHECKS = ("history.csv", "audit.json")
MINE = b"# run 1\nsecond,unix_time,ops\n1,2,3\n"


def files(directory: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in directory.iterdir() if path.is_file()}


@pytest.fixture
def output(tmp_path: Path) -> Path:
    (tmp_path / "output").mkdir()
    return tmp_path / "output"


def test_a_run_replaces_the_files_of_an_earlier_one_and_keeps_the_users(servers: Servers, output: Path) -> None:
    client = ("batchkv-client", "--hosts", servers.start().host, *SHORT, "--output", output)
    run(*client, *CHECKS)
    first = files(output)
    run(*client, *CHECKS)
    assert set(first) == {*USUAL, *OF_CHECKS} and all(files(output)[name] != first[name] for name in ("summary.json", *OF_CHECKS))
    run(*client)
    assert set(files(output)) == set(USUAL)
    mine = dict.fromkeys((*OF_CHECKS, "member_history.csv", "notes.txt"), MINE)
    for name in mine:
        (output / name).write_bytes(MINE)
    run(*client)
    assert mine.items() <= files(output).items()


@pytest.mark.parametrize("name", [*USUAL, *OF_CHECKS])
def test_a_run_does_not_start_if_a_users_file_has_the_name_of_a_result(servers: Servers, output: Path, name: str) -> None:
    server = servers.start()
    (output / name).write_bytes(MINE)
    said = run("batchkv-client", "--hosts", server.host, *SHORT, *CHECKS, "--output", output, code=2)
    assert str(output / name) in said and "--output" in said
    assert files(output) == {name: MINE} and server.ask("DBSIZE") == b":0\r\n"


def test_earlier_results_stay_if_a_run_measures_nothing(servers: Servers, output: Path) -> None:
    server = servers.start()
    words = ("--hosts", server.host, *SHORT, "--output", output)
    run("batchkv-client", *words)
    earlier = files(output)
    with subprocess.Popen([PROGRAMS / "batchkv-client", *words, "--warmup-secs", "600"], stdout=subprocess.PIPE, text=True) as client:
        assert any(line.startswith("loaded") for line in client.stdout)
        client.send_signal(signal.SIGINT)
        assert "keeps the earlier results" in client.communicate(timeout=RUN_SECS_MAX)[0]
    words_of_a_long_run = ("--hosts", server.host, "--records", "100", "--warmup-secs", "0", "--secs", "600", "--output", output)
    with subprocess.Popen([PROGRAMS / "batchkv-client", *words_of_a_long_run, "--rate", "1"], stdout=subprocess.PIPE, text=True) as client:
        assert any(line.startswith("measuring") for line in client.stdout)
        client.send_signal(signal.SIGINT)
        said = client.communicate(timeout=RUN_SECS_MAX)[0]
    # On a busy machine, the signal may come after the first measured second.
    assert ("throughput 0.00 ops/s" in said) == (files(output) == earlier)
    earlier = files(output)
    server.ask("SET", "17", "seventeen")
    run("batchkv-client", *words, code=2)
    server.kill()
    run("batchkv-client", *words, code=1)
    assert files(output) == earlier


def test_a_merge_keeps_a_users_file(servers: Servers, output: Path) -> None:
    run("batchkv-client", "--hosts", servers.start().host, *SHORT, "--output", output / "client-0")
    shutil.copy(__file__, output / "nodes.csv")
    assert "nodes.csv" in run("batchkv-client", "merge", output, code=1)
    assert (output / "nodes.csv").read_text() == Path(__file__).read_text()
