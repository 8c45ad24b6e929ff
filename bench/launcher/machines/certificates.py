"""TLS for one run: an authority, a certificate and a user that only this run has.

They are made on this machine, sent to the nodes over the shells that the run has anyway, and deleted when it ends.
"""

from __future__ import annotations

import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path, PurePosixPath

from bench.launcher.common.errors import LaunchError
from bench.launcher.common.terminal import warn
from bench.launcher.machines import scripts
from bench.launcher.machines.shell import Shell, on_all
from bench.launcher.machines.site import Site
from bench.launcher.programs.names import ADMIN_BINARY

USERS = "users"
# The files that nodes need, by the names that the plan's flags have. The authority's key stays here.
SENT = ("ca.pem", "run.pem", "run.key", USERS, "token")
# Longer than any run, and short enough that a forgotten key is worth nothing.
DAYS = 2


@contextmanager
def provided(programs: Path, shells: list[Shell], sites: list[Site]) -> Iterator[list[Site]]:
    """The sites, each with a directory that has the files. `programs` holds batchkv-admin."""
    with tempfile.TemporaryDirectory(prefix="batchkv-tls-") as name:
        here = Path(name)
        make(programs / ADMIN_BINARY, here, sorted({site.address for site in sites}))
        contents = [(here / file).read_bytes() for file in SENT]
        sizes = [(file, len(content)) for file, content in zip(SENT, contents, strict=True)]
        equipped = [replace(site, access=directory_of(site, name)) for site in sites]
        remote = {shell: site for shell, site in zip(shells, equipped, strict=True) if site.node.host}
        try:
            on_all(
                list(remote),
                lambda shell: shell.run(
                    scripts.make_secrets(remote[shell].access, sizes), payload=b"".join(contents)
                ),
            )
            yield equipped
        finally:
            try:
                on_all(list(remote), lambda shell: shell.run(scripts.remove_scratch(remote[shell].access)), is_cleanup=True)
            except LaunchError as error:
                warn(f"keys of this run may be left on its nodes; they expire in {DAYS} days: {error}")


def directory_of(site: Site, here: str) -> str:
    """Beside the results on other machines, because the results are copied here."""
    return here if site.node.host is None else str(PurePosixPath(site.directory).with_name("tls"))


def make(admin: Path, directory: Path, addresses: list[str]) -> None:
    """Writes all files into `directory`. One certificate serves all nodes."""
    names = "+".join(["run", *addresses])
    _run(admin, "certificates", str(directory), "--hosts", names, "--days", str(DAYS))
    added = _run(admin, "user", "add", "run", "read,write,admin", "--file", str(directory / USERS))
    token = directory / "token"
    token.touch(mode=0o600)
    token.write_text(added, encoding="utf-8")


def _run(*command: object) -> str:
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise LaunchError(f"no certificates could be made: {done.stderr.strip()}")
    return done.stdout


def server_access(site: Site) -> list[str]:
    """The flags with which a server decides who may connect."""
    files = {"--tls-cert": "run.pem", "--tls-key": "run.key", "--tls-ca": "ca.pem", "--auth-file": "users"}
    return [word for flag, name in files.items() for word in (flag, f"{site.access}/{name}") if site.access]


def client_access(site: Site) -> list[str]:
    """The flags with which clients and batchkv-admin connect to such servers, and clients to each other."""
    files = {"--tls-ca": "ca.pem", "--tls-cert": "run.pem", "--tls-key": "run.key", "--token-file": "token"}
    return [word for flag, name in files.items() for word in (flag, f"{site.access}/{name}") if site.access]
