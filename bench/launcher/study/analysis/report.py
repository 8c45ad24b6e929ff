"""Makes the report of a study, and complains under the name of its script."""

from __future__ import annotations

from pathlib import Path

from bench.launcher.common import installation
from bench.launcher.common.errors import LaunchError
from bench.launcher.common.passwords import hidden
from bench.launcher.common.terminal import say, warn
from bench.launcher.programs import tools
from bench.launcher.result_files import results

NAME = installation.STUDY_NAME


def complain(text: str) -> None:
    warn(hidden(text), NAME)


def report(directory: Path) -> bool:
    """Makes a study's report.html. Returns whether that worked."""
    try:
        is_made = results.draw(tools.plot_python(), installation.SOURCES, directory)
        said = "" if is_made else "report.html is incomplete or missing: see above"
    except LaunchError as error:
        is_made, said = False, f"there is no report: {error}"
    if is_made:
        say(f"report: {directory / 'report.html'}")
    else:
        complain(f"{said}. The figures are in {directory}")
    return is_made
