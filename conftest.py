"""The environment that all Python tests share."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest

from bench.launcher.machines.cloudlab import TMCC

# On a node of CloudLab, the tests' runs would otherwise find the experiment's other nodes, and start programs there.
if shutil.which("geni-get") or TMCC.exists():
    os.environ["PATH"] = f"{Path(__file__).parent / 'tests/cloudlab/single_node'}:{os.environ['PATH']}"


@pytest.fixture(autouse=True)
def own_environment() -> Iterator[None]:
    """The launcher sets variables and changes its directory. Later tests of the same process must not inherit either."""
    directory = Path.cwd()
    with mock.patch.dict(os.environ):
        yield
    os.chdir(directory)
