"""Checks that programs have the launcher's version. The launcher passes them hidden flags, which may change with any version."""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import cache
from pathlib import Path

from bench.launcher.common import installation
from bench.launcher.common.errors import LaunchError, UsageError
from bench.launcher.programs import queries
from bench.launcher.programs.names import CLIENT_BINARY


@cache
def launcher_version() -> str:
    """The version of the workspace. The installed package has no Cargo.toml, so it asks the client that came with it."""
    if installation.IS_INSTALLED:
        client = installation.installed_program(CLIENT_BINARY)
        return _parse(str(client), queries.version_line(client))
    manifest = (installation.SOURCES / "Cargo.toml").read_text(encoding="utf-8")
    found = re.search(r'^version = "(.+)"$', manifest, re.MULTILINE)
    if found is None:
        raise LaunchError("Cargo.toml declares no version")
    return found[1]


def check_bin_dir(directory: Path, names: Iterable[str]) -> None:
    """Raises a UsageError if one of these programs is missing from --bin-dir, or has another version."""
    for name in names:
        program = directory / name
        if not program.is_file():
            raise UsageError(f"--bin-dir {directory} holds no {name}")
        check(str(program), queries.version_line(program.absolute()), cure="leave --bin-dir out")


def check(program: str, version_line: str, cure: str) -> None:
    """Raises a UsageError unless a program's answer to --version has the launcher's version. The commits may differ."""
    version = _parse(program, version_line)
    if version != launcher_version():
        raise UsageError(
            f"{program} has version {version}, but this launcher needs its own version {launcher_version()}: "
            f"{cure}, or use the launcher of version {version}"
        )


def _parse(program: str, version_line: str) -> str:
    """The version in a line like `batchkv-client 0.1.4 (1bee0b1a8aba)`."""
    found = re.match(r"batchkv-\w+ (\d\S*)", version_line)
    if found is None:
        raise UsageError(f"{program} is not one of batchkv's programs: it answers --version with {version_line!r}")
    return found[1]
