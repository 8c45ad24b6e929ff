"""The packaged crates, and the names that `cargo install` takes."""

from __future__ import annotations

import shlex
import shutil
import tarfile
from pathlib import Path

import pytest
from documents import commands
from source_trees import VERSION, commit_all, copy_checkout, output_of, own_build, packages, side_build
from support import CHECKOUT

pytestmark = [pytest.mark.full, pytest.mark.packages]


def test_packaged_crates_have_their_texts_and_compile(tmp_path: Path) -> None:
    tree = copy_checkout(tmp_path / "sources")
    side_build("crates", tree, "cargo", "package", "--workspace", "--locked", "--no-verify")
    unpacked = tmp_path / "unpacked"
    for path in tree.glob("target/package/*.crate"):
        with tarfile.open(path) as archive:
            archive.extractall(unpacked, filter="data")
    crates = sorted(unpacked.iterdir())
    assert unpacked / f"batchkv-server-{VERSION}" in crates
    for crate in crates:
        for name in ("LICENSE-MIT", "LICENSE-APACHE", "README.md"):
            assert (crate / name).read_bytes() == (CHECKOUT / name).read_bytes()
    # Archives have a fixed date, so cargo would take an earlier build for theirs.
    for path in unpacked.rglob("*"):
        path.touch()
    # As one workspace they share their dependencies, which cargo's own verification compiles for each set of features.
    patches = "".join(f'{crate.name.removesuffix(f"-{VERSION}")}.path = "{crate.name}"\n' for crate in crates)
    profiles = "".join((tree / "Cargo.toml").read_text(encoding="utf-8").partition("[profile.dev]")[1:])
    (unpacked / "Cargo.toml").write_text(f'[workspace]\nresolver = "3"\nmembers = ["batchkv-*"]\n[patch.crates-io]\n{patches}{profiles}')
    (tree / "Cargo.lock").rename(unpacked / "Cargo.lock")
    side_build("crates", unpacked, "cargo", "check", "--quiet", "--workspace", "--all-targets")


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
