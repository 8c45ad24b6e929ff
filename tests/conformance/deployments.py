"""Starts each kind of store that the server accepts, with TLS and users."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from threading import Timer
from typing import NamedTuple

from support import PROGRAMS, RUN_SECS_MAX, SLOW_ELECTIONS, run

from bench.launcher.machines.preflight import local_ports

SERVERS = {"single": 1, "static": 2, "cluster": 3}


class Deployment(NamedTuple):
    engine: str
    topology: str
    storage: str

    @property
    def has_gateway(self) -> bool:
        return self.topology != "static"

    @property
    def has_memory_limit(self) -> bool:
        return self.engine != "lsm"


DEPLOYMENTS = [
    Deployment(engine, topology, storage)
    for engine in ("partitioned", "dashmap", "lsm")
    for topology in SERVERS
    for storage in ("memory", "disk")
    if engine != "lsm" or (storage == "disk" and topology != "cluster")
]


class Endpoint(NamedTuple):
    """The addresses of a running store, and a user of it."""

    hosts: str
    http: str
    grpc: str
    credentials: Path
    user: str = "root"

    @property
    def ca(self) -> Path:
        return self.credentials / "ca.pem"

    @property
    def token(self) -> Path:
        return self.credentials / self.user

    @property
    def bearer(self) -> str:
        return f"Bearer {self.token.read_text().strip()}"

    @property
    def flags(self) -> list[str]:
        return [f"--hosts={self.hosts}", f"--tls-ca={self.ca}", f"--token-file={self.token}"]


def create_credentials(path: Path) -> Path:
    run("batchkv-admin", "certificates", path, "--hosts", "kv1")
    for user, roles in (("root", "read,write,admin"), ("reader", "read"), ("writer", "write")):
        (path / user).touch(mode=0o600)
        (path / user).write_text(run("batchkv-admin", "user", "add", user, roles, "--file", path / "users"))
    return path


def server_flags(deployment: Deployment, directory: Path) -> Iterator[list[str]]:
    """The flags of each server."""
    count = SERVERS[deployment.topology]
    ports = local_ports(count) if deployment.topology == "cluster" else [0] * count
    hosts = [f"127.0.0.1:{port}" for port in ports]
    for index, host in enumerate(hosts):
        flags = [f"--listen={host}", f"--engine={deployment.engine}", "--partitions=4", "--threads=2", "--idle-timeout=1h"]
        flags += ["--max-memory=12MiB" if deployment.has_memory_limit else "--cache-bytes=64MiB"]
        if deployment.storage == "disk":
            flags += [f"--data-dir={directory / str(index)}"]
        if deployment.has_gateway:
            flags += ["--http-listen=127.0.0.1:0", "--grpc-listen=127.0.0.1:0"]
        if deployment.topology == "static":
            flags += [f"--servers={count}", f"--server-index={index}"]
        if deployment.topology == "cluster":
            flags += ["--cluster", f"--replicas={count}", f"--join={','.join(hosts)}", f"--advertise={host}"]
        yield flags


@contextmanager
def running(deployment: Deployment, directory: Path, credentials: Path) -> Iterator[Endpoint]:
    files = {"tls-cert": "kv1.pem", "tls-key": "kv1.key", "tls-ca": "ca.pem", "auth-file": "users"}
    command = [PROGRAMS / "batchkv-server", *(f"--{flag}={credentials / name}" for flag, name in files.items())]
    with ExitStack() as stack:
        servers = []
        for flags in server_flags(deployment, directory):
            server = subprocess.Popen([*command, *flags], stdout=subprocess.PIPE, text=True, env=os.environ | SLOW_ELECTIONS)
            servers.append(stack.enter_context(server))
            stack.callback(servers[-1].kill)
        found = [listeners(server) for server in servers]
        hosts, http = ",".join(each["ready"] for each in found), found[0].get("http", "").rpartition("/")[2]
        endpoint = Endpoint(hosts, http, found[-1].get("grpc", ""), credentials)
        if deployment.topology == "cluster":
            run("batchkv-admin", *endpoint.flags, "status", "--wait", RUN_SECS_MAX)
        yield endpoint


def listeners(server: subprocess.Popen[str]) -> dict[str, str]:
    """Waits until the server is ready, and returns the address of each protocol."""
    late = Timer(RUN_SECS_MAX, server.kill)
    late.start()
    addresses = {}
    while "ready" not in addresses and (line := server.stdout.readline()):
        protocol, _, address = line.strip().partition(" ")
        addresses[protocol] = address
    late.cancel()
    assert "ready" in addresses, server.args
    return addresses
