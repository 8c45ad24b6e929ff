"""A server with --http-listen and the HTTP clients of curl and Python."""

from __future__ import annotations

import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.client import HTTPConnection
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

import pytest
from support import PROGRAMS, PROGRAMS_ABSENT, RUN_SECS_MAX, programs_absent
from test_metrics import fetch

pytestmark = pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)

VALUE_BYTES_MAX = 2**20


class Server(NamedTuple):
    """A running server."""

    process: subprocess.Popen[str]
    # The address of each listener, by its protocol.
    addresses: dict[str, str]

    def connect(self) -> HTTPConnection:
        address = self.addresses["http"].removeprefix("http://")
        return HTTPConnection(address, timeout=RUN_SECS_MAX)

    def resident_bytes(self) -> int:
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return next(int(line.split()[1]) for line in status.splitlines() if line.startswith("VmRSS")) * 1024


@contextmanager
def serving(*words: object) -> Iterator[Server]:
    listeners = [f"--{protocol}listen=127.0.0.1:0" for protocol in ("", "http-", "grpc-")]
    command = [PROGRAMS / "batchkv-server", *listeners, *map(str, words)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        addresses = {}
        try:
            while "ready" not in addresses:
                protocol, address = process.stdout.readline().split()
                addresses[protocol] = address
            yield Server(process, addresses)
            process.terminate()
            process.communicate(timeout=RUN_SECS_MAX)
            # A test may have killed it.
            assert process.returncode in (0, -signal.SIGKILL)
        finally:
            process.kill()


def ask(client: HTTPConnection, method: str, key: str, value: bytes | None = None, **headers: str) -> tuple[int, bytes]:
    """The status and the body of the response."""
    sent = {name.replace("_", "-"): text for name, text in headers.items()}
    client.request(method, f"/v1/keys/{quote(key)}", value, sent)
    response = client.getresponse()
    return response.status, response.read()


@pytest.mark.skipif(shutil.which("curl") is None, reason="curl is not installed: apt-get install curl")
@pytest.mark.full
def test_curl_puts_and_gets(tmp_path: Path) -> None:
    """With the commands of docs/http-and-grpc.md."""
    long_value = tmp_path / "value"
    long_value.write_bytes(b"v" * VALUE_BYTES_MAX)

    def curl(*words: object) -> str:
        command = ["curl", "--silent", "--show-error", "--noproxy", "*", *map(str, words)]
        return subprocess.run(command, capture_output=True, text=True, check=True, timeout=RUN_SECS_MAX).stdout

    with serving() as server:
        fruit = f"{server.addresses['http']}/v1/keys/fruit"
        assert curl("-X", "PUT", "--data-binary", "apple", fruit) == ""
        assert curl(fruit) == "apple"
        assert "content-length: 5" in curl("--head", fruit).lower()
        assert curl("--upload-file", long_value, fruit) == ""
        assert len(curl(fruit)) == VALUE_BYTES_MAX
        assert curl("-X", "DELETE", "--write-out", "%{http_code}", fruit) == "204"
        assert curl("--write-out", "%{http_code}", fruit) == "there is no record with this key\n404"


@pytest.mark.parametrize("engine", ["partitioned", "lsm"])
def test_records_survive_a_restart(engine: str, tmp_path: Path) -> None:
    flags = ("--engine", engine, "--data-dir", tmp_path)
    with serving(*flags) as server:
        client = server.connect()
        assert [ask(client, "PUT", f"{n}/ü", b"%d" % n)[0] for n in range(100)] == [204] * 100
    with serving(*flags) as server:
        client = server.connect()
        assert [ask(client, "GET", f"{n}/ü") for n in range(100)] == [(200, b"%d" % n) for n in range(100)]


def test_a_tag_that_no_record_can_have_is_a_mismatch() -> None:
    with serving("--cluster", "--bootstrap", "--replicas", 1, "--partitions", 1) as server:
        client = server.connect()
        client.request("PUT", "/v1/keys/k", b"first")
        with client.getresponse() as response:
            version = int(response.headers["ETag"].strip('"'))
        for key in ("k", "absent"):
            for tag in (0, f"0{version}", f"+{version}", "x", 2**63, 2**63 + version, 2**64 - 1, 2**64 + version):
                assert ask(client, "PUT", key, b"second", If_Match=f'"{tag}"')[0] == 412, tag
        assert ask(client, "GET", "absent")[0] == 404
        assert ask(client, "GET", "k", If_Match=f'"0", "{version}"') == (200, b"first")
        assert ask(client, "GET", "k", If_None_Match=f'W/"{version}"') == (304, b"")


def test_a_full_server_names_its_memory() -> None:
    with serving("--max-memory", "8MiB") as server:
        client = server.connect()
        status, reason = [ask(client, "PUT", str(n), b"v" * VALUE_BYTES_MAX) for n in range(9)][-1]
        assert status == 507 and b"memory" in reason


@pytest.mark.full
def test_clients_that_never_read_cost_little_memory() -> None:
    """Each asks for 100 MiB. The server closes them after the time limit, and serves other clients meanwhile."""
    with serving("--idle-timeout", "2s", "--metrics-listen", "127.0.0.1:0") as server:
        good = server.connect()
        assert ask(good, "PUT", "long", b"v" * VALUE_BYTES_MAX)[0] == 204
        before, connections = server.resident_bytes(), open_connections(server)
        host, port = server.addresses["http"].removeprefix("http://").split(":")
        bad = [socket.create_connection((host, int(port))) for _ in range(50)]
        for client in bad:
            client.sendall(b"GET /v1/keys/long HTTP/1.1\r\nHost: kv\r\n\r\n" * 100)
        end = time.monotonic() + RUN_SECS_MAX
        while open_connections(server) < connections + len(bad):
            assert time.monotonic() < end
        while open_connections(server) > connections:
            assert ask(good, "GET", "short")[0] == 404 and time.monotonic() < end
            assert server.resident_bytes() - before < 200 << 20
        for client in bad:
            client.close()


def open_connections(server: Server) -> float:
    return fetch(server.addresses["metrics"])["batchkv_server_connections",]
