"""The benchmark measures times to live, increments and compare-and-sets on real stores."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from support import PROGRAMS, PROGRAMS_ABSENT, programs_absent, run

from bench.launcher.study.stores_study import servers

pytestmark = [pytest.mark.full, pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)]
SHORT = ("--records", "500", "--tasks", "4", "--batch-size", "512", "--operations", "20000")
MIX = ("--mix", "read=0.3,update=0.1,delete=0.1,incr=0.2,cas=0.3", "--audit", "--check-linearizability", "1")
INSERTS = ("--records", "10", "--mix", "insert=1", "--ttl", "5ms", "--rate", "100", "--operations", "300")


@pytest.mark.parametrize("name", ["batchkv-replicated", "redis", "memcached"])
def test_updates_pass_all_checks(name: str, tmp_path: Path) -> None:
    if not servers.installed(name):
        pytest.skip(f"{servers.STORES[name].program} is not installed")
    multi = () if name.startswith("batchkv") else ("--target-options", "multi")
    with servers.running(name, PROGRAMS) as store:
        for words in ((), ("--ttl", "1h", *multi), ("--ttl", "5ms")):
            run("batchkv-client", *store.words[:2], *SHORT, *MIX, *words, "--output", tmp_path)
            summary = json.loads((tmp_path / "summary.json").read_text())
            counts = summary["counts"]
            assert summary["increments"]["counted"] == counts["increments"] > 0
            assert min(counts["compare_and_sets"], counts["conflicts"]) > 0
        # The run is INVALID if its first inserts are still there at the end.
        run("batchkv-client", *store.words[:2], *INSERTS)
