"""The Python package does its jobs without a checkout and without cargo.

Its wheel is built from its source archive, with unoptimised programs. The sources are deleted before it is used.
"""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
import sys
import zipfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
import test_ssh
from documents import readme_commands
from source_trees import VERSION, commit_all, copy_checkout, output_of, side_build
from support import BY_COUNT
from user_shell import (
    FEW_RECORDS,
    check_grid,
    check_report,
    check_summary,
    read_json,
    read_rows,
    shortened,
    write_script,
)

pytestmark = [pytest.mark.full, pytest.mark.packages]
nodes = test_ssh.nodes


@dataclass
class Installation:
    wheel: Path
    venv: Path
    commit: str


@dataclass
class User:
    """A user in an empty directory, whose PATH has only the command `batchkv` of the package, as with pipx."""

    directory: Path
    environment: dict[str, str]

    def batchkv(self, *words: object, code: int = 0) -> str:
        said = output_of("batchkv", *words, cwd=self.directory, code=code, env=self.environment)
        assert "Traceback" not in said, said
        return said


@pytest.fixture(scope="module")
def installed(tmp_path_factory: pytest.TempPathFactory) -> Installation:
    root = tmp_path_factory.mktemp("package")
    tree = copy_checkout(root / "sources")
    commit = commit_all(tree)
    side_build("wheel", tree, sys.executable, "-m", "build", "--outdir", root, SETUPTOOLS_RUST_CARGO_PROFILE="dev")
    assert output_of("git", "status", "--porcelain", cwd=tree) == ""
    shutil.rmtree(tree)
    (wheel,) = root.glob(f"batchkv-{VERSION}-py3-none-*.whl")
    venv = root / "my tools"
    output_of(sys.executable, "-m", "venv", venv)
    output_of(venv / "bin/pip", "install", wheel, "--constraint", "plots/requirements.txt")
    return Installation(wheel, venv, f"{commit}-debug")


@pytest.fixture
def user(installed: Installation, tmp_path: Path) -> Iterator[User]:
    """Afterwards checks that nothing was written outside the user's directory."""
    directory, home, temporary, tools = (tmp_path / name for name in ("my runs", "home", "tmp", "bin"))
    for each in (directory, home, temporary, tools):
        each.mkdir()
    (tools / "batchkv").symlink_to(installed.venv / "bin/batchkv")
    for name in ("cargo", "batchkv-server", "batchkv-client", "batchkv-admin"):
        write_script(tools / name, f"touch {home}/{name}-of-PATH-was-called; exit 1")
    for name in ("bench", "plots", "batchkv"):
        (directory / f"{name}.py").write_text("raise SystemExit('imported a file of the user')")

    def files() -> dict[Path, int]:
        return {path: path.lstat().st_mtime_ns for root in (installed.venv, home, temporary) for path in root.rglob("*")}

    before = files()
    yield User(directory, {"PATH": f"{tools}:/usr/bin:/bin:/usr/sbin", "HOME": str(home), "TMPDIR": str(temporary)})
    assert files() == before


def test_the_wheel_has_one_package_and_three_programs_of_one_version(installed: Installation) -> None:
    with zipfile.ZipFile(installed.wheel) as wheel:
        names = wheel.namelist()
    assert {name.split("/")[0] for name in names} == {"batchkv", f"batchkv-{VERSION}.data", f"batchkv-{VERSION}.dist-info"}
    assert [name for name in names if "/tests/" in name or name.endswith(".rs")] == []
    programs = sorted(installed.venv.glob("bin/*batchkv*"))
    assert [path.name for path in programs] == ["batchkv", "batchkv-admin", "batchkv-client", "batchkv-server"]
    for path in programs:
        assert output_of(path, "--version") == f"{path.name} {VERSION} ({installed.commit})\n"


def test_the_tag_names_the_c_library_that_the_programs_need(installed: Installation) -> None:
    needs = output_of("readelf", "--version-info", *installed.venv.glob("bin/batchkv-*"))
    newest = max(map(int, re.findall(r"Name: GLIBC_2\.(\d+)", needs)))
    assert f"-manylinux_2_{newest}_" in installed.wheel.name


def test_a_run_and_its_report(user: User, installed: Installation) -> None:
    assert {"batchkv run", "batchkv report logs/latest"} <= set(readme_commands())
    user.batchkv("run", "--local", *BY_COUNT, *FEW_RECORDS, "#", "a", "comment", "in", "tcsh")
    files = user.directory / "logs/latest"
    summary = read_json(files / "summary.json")
    check_summary(summary)
    assert summary["commit"] == installed.commit
    assert (files / "command.txt").read_text().startswith("batchkv run --local")
    check_report(files)
    (files / "report.html").unlink()
    user.environment |= {"PYTHONSAFEPATH": "1", "MPLBACKEND": "module://matplotlib_inline.backend_inline"}
    assert str(files / "report.html") in user.batchkv("report", "logs/latest")
    check_report(files)


@pytest.mark.skipif(test_ssh.why_not() is not None, reason=str(test_ssh.why_not()))
def test_a_run_copies_the_programs_to_its_nodes(user: User, nodes: Callable[[int], test_ssh.Nodes]) -> None:
    started = nodes(2)
    for index in range(2):
        test_ssh.no_shared_directory(started.bin(index))
    shutil.copy(started.hosts_file(), user.directory / "nodes")
    flags = ("--hosts-file", "nodes", "--replicas", 1, "--tls", *started.options(), *BY_COUNT, *FEW_RECORDS)
    load = ("--tasks", 2, "--batch-size", 64)
    assert "over ssh" in user.batchkv("run", 1, 1, f"-port {test_ssh.adjacent_ports()}", *flags, *load)
    check_summary(read_json(user.directory / "logs/latest/summary.json"))
    check_report(user.directory / "logs/latest")


@pytest.mark.skipif(not shutil.which("go"), reason="go is missing: apt-get install golang-go")
def test_the_users_store_is_measured_and_compared(user: User) -> None:
    user.batchkv("example")
    subprocess.run(["go", "build", "-o", "server", "main.go"], cwd=user.directory / "examples/go-store", check=True)
    for logs, store in (("a", "batchkv-resp"), ("b", "examples/go-store/store.toml")):
        user.batchkv("run", 2, 1, "--local", "--no-plots", "--store", store, "--logs", logs, *BY_COUNT, *FEW_RECORDS)
    assert "B has go-map" in user.batchkv("study", "compare", "a/latest", "b/latest")
    assert "report.html" in user.batchkv("report", "studies/compare")
    stores = ("batchkv", "examples/go-store/store.toml")
    assert "| go-map (build" in user.batchkv("study", "stores", *stores, "--repetitions", 1, "--no-trials", "--", *BY_COUNT, *FEW_RECORDS)


@pytest.mark.skipif(not shutil.which("go"), reason="go is missing: apt-get install golang-go")
def test_the_package_has_all_files_of_the_example_with_a_bridge(user: User) -> None:
    user.batchkv("example", "go-bridge")
    subprocess.run(["go", "build", "-o", "bin/", "./..."], cwd=user.directory / "examples/go-bridge", check=True)
    store = ("--store", "examples/go-bridge/store.toml")
    assert "behind bridges" in user.batchkv("run", 2, 1, "--local", "--no-plots", *store, *BY_COUNT, *FEW_RECORDS)


def test_a_study_and_its_report(user: User) -> None:
    user.batchkv("study", "course", *shortened("course"), "--local")
    study = user.directory / "studies/course"
    check_grid(study, repetitions=3)
    program, *words = shlex.split(read_rows(study)[0]["command"])
    assert program == "batchkv"
    user.batchkv(*words, "--no-plots")
    (study / "report.html").unlink()
    user.batchkv("report", "studies/course")
    check_report(study)


def test_a_comparison_of_flags_starts_further_launchers(user: User) -> None:
    sides = ("--engine partitioned", "--engine dashmap")
    user.batchkv("study", "compare", *sides, "--repetitions", 2, "--", "--local", *BY_COUNT, *FEW_RECORDS)
    check_report(user.directory / "studies/compare")


@pytest.mark.skipif(os.geteuid() != 0 or not shutil.which("tc"), reason="needs root and iproute2")
def test_a_rehearsal_measures_its_cpu_time_in_a_further_run(user: User) -> None:
    user.batchkv("run", 1, 1, "--testbed", "m510", "--secs", 3, *FEW_RECORDS, "--no-plots")
    assert list(user.directory.glob("logs/latest/*/latest/summary.json"))


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("study compare main HEAD", "comparing commits needs a checkout"),
        ("study durability", "needs a checkout"),
        ("report", "logs/latest is no directory"),
        ("run --servers 0", "batchkv run: --servers"),
        ("report --all", "no flags"),
        ("put a b", "batchkv-client"),
    ],
)
def test_a_refusal_says_why_and_writes_nothing(line: str, message: str, user: User) -> None:
    before = set(user.directory.iterdir())
    assert message in user.batchkv(*line.split(), code=2)
    assert set(user.directory.iterdir()) == before


@pytest.mark.parametrize("command", ["", "run", "study", "study compare", "study stores", "report", "example"])
def test_help_names_the_installed_commands(command: str, user: User) -> None:
    for flag in ("-h", "--help"):
        text = user.batchkv(*command.split(), flag)
        assert f"sage: batchkv {command}" in text and "./run-" not in text
