"""The versions of Rust and Python that README allows, and the Rust that we test with."""

from __future__ import annotations

import re
import sys
from pathlib import Path

import pytest
from source_trees import output_of
from support import CHECKOUT

NEWEST_PYTHON = "3.15"


def found(pattern: str, name: str) -> str:
    (version,) = set(re.findall(pattern, (CHECKOUT / name).read_text(encoding="utf-8")))
    return version


OLDEST_PYTHON = found(r'requires-python = ">=(.+)"', "pyproject.toml")


def resolve(python: str, *files: object, code: int = 0) -> str:
    """Only wheels count, because users may lack compilers and headers. PySyncObj has no wheel, but is pure Python."""
    flags = ("--system-certs", "--python", sys.executable, "--python-version", python)
    wheels = ("--only-binary", ":all:", "--no-binary", "pysyncobj")
    return output_of(sys.executable, "-m", "uv", "pip", "compile", *flags, *wheels, *files, code=code)


def test_readme_names_the_oldest_versions() -> None:
    assert found(r"Python (\d\.\d+)", "README.md") == OLDEST_PYTHON
    assert found(r"Rust (\d\.\d+)", "README.md") == found(r'rust-version = "(.+)"', "Cargo.toml")


def test_the_image_and_the_workflow_have_the_tested_rust() -> None:
    tested = found(r'tested-rust = "(.+)"', "Cargo.toml")
    assert found(r"FROM rust:([\d.]+)", "Dockerfile") == tested
    assert found(r'RUSTUP_TOOLCHAIN: "(.+)"', ".github/workflows/test.yml") == tested


def test_the_image_needs_no_buildkit() -> None:
    assert re.findall(r"RUN --|--chmod|--link|<<|# *syntax", (CHECKOUT / "Dockerfile").read_text(encoding="utf-8")) == []


@pytest.mark.full
@pytest.mark.parametrize("python", [OLDEST_PYTHON, NEWEST_PYTHON])
def test_the_pins_resolve(python: str) -> None:
    assert "matplotlib==" in resolve(python, "plots/requirements.txt", "tests/requirements.txt")


@pytest.mark.full
def test_a_pin_for_a_newer_python_is_noticed(tmp_path: Path) -> None:
    (tmp_path / "requirements.txt").write_text("redis==8.2.1\n")
    assert "Python>=3.11" in resolve("3.10", tmp_path / "requirements.txt", code=1)
