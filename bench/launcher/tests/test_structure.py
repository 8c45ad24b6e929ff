"""The launcher's folders, and the direction of its imports."""

from __future__ import annotations

import ast
import graphlib
import re
from collections import Counter
from pathlib import Path

import pytest

from bench.launcher.programs.tools import CHECKOUT

LAUNCHER = CHECKOUT / "bench/launcher"
# A folder imports only from earlier ones. ARCHITECTURE.md has the same order.
FOLDERS = (
    "common", "programs", "machines", "supervision", "faults", "other_stores", "command_line", "result_files",
    "deployments", "run", "study/analysis", "study/engine", "study/grid_studies", "study/compare_study",
    "study/knee_study", "study/stores_study", "study/cluster_studies", "study/check_study", "study", ".",
)  # fmt: skip
SOURCES = [path for path in LAUNCHER.rglob("*.py") if "tests" not in path.relative_to(LAUNCHER).parts]


def folder_of(path: Path) -> str:
    return str(path.parent.relative_to(LAUNCHER))


def imports_of(path: Path) -> set[Path]:
    """The launcher's files that a file imports."""
    found = set()
    for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
        if isinstance(node, ast.ImportFrom) and node.module.startswith("bench.launcher"):
            base = CHECKOUT / node.module.replace(".", "/")
            found |= {base / f"{name.name}.py" for name in node.names} if base.is_dir() else {base.with_suffix(".py")}
    assert found <= set(SOURCES), path
    return found


def test_imports_run_one_way() -> None:
    imports = {path: imports_of(path) for path in SOURCES}
    graphlib.TopologicalSorter(imports).prepare()
    rank = {path: FOLDERS.index(folder_of(path)) for path in SOURCES}
    assert [(path, other) for path in SOURCES for other in imports[path] if rank[other] > rank[path]] == []


def test_a_folder_has_about_a_dozen_files_and_is_in_the_package_and_on_the_map() -> None:
    files = Counter(folder_of(path) for path in LAUNCHER.rglob("*.py") if path.name != "__init__.py")
    assert max(files.values()) <= 13
    packages, pages = ((CHECKOUT / name).read_text(encoding="utf-8") for name in ("pyproject.toml", "ARCHITECTURE.md"))
    assert [name for name in FOLDERS[:-1] if f'.launcher.{name.replace("/", ".")}"' not in packages] == []
    assert re.findall(r"^\| `bench/launcher/([\w/]+)/` \|", pages, re.MULTILINE)[::-1] == list(FOLDERS[:-2])


@pytest.mark.parametrize("path", sorted((LAUNCHER / "run").glob("*.py")), ids=lambda path: path.name)
def test_the_steps_of_a_run_do_not_ask_what_is_deployed(path: Path) -> None:
    asked = re.findall(r"config\.(?:store|target|replication|replicas)\b", path.read_text(encoding="utf-8"))
    # Kubernetes refuses the flag.
    assert asked == ["config.replicas"] * (path.name == "kubernetes.py")
