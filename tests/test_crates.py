"""The names that `cargo install` takes."""

from __future__ import annotations

import shlex
import shutil
from pathlib import Path

import pytest
from documents import commands
from source_trees import commit_all, output_of, own_build, packages
from support import CHECKOUT

pytestmark = [pytest.mark.full, pytest.mark.packages]


def test_the_manual_names_the_packages_of_the_three_programs() -> None:
    (line,) = [command for command in commands(["docs/install.md"]) if command.startswith("cargo install")]
    start, _, names = line.partition(" URL ")
    assert start == "cargo install --locked --git"
    found = packages(CHECKOUT)
    programs = [target["name"] for name in shlex.split(names) for target in found[name]["targets"] if target["kind"] == ["bin"]]
    assert programs == ["batchkv-server", "batchkv-client", "batchkv-admin"]


def test_an_installation_of_the_library_fails_and_names_the_driver(tmp_path: Path) -> None:
    """The library's program alone, in a clone whose path resembles that of a download."""
    tree = tmp_path / "git/checkouts/batchkv"
    shutil.copytree(CHECKOUT / "client/src/bin", tree / "client/src/bin")
    (tree / "client/Cargo.toml").write_text('[package]\nname = "batchkv-client"\nedition = "2024"\n')
    commit_all(tree)
    environment = own_build(tmp_path / "target") | {"CARGO_HOME": str(tmp_path / "home")}
    install = ("cargo", "install", "--root", tmp_path, "--git", tree.as_uri(), "batchkv-client")
    assert "install the package batchkv-driver" in output_of(*install, cwd=tmp_path, code=101, env=environment)
    output_of("cargo", "build", cwd=tree / "client", env=environment)
