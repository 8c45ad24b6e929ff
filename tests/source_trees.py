"""Copies of the checkout, and builds of them."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from pathlib import Path

from support import CHECKOUT

MANIFEST = (CHECKOUT / "Cargo.toml").read_text(encoding="utf-8")
(VERSION,) = re.findall(r'^version = "(.+)"$', MANIFEST, re.MULTILINE)
(RELEASED_COMMIT,) = re.findall(r'^released-commit = "(.+)"$', MANIFEST, re.MULTILINE)


def output_of(*words: object, cwd: Path = CHECKOUT, code: int = 0, env: dict[str, str] | None = None) -> str:
    """Both outputs of a command that ends with this exit code."""
    command = [str(word) for word in words]
    done = subprocess.run(command, cwd=cwd, env=env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    assert done.returncode == code, f"{command}\n{done.stdout}"
    return done.stdout


def packages(tree: Path) -> dict[str, dict]:
    metadata = json.loads(output_of("cargo", "metadata", "--quiet", "--no-deps", "--format-version=1", cwd=tree))
    return {package["name"]: package for package in metadata["packages"]}


def side_build(name: str, tree: Path, *words: object, code: int = 0, **variables: str) -> str:
    """Runs a command in a copy, with the checkout's compiled dependencies. The results go to the copy's target/."""
    script = CHECKOUT / "tests/side-build.sh"
    return output_of(script, name, tree / "target", *words, cwd=tree, code=code, env=os.environ | variables)


def own_build(directory: Path) -> dict[str, str]:
    """The environment of a build that shares no files with the checkout's."""
    return os.environ | dict.fromkeys(("CARGO_TARGET_DIR", "CARGO_BUILD_BUILD_DIR"), str(directory))


def copy_checkout(tree: Path) -> Path:
    """With uncommitted changes. The copies are new files, so cargo never takes an earlier build for theirs."""
    for name in output_of("git", "ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0"):
        if (CHECKOUT / name).is_file():
            (tree / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(CHECKOUT / name, tree / name, follow_symlinks=False)
    return tree


def commit_all(tree: Path) -> str:
    """Makes the tree a repository with one commit, and returns the digits of it that programs show."""
    git = ("git", "-c", "user.name=test", "-c", "user.email=test@example.invalid", "-c", "commit.gpgsign=false")
    for words in (("init",), ("add", "--all"), ("commit", "--no-verify", "--message", "test")):
        output_of(*git, *words, cwd=tree)
    return output_of("git", "rev-parse", "HEAD", cwd=tree)[:12]
