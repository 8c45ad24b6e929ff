"""The launcher's folders, the direction of its imports, and its released import paths."""

from __future__ import annotations

import ast
import graphlib
import re
import subprocess
import sys
from collections import Counter
from importlib import import_module
from pathlib import Path

import pytest

from bench.launcher import old_paths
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
    """The launcher's files that a file imports. An old path has no file, and fails."""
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


@pytest.mark.parametrize("name", old_paths.SUCCESSORS)
def test_an_old_path_can_be_imported(name: str) -> None:
    assert [each for each in vars(import_module(name)) if not each.startswith("_")]


def test_an_old_path_has_its_functions_and_changes_the_constants_in_use(monkeypatch: pytest.MonkeyPatch) -> None:
    from bench.launcher import arguments, launch, plan
    from bench.launcher.study import idle

    config = arguments.parse(["--replicas", "1"])
    sites = [plan.Site(node, "10.0.0.1", "", plan.SERVER_BINARY) for node in launch.roles(config, [])]
    assert "--bootstrap" in plan.make_plan(config, sites, [1], 2).servers[0].command
    monkeypatch.setattr(idle, "IDLE_SECS", 77)
    assert import_module("bench.launcher.study.cluster_studies.idle").IDLE_SECS == 77


def test_an_old_path_runs_as_a_program() -> None:
    done = subprocess.run(
        [sys.executable, "-m", "bench.launcher.tools", "absent.txt"],
        cwd=CHECKOUT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert "absent.txt" in done.stderr
