"""The placeholder {results}: keeps the files that a store writes there, such as a profile, in the run's directory.

    store-node0/perf.data                    the files of the first server
    store-node0/symbols/PATH/ON/THE/NODE     its compiled programs, where `perf report --symfs` looks for them
"""

from __future__ import annotations

import os
import secrets
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from bench.launcher.common.errors import LaunchError
from bench.launcher.common.terminal import say, warn
from bench.launcher.machines import preflight, scripts, temp_directory
from bench.launcher.machines.shell import COPY_SECS, Shell, attempt_on_all, on_all, unpack
from bench.launcher.machines.site import Site

# Of each server on another machine. The launcher holds the archives of several nodes in memory.
COPIED_MIB_MAX = 256
SYMBOLS = "symbols"
ELF_MAGIC = b"\x7fELF"


@contextmanager
def kept(files: dict[str, Path], shells: list[Shell], sites: list[Site], run_dir: Path) -> Iterator[list[Site]]:
    """The sites, each server with an empty directory. After the block, however it ends, their files are in `run_dir`.

    `files` are the store's own, by their names on a node.
    """
    site_of = dict(zip(shells, sites))
    servers = [shell for shell in shells if shell.node.role == "server"]
    # Also on this machine: the path of the logs may have blanks, which a script in the command would split.
    scratch = f"{temp_directory.path()}/batchkv-results-{secrets.token_hex(8)}"
    here = {shell: run_dir / f"store-{shell.node.name}" for shell in servers}
    there = {shell: preflight.node_scratch(scratch, shell.node) for shell in servers}

    def copy_back(shell: Shell) -> None:
        _copy_back(shell, there[shell], here[shell])

    # The user may build the store anew during the run.
    _keep_programs(files, [_symbols_directory(here[shell], site_of[shell]) for shell in servers])
    try:
        with temp_directory.advising(temp_directory.cure()):
            on_all(list(there), lambda shell: shell.run(scripts.make_directory(there[shell])))
        yield [
            replace(site, store_results=there[shell]) if shell in here else site
            for shell, site in site_of.items()
        ]
    finally:
        errors = attempt_on_all(list(there), copy_back, is_cleanup=True)
        failed = {shell: error for shell, error in zip(there, errors) if error}
        for shell, error in failed.items():
            warn(f"{error}\nIts {{results}} were not copied back; they remain on that node in {there[shell]}")
        _announce_or_remove([here[shell] for shell in servers if shell not in failed])


def _symbols_directory(results: Path, site: Site) -> Path:
    return results / SYMBOLS / site.store_directory.lstrip("/") / "files"


def _keep_programs(files: dict[str, Path], directories: list[Path]) -> None:
    """Copies the compiled programs among the store's files into each directory. Raises a LaunchError."""
    try:
        for directory in directories:
            directory.mkdir(parents=True)
        for name in filter(lambda name: _is_compiled(files[name]), files):
            first, *others = copies = [directory / name for directory in directories]
            for copy in copies:
                copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(files[name], first)
            for other in others:
                _link_or_copy(first, other)
    except OSError as error:
        raise LaunchError(f"the store's programs cannot be kept with its {{results}}: {error}") from None


def _link_or_copy(source: Path, target: Path) -> None:
    try:
        os.link(source, target)
    except OSError:  # some file systems have no hard links
        shutil.copy(source, target)


def _is_compiled(path: Path) -> bool:
    if not path.is_file():
        return False
    with path.open("rb") as file:
        return file.read(len(ELF_MAGIC)) == ELF_MAGIC


def _copy_back(shell: Shell, there: str, here: Path) -> None:
    """Raises a LaunchError, and then leaves the files on the node."""
    if shell.node.host:
        _fetch(shell, there, here)
    else:
        try:
            shutil.copytree(there, here, symlinks=True, dirs_exist_ok=True, copy_function=shutil.move)
        except OSError as error:
            raise LaunchError(f"{shell.node.label}: {error}") from None
    shell.run(scripts.remove_scratch(there))


def _fetch(shell: Shell, there: str, here: Path) -> None:
    (usage,) = scripts.parse_output(shell.run(scripts.ask_programs([("du", "-smL", "--apparent-size", there)])))
    mebibytes = int(usage.split()[0])
    if mebibytes > COPIED_MIB_MAX:
        raise LaunchError(
            f"{shell.node.label}: the store wrote {mebibytes} MiB, but the launcher copies at most {COPIED_MIB_MAX}: "
            "fetch the files with scp, or let the store write less"
        )
    unpack(shell.run(scripts.send_directory(there), timeout_secs=COPY_SECS), here)


def _announce_or_remove(directories: list[Path]) -> None:
    filled = []
    for directory in directories:
        if any(path.name != SYMBOLS for path in directory.iterdir()):
            filled.append(directory)
        else:
            shutil.rmtree(directory)
    if filled:
        say(f"the store's own results are in {', '.join(map(str, filled))}")
    elif directories:
        warn("the store wrote nothing into {results}: it must write its files at SIGTERM, or earlier")
