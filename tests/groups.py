"""A pytest plugin (`-p tests.groups --group NAME`) that selects a group of test.sh. Its marks put each test into exactly one."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

# The first of these marks that a test has decides.
GROUP_OF_MARK = {"packages": "packages", "deployments": "deployments", "full": "system"}
UNMARKED = "quick"
FILE_MARKED_FULL = re.compile(r"^pytestmark = \[?\s*pytest\.mark\.full(,|$)", re.MULTILINE)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--group", choices=[UNMARKED, *GROUP_OF_MARK.values()], default=UNMARKED)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Each test process imports all collected files, so the quick group leaves out the files without a quick test."""
    if config.getoption("group") != UNMARKED or not collection_path.match("test_*.py"):
        return None
    return True if FILE_MARKED_FULL.search(collection_path.read_text(encoding="utf-8")) else None


def group_of(item: pytest.Item) -> str:
    return next((group for mark, group in GROUP_OF_MARK.items() if item.get_closest_marker(mark)), UNMARKED)


# The hooks of conftest.py add marks.
@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    group = config.getoption("group")
    config.hook.pytest_deselected(items=[item for item in items if group_of(item) != group])
    items[:] = [item for item in items if group_of(item) == group]
