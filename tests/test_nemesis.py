"""Two seeds of tests/nemesis.py, which take half a minute each. Run that program by hand for more."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest
from nemesis import NOT_WHOLE, run
from support import PROGRAMS, PROGRAMS_ABSENT, programs_absent

pytestmark = [
    pytest.mark.full,
    pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT),
    pytest.mark.skipif(
        os.geteuid() != 0 or not shutil.which("ip") or not shutil.which("tc"),
        reason="namespaces need root and iproute2",
    ),
]


@pytest.mark.parametrize(("seed", "servers"), [(1, 3), pytest.param(2, 5, marks=pytest.mark.deployments)])
@pytest.mark.loaded_cluster
def test_a_cluster_keeps_its_word_through_all_faults(tmp_path: Path, seed: int, servers: int) -> None:
    verdict = run(seed, servers, tmp_path, PROGRAMS, mutant=None)
    print(verdict.words)
    # The time until the cluster is complete again depends on the host, so only a person judges it.
    assert [fault for fault in verdict.faults if not fault.startswith(NOT_WHOLE)] == []
