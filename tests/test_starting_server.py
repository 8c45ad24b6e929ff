"""A server that cannot serve yet says so on each port, in that port's protocol."""

from __future__ import annotations

import socket
import subprocess
from contextlib import ExitStack, closing
from http.client import HTTPConnection

import grpc
import pytest
from logged_servers import exclusive_address, wait_until
from support import PROGRAMS, RUN_SECS_MAX
from test_redis_clients import Peer

pytestmark = pytest.mark.full


def free_addresses(count: int) -> list[tuple[str, int]]:
    """A starting server prints no address. These are on a loopback IP that no other test uses."""
    host = exclusive_address().removesuffix(":0")
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server((host, 0))).getsockname() for _ in range(count)]


def is_open(address: tuple[str, int]) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(address) == 0


def test_a_member_that_waits_for_its_cluster_turns_clients_away_and_serves_them_afterwards() -> None:
    _, resp, sentinel, http, _ = addresses = free_addresses(5)
    seed_text, *texts = (f"{host}:{port}" for host, port in addresses)
    ports = [f"--{name}-listen={text}" for name, text in zip(["resp", "sentinel", "http", "grpc"], texts, strict=True)]
    with ExitStack() as stack:

        def start(*flags: str) -> subprocess.Popen[str]:
            process = stack.enter_context(subprocess.Popen([PROGRAMS / "batchkv-server", "--cluster", *flags], stdout=subprocess.PIPE, text=True))
            stack.callback(process.kill)
            return process

        waiting = start("--listen=127.0.0.1:0", f"--join={seed_text}", *ports)
        wait_until("the last port", lambda: is_open(sentinel))
        assert stack.enter_context(closing(Peer(resp))).ask("GET", "key").startswith(b"-LOADING the server is starting")
        assert stack.enter_context(closing(Peer(sentinel))).reply() == b""
        connection = stack.enter_context(closing(HTTPConnection(*http, timeout=RUN_SECS_MAX)))
        connection.request("GET", "/v1/keys/key")
        assert connection.getresponse().status == 503
        get = stack.enter_context(grpc.insecure_channel(texts[3])).unary_unary("/batchkv.v1.RawKV/RawGet")
        with pytest.raises(grpc.RpcError) as refused:
            get(b"\x12\x03key", RUN_SECS_MAX)
        assert (refused.value.code(), "is starting" in refused.value.details()) == (grpc.StatusCode.UNAVAILABLE, True)
        start(f"--listen={seed_text}", "--bootstrap", "--partitions=1")
        assert any(line.startswith("ready") for line in waiting.stdout)
        assert stack.enter_context(closing(Peer(resp))).ask("GET", "key") == b"$-1\r\n"
