"""A short run of tests/restarts.py: one command line starts any server of a cluster, and restarts lose no data. Run
that program by hand for more.
"""

from __future__ import annotations

from pathlib import Path

import pytest
from restarts import run
from support import PROGRAMS, PROGRAMS_ABSENT, programs_absent

pytestmark = [pytest.mark.full, pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)]


@pytest.mark.parametrize(("seed", "sync"), [(1, "always"), (4, "none")])
@pytest.mark.loaded_cluster
def test_restarts_lose_nothing(tmp_path: Path, seed: int, sync: str) -> None:
    done = run(PROGRAMS, tmp_path, servers=3, secs=10, seed=seed, flags=["--sync", sync])
    assert "writes audited" in done, done
