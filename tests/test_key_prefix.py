"""A run with `--key-prefix` leaves a store's other keys alone."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest
from support import BY_COUNT, PROGRAMS, PROGRAMS_ABSENT, programs_absent, run

from bench.launcher.study.stores_study import servers

pytestmark = [pytest.mark.full, pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)]
SHORT = ("--records", "500", "--tasks", "4", "--batch-size", "64", *BY_COUNT)
CHECKS = ("--workload", "A", "--audit", "--check-linearizability", "1")
LONGEST = "p" * 99 + ":"


@contextmanager
def server(*words: object) -> Iterator[str]:
    """The address of a server on a free port."""
    command = [str(PROGRAMS / "batchkv-server"), "--listen", "127.0.0.1:0", *map(str, words)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield next(line.split()[1] for line in process.stdout if line.startswith("ready "))
        finally:
            process.kill()


def measured_beside_other_keys(store: Sequence[str], prefix: str, output: Path, *words: str) -> dict:
    """The summary of a run that has written its own keys, and no others."""
    others = ("0", "1", "2", f"{prefix}1:name", "zebra")
    for key in others:
        run("batchkv-client", "put", key, "mine", *store)
    run("batchkv-client", *store, *SHORT, *words, "--key-prefix", prefix, "--output", output)
    assert [run("batchkv-client", "get", key, *store) for key in others] == ["mine"] * len(others)
    assert run("batchkv-client", "delete", f"{prefix}499", *store) == "deleted\n"
    summary = json.loads((output / "summary.json").read_text())
    assert (summary["workload"]["key_prefix"], summary["verify_failures"], summary["errors"]) == (prefix, 0, 0)
    return summary


@pytest.mark.parametrize("prefix", ["b:", "größe {1}/", LONGEST])
def test_other_keys_survive_on_several_servers(prefix: str, tmp_path: Path) -> None:
    with server("--servers", 2, "--server-index", 0) as first, server("--servers", 2, "--server-index", 1) as second:
        summary = measured_beside_other_keys(("--hosts", f"{first},{second}"), prefix, tmp_path, *CHECKS)
    assert summary["audit"]["records"] > 0


@pytest.mark.parametrize("name", ["batchkv-replicated", "redis", "memcached", "etcd"])
def test_other_keys_survive_in_a_store(name: str, tmp_path: Path) -> None:
    if not servers.installed(name):
        pytest.skip(f"{servers.STORES[name].program} is not installed")
    with servers.running(name, PROGRAMS) as store:
        summary = measured_beside_other_keys(store.words[:2], LONGEST, tmp_path, *CHECKS)
    assert summary["audit"]["records"] > 0


def test_scans_run_on_into_other_keys(tmp_path: Path) -> None:
    with server("--engine", "lsm", "--data-dir", tmp_path / "data") as address:
        summary = measured_beside_other_keys(("--hosts", address), "b:", tmp_path / "run", "--workload", "E")
    assert summary["verified"] > 0
