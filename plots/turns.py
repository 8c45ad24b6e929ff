"""The page of `run-study.sh compare` and of `run-study.sh knee`, from page.json."""

from __future__ import annotations

import json
from collections import Counter
from pathlib import Path

from plots.page import Page
from plots.run_page import host_text
from plots.study_page import printed_table

FILE = "page.json"


def make(directory: Path) -> Page:
    data = json.loads((directory / FILE).read_text(encoding="utf-8"))
    runs = data["runs"]
    reasons = {found["rule"]: (run["verdict"], found["reason"]) for run in runs for found in run.get("findings", ())}
    return Page(
        kind="study",
        title=data["title"],
        byline=f"{len(runs)} runs",
        badges=list(Counter(run["verdict"] for run in runs).items()),
        notices=data["notices"],
        sentences=data["sentences"],
        reasons=list(reasons.values()),
        figures=[],
        images=[],
        tables=[printed_table(table, table["title"].lower()) for table in data["tables"]],
        facts=[("machine", host_text(runs[0]))],
        command=data["command"],
    )
