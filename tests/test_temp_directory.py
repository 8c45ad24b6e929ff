"""A run names the cure for a temporary directory that is small or forbids programs, and for a store that cannot start."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest
from source_trees import output_of
from support import BY_COUNT, SHORT, Launcher
from user_shell import write_script

from bench.launcher.machines.preflight import local_ports

pytestmark = pytest.mark.full
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="a mount of its own needs root")
# Mount options, and the cause that the error must show.
FAULTS = {"noexec": "Permission denied", "size=4k": "No space left on device", "ro": "Read-only file system"}


def run_on_mount(launcher: Launcher, options: str, *words: str, code: int) -> str:
    """Runs with a tmpfs as the temporary directory, and checks that the run leaves it empty."""
    directory = launcher.logs.with_name("my tmp")
    directory.mkdir(exist_ok=True)
    script = 'mount -t tmpfs -o "$0" none "$BATCHKV_TMPDIR" && "$@"; code=$?; echo "left: $(ls "$BATCHKV_TMPDIR")"; exit $code'
    environment = os.environ | launcher.environment | {"BATCHKV_TMPDIR": str(directory)}
    command = launcher.command("--no-plots", *words)
    said = output_of("unshare", "--mount", "sh", "-c", script, options, *command, env=environment, code=code)
    assert said.endswith("left: \n"), said
    return said


def description(directory: Path, command: str) -> str:
    path = directory / "mine.toml"
    path.write_text(f'protocol = "redis"\ncommand = "{command} --bind {{address}} --port {{port}}"\n')
    return str(path)


@needs_root
def test_copied_programs_need_a_usable_directory(fake: Launcher, tmp_path: Path) -> None:
    write_script(tmp_path / "ssh", "exec bash -s")
    # The nodes seem to have other programs, so the launcher copies its own.
    write_script(tmp_path / "sha256sum", f'case $1 in */batchkv-*) ;; *) exec {shutil.which("sha256sum")} "$@" ;; esac')
    (tmp_path / "hosts").write_text("node-a 127.0.0.1\nnode-b 127.0.0.2\n")
    fake.environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    words = ("--hosts-file", str(tmp_path / "hosts"), "--server-args", f"-port {local_ports(1)[0]}")
    for options, cause in FAULTS.items():
        said = run_on_mount(fake, options, *words, code=1)
        assert cause in said and "BATCHKV_TMPDIR" in said, said
    run_on_mount(fake, "defaults", *words, code=0)


@needs_root
@pytest.mark.skipif(not shutil.which("redis-server"), reason="redis-server is not installed")
def test_a_stores_files_need_a_usable_directory(real: Launcher, tmp_path: Path) -> None:
    write_script(tmp_path / "server", 'exec redis-server "$@"\n' + "#" * 100_000)
    words = ("--local", "--store", description(tmp_path, "./server"), *SHORT, *BY_COUNT)
    for options in FAULTS:
        said = run_on_mount(real, options, *words, code=1)
        assert "BATCHKV_TMPDIR" in said and "chmod" not in said, said
    run_on_mount(real, "defaults", *words, code=0)


@needs_root
def test_a_store_that_fills_its_directory_gets_the_cure(real: Launcher, tmp_path: Path) -> None:
    write_script(tmp_path / "server", "head -c 2M /dev/zero >log")
    said = run_on_mount(real, "size=1m", "--local", "--store", description(tmp_path, "./server"), code=1)
    assert "BATCHKV_TMPDIR" in said and "CR LF" not in said, said


def test_a_stores_script_with_windows_line_ends_is_named(real: Launcher, tmp_path: Path) -> None:
    (tmp_path / "server").write_bytes(b"#!/usr/bin/env python3\r\n")
    (tmp_path / "server").chmod(0o755)
    done = real.run("--local", "--no-plots", "--store", description(tmp_path, "./server"))
    assert done.returncode == 1 and "server has CR LF line ends" in done.stderr, done.stderr


@pytest.mark.parametrize("command", ["absent-server", "sh -c absent-server"])
def test_a_missing_store_shows_the_path(real: Launcher, tmp_path: Path, command: str) -> None:
    real.environment = {"PATH": f"{os.environ['PATH']}:/the/last/directory"}
    done = real.run("--local", "--no-plots", "--store", description(tmp_path, command))
    assert done.returncode == 1 and ":/the/last/directory" in done.stderr, done.stderr
