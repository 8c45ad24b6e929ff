"""The differences between a checkout and the installed package: places, programs, and the names of the commands."""

from __future__ import annotations

import sys
from pathlib import Path

from bench.launcher.common.errors import LaunchError, UsageError

# The directory that has bench/ and plots/.
SOURCES = Path(__file__).resolve().parents[3]
IS_INSTALLED = SOURCES.parts[-2:] == ("batchkv", "_lib")
# The directory that gets logs/ and studies/.
WORKING_DIRECTORY = Path.cwd() if IS_INSTALLED else SOURCES
# The file that executes a run; see `launcher_command`.
LAUNCHER = SOURCES.with_name("__main__.py") if IS_INSTALLED else SOURCES / "run-cluster.sh"
# The commands as a user types them, and as messages name them.
RUN = "batchkv run" if IS_INSTALLED else "./run-cluster.sh"
STUDY = "batchkv study" if IS_INSTALLED else "./run-study.sh"
RUN_NAME = RUN.removeprefix("./")
STUDY_NAME = STUDY.removeprefix("./")


def launcher_command(launcher: Path = LAUNCHER) -> list[str]:
    """The words that start this launcher, or another run-cluster.sh."""
    if IS_INSTALLED and launcher == LAUNCHER:
        return [sys.executable, str(launcher), "run"]
    return [str(launcher)]


def require_checkout(reason: str) -> None:
    """Raises a UsageError in the installed package."""
    if IS_INSTALLED:
        raise UsageError(f"{reason}: clone batchkv's repository, and use ./run-study.sh there")


def installed_program(name: str) -> Path:
    """A program that was installed with this package. PATH may lack it, or lead to another version."""
    # A checkout does not need this slow import.
    from importlib.metadata import distributions

    site = SOURCES.parents[1]
    files = [file for package in distributions(name="batchkv", path=[str(site)]) for file in package.files or ()]
    recorded = [site / file for file in files if file.name == name]
    # `pip install --target` moves the programs after it has recorded their paths.
    for path in (site / "bin" / name, *recorded):
        if path.is_file():
            return path.parent.resolve() / name
    raise LaunchError(f"{name} is missing from the installation in {site}: install batchkv again")
