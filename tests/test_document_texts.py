"""The pages, headings, files and metrics that the documents name exist, and their lines are short.

These tests read files only, and need no built programs.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path

import pytest
from documents import DOCUMENTS, fenced_block
from source_trees import packages
from support import CHECKOUT

PAGES = sorted((CHECKOUT / "docs").glob("*.md"))
LINE_CHARACTERS_MAX = 140
PICTURE_BYTES_MAX = 80_000
# Directories that programs create.
MADE = (".cache", ".venv", "build", "dist", "logs", "studies", "target")
SOURCE_PATH = re.compile(r"/(src|tests)/|\.(rs|py|sh)$")
UNIT = CHECKOUT / "docs" / "batchkv-server.service"

each_document = pytest.mark.parametrize("document", [CHECKOUT / name for name in DOCUMENTS], ids=lambda path: path.name)


def anchors(document: Path) -> set[str]:
    """The anchors that GitHub gives to the headings."""
    text = re.sub(r"^```.*?^```", "", document.read_text(encoding="utf-8"), flags=re.DOTALL | re.MULTILINE)
    headings = re.findall(r"^#+ (.*)$", text, re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def missing_paths(text: str) -> list[str]:
    """The code spans that look like paths into the checkout and do not lead from its root to a file or folder.

    Such a span begins with a folder of the two top levels, or has the form of a path to sources.
    """
    top = [path for path in CHECKOUT.iterdir() if path.is_dir() and path.name not in MADE]
    below = [path for folder in top if not folder.name.startswith(".") for path in folder.iterdir() if path.is_dir()]
    folders = {path.name for path in top + below}
    spans = re.findall(r"`([\w.-]+/[\w./-]*)`", text)
    paths = [span for span in spans if span.split("/")[0] in folders or SOURCE_PATH.search(span)]
    return [path for path in paths if path.split("/")[0] not in MADE and not (CHECKOUT / path).exists()]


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
    assert missing_paths(document.read_text(encoding="utf-8")) == []


def test_paths_of_another_layout_are_missing() -> None:
    stale = ["store/src/engine.rs", "launcher/nodes.py", "consensus/", "server/src/session.rs", "gone/src/"]
    fine = ["storage/store/src/engine.rs", "bench/launcher/", "logs/latest/", "keys/ca.key", "DIR/lsm"]
    assert missing_paths(" ".join(f"`{path}`" for path in stale + fine)) == stale


@each_document
def test_metrics_that_are_named_exist(document: Path) -> None:
    sources = [*(CHECKOUT / "server/src").rglob("*.rs"), *(CHECKOUT / "bench/driver/src").rglob("*.rs")]
    code = "".join(source.read_text(encoding="utf-8") for source in sources)
    known = set(re.findall(r'"(batchkv_[a-z_]+)"', code))
    named = re.findall(r"batchkv_(?:server|cluster)_[a-z_]+\b(?!\.)", document.read_text(encoding="utf-8"))
    names = {re.sub(r"_(total|bucket|sum|count)$", "", name) for name in named if not name.endswith("_")}
    assert sorted(names - known) == []


@each_document
def test_lines_outside_tables_are_short(document: Path) -> None:
    lines = enumerate(document.read_text(encoding="utf-8").splitlines(), start=1)
    assert [number for number, line in lines if len(line) > LINE_CHARACTERS_MAX and not line.startswith("|")] == []


def test_the_architecture_has_each_crate_with_its_dependencies() -> None:
    layout = (CHECKOUT / "ARCHITECTURE.md").read_text(encoding="utf-8")
    rows = re.findall(r"^\|[^|\n]*\| `([\w/]+)/` \|[^|\n]*\|([^|\n]*)\|$", layout, re.MULTILINE)
    listed = {}
    for folder, cell in rows:
        required, _, optional = cell.partition("(")
        listed[folder] = dict.fromkeys(re.findall(r"\w+", required), False) | dict.fromkeys(re.findall(r"\w+", optional), True)
    found = {}
    for package in packages(CHECKOUT).values():
        own = [it for it in package["dependencies"] if it["name"].startswith("batchkv-") and it["kind"] is None]
        folder = Path(package["manifest_path"]).parent.relative_to(CHECKOUT)
        found[str(folder)] = {it["name"].removeprefix("batchkv-"): it["optional"] for it in own}
    assert listed == found


def test_the_whole_rust_program_is_one_that_cargo_compiles() -> None:
    example = (CHECKOUT / "client/examples/first_steps.rs").read_text(encoding="utf-8")
    assert example.endswith(fenced_block("docs/client-library.md", "rust", "fn main"))


@each_document
def test_pictures_are_small(document: Path) -> None:
    pictures = re.findall(r"!\[.*\]\((.*)\)", document.read_text(encoding="utf-8"))
    assert [name for name in pictures if (document.parent / name).stat().st_size > PICTURE_BYTES_MAX] == []


def test_readme_lists_every_page() -> None:
    readme = (CHECKOUT / "README.md").read_text(encoding="utf-8")
    assert [page.name for page in PAGES if f"(docs/{page.name})" not in readme] == []


@pytest.mark.full
def test_the_unit_is_valid(tmp_path: Path) -> None:
    """systemd accepts the unit and finds its program."""
    text = UNIT.read_text()
    program = re.findall(r"^ExecStart=(\S+/batchkv-server) --config ", text, re.MULTILINE)
    assert len(program) == 1
    if shutil.which("systemd-analyze") is None:
        pytest.skip("systemd-analyze is not installed")
    unit = tmp_path / UNIT.name
    unit.write_text(text.replace(program[0], "/bin/true"))
    done = subprocess.run(["systemd-analyze", "verify", unit], capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
