"""Fixtures of the system tests."""

from __future__ import annotations

import fcntl
import gc
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE))
pytest.register_assert_rewrite("conformance", "user_shell", "logged_servers")

from confinement import own_control_group  # noqa: E402
from logged_servers import Servers  # noqa: E402
from support import NAMES, PROGRAMS, PROGRAMS_ABSENT, Launcher, programs_absent  # noqa: E402
from user_shell import UserShell  # noqa: E402

from bench.launcher.programs.versions import launcher_version  # noqa: E402

# Each process imports all test files. Their objects live long, so frequent garbage collections free little.
gc.set_threshold(50_000)


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Of several test processes, only one executes all runs on nodes: tests identify what a run leaves there by its
    second.
    """
    for item in items:
        if "nodes" in getattr(item, "fixturenames", ()):
            item.add_marker(pytest.mark.xdist_group("nodes"))
        elif item.get_closest_marker("loaded_cluster") and not item.get_closest_marker("xdist_group"):
            # Otherwise all test processes could be waiting for the lock.
            item.add_marker(pytest.mark.xdist_group("loaded clusters"))


def pytest_runtest_setup(item: pytest.Item) -> None:
    if item.get_closest_marker("cgroup_v1") and not own_control_group():
        pytest.skip("needs root and control groups of version 1")


@pytest.fixture(autouse=True)
def one_loaded_cluster(request: pytest.FixtureRequest) -> Iterator[None]:
    """Two such clusters take each other's CPU time, and miss their heartbeats. The Rust tests lock the same file."""
    if not request.node.get_closest_marker("loaded_cluster") or programs_absent():
        yield
        return
    with (PROGRAMS / "loaded-cluster.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


@pytest.fixture(autouse=True)
def chart_formats(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """PNG and PDF take half of a report's time, and the same code draws them for every chart."""
    if not any(map(request.node.get_closest_marker, ("all_formats", "packages"))):
        monkeypatch.setenv("BATCHKV_SVG_ONLY", "1")


@pytest.fixture
def fake(tmp_path: Path) -> Launcher:
    """The launcher with stand-ins for the two programs, which tests can cause to fail."""
    programs = tmp_path / "programs"
    shutil.copytree(HERE / "programs", programs)
    for program in programs.iterdir():
        program.write_text(program.read_text().replace("@VERSION@", launcher_version()))
    return Launcher(programs, tmp_path / "logs")


@pytest.fixture
def real(tmp_path: Path) -> Launcher:
    """The launcher with the built programs, under a path that only this test uses: so the test finds its own
    processes.
    """
    if programs_absent():
        pytest.skip(PROGRAMS_ABSENT)
    programs = tmp_path / "programs"
    programs.mkdir()
    for name in NAMES:
        (programs / f"batchkv-{name}").symlink_to(PROGRAMS / f"batchkv-{name}")
    return Launcher(programs, tmp_path / "logs")


@pytest.fixture
def shell(tmp_path: Path) -> UserShell:
    """The scripts with the built programs and their own defaults."""
    if programs_absent():
        pytest.skip(PROGRAMS_ABSENT)
    return UserShell(tmp_path)


@pytest.fixture
def servers(tmp_path: Path) -> Iterator[Servers]:
    """Starts servers that end with the test."""
    if programs_absent():
        pytest.skip(PROGRAMS_ABSENT)
    with Servers(tmp_path) as started:
        yield started
