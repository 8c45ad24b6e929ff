"""The fixture that all Python tests share."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest


@pytest.fixture(autouse=True)
def own_environment() -> Iterator[None]:
    """The launcher sets variables and changes its directory. Later tests of the same process must not inherit either."""
    directory = Path.cwd()
    with mock.patch.dict(os.environ):
        yield
    os.chdir(directory)
