"""The benchmark measures the hit rate of real stores."""

from __future__ import annotations

import json
import socket
from pathlib import Path

import pytest
from support import PROGRAMS, PROGRAMS_ABSENT, programs_absent, run

from bench.launcher.study.stores_study import servers

pytestmark = [pytest.mark.full, pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)]
RECORDS = 2000
CACHE = ("--cache", "--records", RECORDS, "--theta", "0", "--tasks", "2", "--in-flight", "400", "--operations", "10000")


@pytest.mark.parametrize("name", ["batchkv-replicated", "redis", "memcached"])
def test_misses_are_filled_also_after_sizes_have_shifted(name: str, tmp_path: Path) -> None:
    if not servers.installed(name):
        pytest.skip(f"{servers.STORES[name].program} is not installed")
    evicts = name == "redis"
    with servers.running(name, PROGRAMS) as store:
        if evicts:
            with socket.create_connection(("127.0.0.1", next(iter(store.processes)))) as connection:
                connection.sendall(b"CONFIG SET maxmemory 4mb maxmemory-policy allkeys-lru\r\n")
                assert connection.recv(5) == b"+OK\r\n"
        for words in (("--value-bytes", "3000"), ("--value-bytes", "5000", "--key-prefix", "b", "--ttl", "1h")):
            said = run("batchkv-client", *store.words[:2], *CACHE, *words, "--output", tmp_path)
            summary = json.loads((tmp_path / "summary.json").read_text())
            assert f"hit rate {100 * summary['hit_rate']:.2f} %" in said
            assert summary["counts"]["fills"] == summary["counts"]["misses"]
            assert (summary["counts"]["misses"] > 2 * RECORDS) == evicts
            assert summary["verified"] > 0
