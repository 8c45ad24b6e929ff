"""The workflow for a public host is valid."""

from __future__ import annotations

import shutil

import pytest
from source_trees import output_of
from support import CHECKOUT

ACTIONLINT = shutil.which(CHECKOUT / ".cache/actionlint/bin/actionlint") or shutil.which("actionlint")


@pytest.mark.full
@pytest.mark.skipif(not ACTIONLINT, reason="actionlint is missing: ./test.sh --install-system-packages")
def test_actionlint_accepts_the_workflow() -> None:
    assert output_of(ACTIONLINT, ".github/workflows/test.yml") == ""
