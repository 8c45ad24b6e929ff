"""The pages, headings, files and metrics that README.md, docs/, ARCHITECTURE.md and bench/RESULTS.md name exist.

These tests read files only, and need no programs.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest
from support import CHECKOUT

PAGES = sorted((CHECKOUT / "docs").glob("*.md"))
DOCUMENTS = (*(CHECKOUT / name for name in ("README.md", "ARCHITECTURE.md", "bench/RESULTS.md")), *PAGES)
LINES_MAX = {"README.md": 90, "ARCHITECTURE.md": 250, "bench/RESULTS.md": 300}
# Directories that programs create.
MADE = (".venv", "logs", "studies", "target")
UNIT = CHECKOUT / "docs" / "batchkv-server.service"

each_document = pytest.mark.parametrize("document", DOCUMENTS, ids=lambda path: path.name)


def anchors(document: Path) -> set[str]:
    """The anchors that GitHub gives to the headings."""
    text = re.sub(r"^```.*?^```", "", document.read_text(encoding="utf-8"), flags=re.DOTALL | re.MULTILINE)
    headings = re.findall(r"^#+ (.*)$", text, re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


@each_document
def test_links_lead_to_files_and_headings(document: Path) -> None:
    dead = []
    for link, heading in re.findall(r"\]\((?!https?:)([^)#]*)(?:#([^)]*))?\)", document.read_text(encoding="utf-8")):
        target = document.parent / link if link else document
        if not target.exists() or (heading and heading not in anchors(target)):
            dead.append(f"{link}#{heading}")
    assert dead == []


@each_document
def test_files_that_are_named_exist(document: Path) -> None:
    spans = re.findall(r"`([\w.-]+/[\w./-]*)`", document.read_text(encoding="utf-8"))
    top = {path.name for path in CHECKOUT.iterdir() if path.is_dir()} - set(MADE)
    paths = [span for span in spans if span.split("/")[0] in top]
    assert [path for path in paths if not (CHECKOUT / path).exists()] == []


@each_document
def test_metrics_that_are_named_exist(document: Path) -> None:
    sources = [*(CHECKOUT / "server/src").rglob("*.rs"), *(CHECKOUT / "bench/driver/src").rglob("*.rs")]
    code = "".join(source.read_text(encoding="utf-8") for source in sources)
    known = set(re.findall(r'"(batchkv_[a-z_]+)"', code))
    named = re.findall(r"batchkv_(?:server|cluster)_[a-z_]+\b(?!\.)", document.read_text(encoding="utf-8"))
    names = {re.sub(r"_(total|bucket|sum|count)$", "", name) for name in named if not name.endswith("_")}
    assert sorted(names - known) == []


@pytest.mark.parametrize(("name", "lines_max"), LINES_MAX.items())
def test_long_documents_keep_their_limits(name: str, lines_max: int) -> None:
    assert len((CHECKOUT / name).read_text(encoding="utf-8").splitlines()) <= lines_max


def test_readme_lists_every_page() -> None:
    readme = (CHECKOUT / "README.md").read_text(encoding="utf-8")
    assert [page.name for page in PAGES if f"(docs/{page.name})" not in readme] == []


def test_the_unit_is_valid(tmp_path: Path) -> None:
    """systemd accepts the unit and finds its program, if systemd is installed here."""
    text = UNIT.read_text()
    program = re.findall(r"^ExecStart=(\S+/batchkv-server) --config ", text, re.MULTILINE)
    assert len(program) == 1
    if shutil.which("systemd-analyze") is None:
        return
    unit = tmp_path / UNIT.name
    unit.write_text(text.replace(program[0], "/bin/true"))
    done = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
