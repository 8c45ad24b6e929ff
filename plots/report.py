#!/usr/bin/env python3
"""Creates report.html, a page that needs no network: `python -m plots.report DIRECTORY`.

The directory is that of a run (logs/latest) or of a study (studies/NAME). The figures are written to the same
directory, each as PNG, SVG and PDF. The page also shows the cost of each layer if the last line of `batchkv-bench
ceilings` was saved as ceilings*.json, in the directory.
"""

from __future__ import annotations

import sys
from pathlib import Path

try:
    from plots import interrupt, tuning

    if __name__ == "__main__":
        interrupt.end_quietly()  # before the slow imports
        tuning.tune_process()
    from plots import comparison, page, run_page, stores, study, study_page, turns
except ModuleNotFoundError as error:
    sys.exit(
        f"plots.report: the Python package {error.name} is missing. run-cluster.sh sets it up; by "
        "hand: python3 -m venv .venv && .venv/bin/pip install -r plots/requirements.txt, then "
        ".venv/bin/python -m plots.report DIRECTORY"
    )


def newest_ceilings(directory: Path) -> Path | None:
    """The most recently measured costs of the layers."""
    return max(directory.glob("ceilings*.json"), key=lambda path: path.stat().st_mtime, default=None)


def make(directory: Path) -> int:
    """Writes the page. Returns the number of figures that could not be drawn."""
    ceilings = newest_ceilings(directory)
    if (directory / "stores.json").exists():
        made, problems = stores.make(directory), 0
    elif (directory / turns.FILE).exists():
        made, problems = turns.make(directory), 0
    elif (directory / comparison.FILE).exists():
        made, problems = comparison.make(directory), 0
    elif (directory / "study.json").exists():
        made, problems = study_page.make(directory, ceilings), 0
    else:
        made, problems = run_page.make(directory, ceilings)
    page.write(made, directory / "report.html")
    return problems


def main(arguments: list[str]) -> int:
    if len(arguments) != 1 or arguments[0].startswith("-"):
        print(__doc__, file=sys.stderr)
        return 0 if arguments in (["--help"], ["-h"]) else 2
    directory = Path(arguments[0])
    try:
        return 1 if make(directory) else 0
    except (study.StudyError, run_page.RunError, OSError) as problem:
        print(f"plots.report: no report.html was made: {problem}", file=sys.stderr)
        return 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
