"""Gives each server and bridge its own copy of another store's files, also on this machine, and removes the copies afterwards."""

from __future__ import annotations

import hashlib
import io
import ipaddress
import os
import re
import secrets
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from bench.launcher.common.errors import LaunchError, UsageError
from bench.launcher.common.terminal import warn
from bench.launcher.machines import preflight, scripts, temp_directory
from bench.launcher.machines.nodes import Node
from bench.launcher.machines.shell import COPY_SECS, Shell, attempt_on_all, on_all
from bench.launcher.machines.site import Site
from bench.launcher.other_stores.store_description import NEEDS_BRIDGE, StoreDescription

FILES_MIB_MAX = 1024
PEER_PORTS_TRIED = 3
# These change from run to run.
SKIPPED = (".git", "__pycache__")
# So do these, beside the description. Further down, such a name may be a part of the store.
RESULTS = ("logs", "studies")
# The runner's words for a bridge that still runs but is not ready. A bridge on a wrong address gets other advice.
_SILENT_BRIDGE = re.compile(r"the bridge did not answer at (?!.* instead; )")
BRIDGE_MAY_WAIT = (
    "the cause may be in the bridge or in the store, because this was the store's first request. "
    "Look at kvsserver-node*.log, too"
)
# The words of Python, Node, Ruby, Perl, Java, Go, the loader and shells for a file that they do not find.
_MISSING_FILE = re.compile(
    r"No module named|ImportError|Cannot find module|MODULE_NOT_FOUND|cannot load such file|Can't locate"
    r"|ClassNotFound|NoClassDefFound|go\.mod file not found|is not in (GOROOT|std)|can't cd|: not found"
    r"|^(?! *batchkv: ).*no such file",
    re.IGNORECASE | re.MULTILINE,
)
# Matches the message about a first get that got no reply, or a reply that is not in Redis' protocol.
_OTHER_PROTOCOL = re.compile(r"must reply that a missing key has no value.*\n.*sent +\*.*\n.*\n *came +[^-+$:* ]")
# A store may use this part of its node's memory.
MEMORY_SHARE = 0.75
# memcached has a table with an entry for each, and containers may allow a billion.
OPEN_FILES_MAX = 1 << 17


def check_private(node: Node, address: str) -> None:
    if ipaddress.ip_address(address).is_global:
        raise UsageError(
            f"{node.label} has the public address {address}, and the stores run without passwords: "
            "give it a private data address in the hosts file"
        )


def paths(store: StoreDescription, programs: Path) -> dict[str, Path]:
    """The store's files and directories, by their names on a node; raises a UsageError."""
    directory = store.directory or programs
    found: dict[str, Path] = {}
    total_bytes = 0
    for name in store.files:
        if not (directory / name).exists():
            raise UsageError(f"the store {store.name} needs {directory / name}, which is missing: build it, or correct the description")
        for path in _tree(directory / name, directory):
            found[str(path.relative_to(directory))] = path
            total_bytes += path.stat().st_size
            if total_bytes > FILES_MIB_MAX << 20:
                raise UsageError(f"the files of {store.name} exceed {FILES_MIB_MAX} MiB at {path}: list fewer, or install them on the nodes")
    return found


def _tree(top: Path, home: Path) -> Iterator[Path]:
    yield top
    for parent, directories, files in os.walk(top, followlinks=True):
        skipped = (*SKIPPED, *RESULTS) if Path(parent) == home else SKIPPED
        directories[:] = [name for name in directories if name not in skipped]
        yield from (Path(parent, name) for name in (*directories, *files) if Path(parent, name).exists())


def digest(store: StoreDescription, programs: Path) -> str:
    """Identifies the commands, the options and the content of the files."""
    hashed = hashlib.sha256((repr(store.command + store.bridge) + ",".join(store.options)).encode())
    for name, path in sorted(paths(store, programs).items()):
        if path.is_file():
            hashed.update(os.fsencode(name) + hashlib.sha256(path.read_bytes()).digest())
    return hashed.hexdigest()[:12]


def _archive(files: dict[str, Path]) -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w", dereference=True) as archive:
        for name, path in files.items():
            archive.add(path, name, recursive=False)
    return packed.getvalue()


def _parent(store: StoreDescription) -> str:
    return "/dev/shm" if store.has_files_in_memory else temp_directory.path()


def _directory_cure(store: StoreDescription) -> str:
    return f"{_parent(store)} must be writable and have free space." if store.has_files_in_memory else temp_directory.cure()


def advice(store: StoreDescription, programs: Path, failure: str) -> Iterator[str]:
    """Causes in the store's files or code that may explain this failure of a server or bridge."""
    if "no space left on device" in failure.lower():
        yield f"the store's directory is full. {_directory_cure(store)}"
    if "fatal error: concurrent map" in failure:
        yield "the connections share a Go map, so it needs a lock. To get a figure anyway, run with --connections 1"
    if store.directory and not store.bridge and _OTHER_PROTOCOL.search(failure):
        yield NEEDS_BRIDGE
    if _SILENT_BRIDGE.search(failure):
        yield BRIDGE_MAY_WAIT
    if store.directory and _MISSING_FILE.search(failure):
        copied = f"only {', '.join(store.files)}" if store.files else "no file"
        yield (
            f"the program runs in its own directory, which got {copied} from {store.directory}. If it needs more from "
            'there, add that to the description, like files = ["lib", "util.py"]; install other packages on the nodes'
        )
    for name in store.files:
        path = (store.directory or programs) / name
        if path.is_file() and _is_windows_script(path):
            yield f"{path} has CR LF line ends, so Linux cannot start it as a program: save it with LF"


def _is_windows_script(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(2) == b"#!" and file.readline().endswith(b"\r\n")


@contextmanager
def provided(store: StoreDescription, programs: Path, shells: list[Shell], sites: list[Site]) -> Iterator[list[Site]]:
    """The sites, with the values of the store's placeholders."""
    # The password is for other stores: these have none.
    sites = [replace(site, wrapper=(*site.wrapper, "env", "-u", "REDISCLI_AUTH")) for site in sites]
    site_of = dict(zip(shells, sites))
    with_files = [shell for shell in shells if shell.node.role == "server" or store.bridge]
    archive = _archive(paths(store, programs))
    scratch = f"{_parent(store)}/batchkv-store-{secrets.token_hex(8)}"

    def provide(shell: Shell) -> Site:
        site = replace(site_of[shell], store_directory=preflight.node_scratch(scratch, shell.node))
        with temp_directory.advising(_directory_cure(store)):
            shell.run(scripts.unpack_store(site.store_directory), archive, COPY_SECS)
        if shell.node.role == "client":
            return site
        if store.uses("threads"):
            threads = store.threads or site.threads or preflight.cores(shell)
            site = replace(site, threads=min(threads, store.threads_max or threads))
        if store.uses("memory_mib"):
            site = replace(site, memory_mib=int(MEMORY_SHARE * preflight.memory_mib(shell)))
        if store.uses("open_files"):
            site = replace(site, open_files=min(preflight.open_files(shell), OPEN_FILES_MAX))
        if store.replication or store.uses("peer", "peer_host"):
            site = replace(site, peer_port=preflight.free_port(shell, site.address, preflight.local_ports(PEER_PORTS_TRIED)))
            if site.peer_port is None:
                raise LaunchError(f"{shell.node.label}: found no free port for {{peer}}")
        return site

    def remove(shell: Shell) -> None:
        shell.run(scripts.remove_scratch(preflight.node_scratch(scratch, shell.node)))

    try:
        yield [*on_all(with_files, provide), *sites[len(with_files) :]]
    finally:
        for error in filter(None, attempt_on_all(with_files, remove, is_cleanup=True)):
            warn(f"files may be left in {scratch}-node*: {error}")
