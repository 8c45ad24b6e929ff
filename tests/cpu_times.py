"""A pytest plugin (`-p tests.cpu_times`) that prints the CPU time of each test file, with that of its child processes.

A process counts once its parent has waited for it, so orphans are missing. With -v each test gets a line of its own.
"""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Generator

import pytest

CPU_SECS_BEFORE = pytest.StashKey[float]()


def cpu_secs() -> float:
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item) -> None:
    item.stash[CPU_SECS_BEFORE] = cpu_secs()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if report.when == "teardown":
        # xdist sends the attributes of a report to the main process.
        report.cpu_secs = cpu_secs() - item.stash[CPU_SECS_BEFORE]
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    totals: Counter[str] = Counter()
    for reports in terminalreporter.stats.values():
        for report in reports:
            if hasattr(report, "cpu_secs"):
                totals[report.nodeid if terminalreporter.verbosity > 0 else report.fspath] += report.cpu_secs
    terminalreporter.section("CPU times")
    for name, secs in totals.most_common():
        terminalreporter.line(f"{secs:7.1f} CPU s  {name}")
