"""The parts of the Python package that pyproject.toml cannot state: its version, its commit, and the tag of its wheel."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from pathlib import Path

if sys.platform != "linux":
    sys.exit("batchkv's programs need Linux: use a Linux virtual machine or container, or node0 on CloudLab")

from setuptools import setup
from setuptools.command.bdist_wheel import bdist_wheel
from setuptools.command.sdist import sdist

# common/version/build.rs reads it.
COMMIT_FILE = "common/version/commit.txt"


def workspace_version() -> str:
    (version,) = re.findall(r'^version = "(.+)"$', Path("Cargo.toml").read_text(encoding="utf-8"), re.MULTILINE)
    return version


class ArchiveWithCommit(sdist):
    """The source archive has no repository, so it gets the commit in a file."""

    def make_release_tree(self, base_dir: str, files: list[str]) -> None:
        super().make_release_tree(base_dir, files)
        if not (Path(".git").exists() and shutil.which("git")):
            return
        commit = subprocess.check_output(["git", "describe", "--always", "--dirty", "--abbrev=40", "--exclude=*"])
        copy = Path(base_dir, COMMIT_FILE)
        # It may be a hard link to the checkout's file.
        copy.unlink()
        copy.write_bytes(commit)


class WheelForAnyPython(bdist_wheel):
    """The programs depend on the CPU and the C library, but not on the version of Python."""

    def get_tag(self) -> tuple[str, str, str]:
        _, _, platform = super().get_tag()
        programs = Path(self.bdist_dir or "").glob("*.data/scripts/*")
        # A program names each version of glibc whose symbols it needs. With the tag, pip refuses a system that is too old.
        minors = [int(minor) for path in programs for minor in re.findall(rb"\0GLIBC_2\.(\d+)", path.read_bytes())]
        if minors and platform.startswith("linux_"):
            platform = platform.replace("linux", f"manylinux_2_{max(minors)}")
        return "py3", "none", platform


setup(version=workspace_version(), cmdclass={"sdist": ArchiveWithCommit, "bdist_wheel": WheelForAnyPython})
