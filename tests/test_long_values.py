"""Many clients with long values, each with one request at a time: a server in a small container slows them, and closes none."""

from __future__ import annotations

import re
import resource
import socket
import subprocess
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path
from threading import Barrier

import grpc
import pytest
from confinement import Confinement, why_not
from logged_servers import LONE_MEMBER, Server, Servers, wait_until
from support import NO_TIME_LIMIT, PROGRAMS, RUN_SECS_MAX, run
from test_redis_clients import Peer, encode

pytestmark = [pytest.mark.full, pytest.mark.cgroup_v1, pytest.mark.skipif(why_not() is not None, reason=str(why_not()))]

CONTAINER_MIB = 256
# The resident code of the release program. It replaces that of the tested build, because a debug build has over twice as much.
RELEASE_CODE_MIB = 12
CLIENTS = 500
LONGEST = 1 << 20
SLOW_MARKS = [pytest.mark.deployments, pytest.mark.loaded_cluster]
SLOW_CASES = [pytest.param(300_000, 300_000, False, marks=SLOW_MARKS), pytest.param(LONGEST, LONGEST, True, marks=SLOW_MARKS)]
# The native client gives up after 10 s without an answer. A debug build on a busy machine needs longer for 500 values of 1 MiB.
QUICK_NATIVE_BYTES = 50_000
OK = b"+OK\r\n"
SCRIPT = "EVAL return(redis.call('GET',KEYS[1])) 1 long"
# A put and a get on one connection. The result is the value, and a put may only be refused by a full store.
Exchange = Callable[[bytes], bytes]


def resp_client(server: Server, stack: ExitStack) -> Exchange:
    peer = stack.enter_context(closing(server.connect()))

    def exchange(value: bytes) -> bytes:
        reply = peer.ask("SET", "long", value)
        assert reply == OK or reply.startswith(b"-OOM"), reply
        return peer.ask("GET", "long").partition(b"\r\n")[2][:-2]

    return exchange


def resp_commands(*commands: str) -> Callable[[Server, ExitStack], Exchange]:
    """Its clients send the commands one by one, with the value for VALUE. They return the value at the end of the last reply."""

    def connect(server: Server, stack: ExitStack) -> Exchange:
        peer = stack.enter_context(closing(server.connect()))

        def exchange(value: bytes) -> bytes:
            replies = [peer.ask(*(value if word == "VALUE" else word for word in command.split())) for command in commands]
            return replies[-1].removesuffix(b"\r\n")[-len(value) :]

        return exchange

    return connect


def http_client(server: Server, stack: ExitStack) -> Exchange:
    connection = stack.enter_context(closing(server.http()))

    def exchange(value: bytes) -> bytes:
        connection.request("PUT", "/v1/keys/long", value)
        response = connection.getresponse()
        body = response.read()
        assert response.status == 204 or b"--max-memory" in body, body
        connection.request("GET", "/v1/keys/long")
        return connection.getresponse().read()

    return exchange


def grpc_client(server: Server, stack: ExitStack) -> Exchange:
    # Without this option all channels share one connection.
    channel = stack.enter_context(grpc.insecure_channel(server.addresses["grpc"], [("grpc.use_local_subchannel_pool", 1)]))
    put, get = (channel.unary_unary(f"/batchkv.v1.RawKV/{name}") for name in ("RawPut", "RawGet"))
    key = b"\x12\x04long"

    def exchange(value: bytes) -> bytes:
        # Field 3 of protobuf, with a length of three bytes.
        field = bytes([0x1A, len(value) & 0x7F | 0x80, len(value) >> 7 & 0x7F | 0x80, len(value) >> 14]) + value
        try:
            put(key + field, RUN_SECS_MAX, wait_for_ready=True)
        except grpc.RpcError as error:
            if "--max-memory" not in error.details():
                raise
        return get(key, RUN_SECS_MAX)[4:]

    return exchange


def check_clients(server: Server, connect: Callable[[Server, ExitStack], Exchange], value: bytes) -> None:
    with ExitStack() as stack, ThreadPoolExecutor(CLIENTS) as pool:
        start = Barrier(CLIENTS)

        def wrong_reply(exchange: Exchange) -> bytes | None:
            start.wait()
            reply = exchange(value)
            return None if reply == value else reply[-300:]

        assert set(pool.map(wrong_reply, [connect(server, stack) for _ in range(CLIENTS)])) == {None}


def check_native_clients(server: Server, value_bytes: int, is_full: bool) -> None:
    load = f"--workload=A --records=4 --no-load --overwrite --value-bytes={value_bytes} --operations={2 * CLIENTS}"
    clients = f"--connections={CLIENTS} --tasks={CLIENTS} --batch-size=1 --window=1"
    command = [PROGRAMS / "batchkv-client", "--hosts", server.host, *load.split(), *clients.split(), *NO_TIME_LIMIT]
    # A full store's refusals make the run invalid.
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    assert re.search(r" [1-9][\d,]* values checked, 0 wrong; .* 0 of unknown outcome", done.stdout), done.stdout
    assert done.returncode == 0 or is_full, done.stdout


@pytest.fixture
def start(servers: Servers, tmp_path: Path) -> Iterator[Callable[..., Server]]:
    """Starts servers, each in a container of its own."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with ExitStack() as stack:

        def start(*flags: object) -> Server:
            place = stack.enter_context(Confinement(tmp_path / uuid.uuid4().hex, CONTAINER_MIB, 64))
            server = servers.start("--grpc-listen=127.0.0.1:0", *flags, wrapper=place.wrapper())
            stack.callback(server.kill)
            return server

        yield start


def load(server: Server, value: bytes, is_full: bool) -> None:
    with closing(server.connect()) as peer:
        assert peer.ask("SET", "long", value) == OK
        while is_full and not peer.ask("SET", uuid.uuid4(), 50_000 * b"v").startswith(b"-OOM"):
            pass


def check_protocols(server: Server, value: bytes, native_bytes: int, is_full: bool) -> None:
    run("batchkv-client", "--hosts", server.host, "--workload=C", "--records=4", f"--value-bytes={native_bytes}", "--operations=1", *NO_TIME_LIMIT)
    load(server, value, is_full)
    check_native_clients(server, native_bytes, is_full)
    for connect in (resp_client, http_client, grpc_client):
        check_clients(server, connect, value)


def check_memory(server: Server) -> None:
    assert "lack of buffers" not in server.log.read_text()
    assert server.memory_mib() - server.memory_mib("RssFile") + RELEASE_CODE_MIB <= CONTAINER_MIB


@pytest.mark.parametrize(("value_bytes", "native_bytes", "is_full"), [(LONGEST, QUICK_NATIVE_BYTES, True), *SLOW_CASES])
def test_a_single_server_serves_all_clients_of_each_protocol(start: Callable[..., Server], value_bytes: int, native_bytes: int, is_full: bool) -> None:
    server = start()
    check_protocols(server, value_bytes * b"v", native_bytes, is_full)
    check_memory(server)


@pytest.mark.deployments
@pytest.mark.loaded_cluster
def test_a_member_serves_all_clients_of_each_protocol(start: Callable[..., Server]) -> None:
    first = start("--cluster", "--bootstrap")
    members = [first, *(start("--cluster", "--join", first.host) for _ in range(2))]
    first.wait_for_whole_cluster()
    check_protocols(first, LONGEST * b"v", LONGEST, is_full=False)
    for member in members:
        check_memory(member)
    wait_until("the return of freed memory", lambda: all(member.memory_mib("RssAnon") <= CONTAINER_MIB / 2 for member in members))


def test_a_full_server_answers_a_burst_of_scripts_and_transactions_with_long_values(start: Callable[..., Server], tmp_path: Path) -> None:
    server, value = start("--data-dir", tmp_path / "data"), LONGEST * b"v"
    load(server, value, is_full=True)
    for _ in range(200):
        assert server.ask(*SCRIPT.replace("long", "missing").split()) == b"$-1\r\n"
    check_clients(server, resp_commands(SCRIPT), value)
    check_clients(server, resp_commands(f"EVAL return(string.rep('v',{LONGEST})) 1 missing"), value)
    check_clients(server, resp_commands("MULTI", "SET long VALUE", "EXEC", "MULTI", "GET long", "EXEC"), value)
    check_memory(server)


@pytest.mark.deployments
@pytest.mark.parametrize(
    "commands",
    [[f"GET k{number}" for number in range(5)], ["SET k0 " + 150_000 * "v", "SET long VALUE"], 20 * ["SET k0 " + 19_000 * "v"]],
    ids=["long gets", "growing puts", "short puts"],
)
def test_a_full_server_answers_transactions_with_several_values(start: Callable[..., Server], commands: list[str]) -> None:
    server, value = start(), LONGEST * b"v"
    assert {server.ask("SET", f"k{number}", value) for number in range(5)} == {OK}
    load(server, value, is_full=True)
    check_clients(server, resp_commands("MULTI", *commands, "GET long", "EXEC"), value)
    check_memory(server)


@pytest.mark.loaded_cluster
@pytest.mark.parametrize(
    ("command", "value_bytes"),
    [
        ("MGET long long", LONGEST),
        pytest.param(SCRIPT, LONGEST, marks=pytest.mark.deployments),
        pytest.param("GET long", 250_000, marks=pytest.mark.deployments),
        pytest.param("GETEX long EX 9999", LONGEST, marks=pytest.mark.deployments),
    ],
)
def test_a_member_relays_a_burst_of_long_values_after_short_ones(start: Callable[..., Server], command: str, value_bytes: int) -> None:
    first = start("--cluster", "--bootstrap", "--replicas=1", "--partitions=1")
    relay = start("--cluster", "--join", first.host)
    first.wait_for_whole_cluster()
    assert relay.ask("SET", "long", "short") == OK
    for _ in range(200):
        assert relay.ask(*command.split()).endswith(b"\nshort\r\n")
    assert relay.ask("SET", "long", value_bytes * b"v") == OK
    check_clients(relay, resp_commands(command), value_bytes * b"v")
    for member in (first, relay):
        check_memory(member)


def test_a_client_that_stalls_in_a_long_transaction_is_closed_while_others_wait(start: Callable[..., Server]) -> None:
    server, put = start(), encode([b"SET", b"long", LONGEST * b"v"])
    with closing(server.connect()) as stalled, ThreadPoolExecutor(10) as pool, ExitStack() as stack:
        # Four puts need the exclusive lane.
        stalled.send(b"MULTI\r\n" + 4 * put)
        assert [stalled.reply() for _ in range(5)] == [OK, *4 * [b"+QUEUED\r\n"]]
        for _ in range(10):
            pool.submit(stack.enter_context(closing(server.connect())).send, b"MULTI\r\n" + 2 * put)
        assert b"transaction has stalled" in stalled.reply()
        server.kill()


def test_conflicting_scripts_on_a_long_value_each_take_effect_once(servers: Servers) -> None:
    members, old_bytes, appends = servers.three("--partitions=1"), 30_000, 300
    assert members[0].ask("SET", "long", old_bytes * b"v") == OK

    def append(number: int) -> bytes:
        return members[number % 3].ask("EVAL", "return redis.call('APPEND', KEYS[1], 'x')", 1, "long")

    with ThreadPoolExecutor(6) as pool:
        assert set(pool.map(append, range(appends))) == {b":%d\r\n" % (old_bytes + 1 + number) for number in range(appends)}


def test_a_busy_pool_keeps_no_memory_for_the_long_values_that_it_once_wrote(start: Callable[..., Server]) -> None:
    server = start()
    with ExitStack() as stack:
        pool: list[Peer] = []
        for _ in range(CLIENTS):
            pool.append(stack.enter_context(closing(server.connect())))
            assert pool[-1].ask("SET", "long", 100_000 * b"v") == OK
            if len(pool) % 20 == 0:
                assert {peer.ask("GET", "missing") for peer in pool} == {b"$-1\r\n"}


def three_members(start: Callable[..., Server]) -> list[Server]:
    first = start("--cluster", "--bootstrap", "--partitions=4")
    members = [first, *(start("--cluster", "--join", first.host) for _ in range(2))]
    first.wait_for_whole_cluster()
    return members


def hang_in_redis(server: Server, stack: ExitStack) -> None:
    peer = stack.enter_context(closing(server.connect()))
    peer.send(15 * (encode([b"GET", b"long"]) + encode([b"GETEX", b"long", b"EX", b"9999"])))


def hang_in_grpc(server: Server, stack: ExitStack) -> None:
    """Begins 30 calls, and reads nothing. The frames are those of RFC 9113, and the headers are literals of RFC 7541."""

    def frame(kind: int, flags: int, stream: int, body: bytes) -> bytes:
        return len(body).to_bytes(3) + bytes([kind, flags]) + stream.to_bytes(4) + body

    fields = {":method": "POST", ":scheme": "http", ":path": "/batchkv.v1.RawKV/RawGet", ":authority": "a", "content-type": "application/grpc"}
    headers = b"".join(bytes([0, len(name)]) + name.encode() + bytes([len(value)]) + value.encode() for name, value in fields.items())
    calls = (frame(1, 4, stream, headers) + frame(0, 1, stream, b"\0\0\0\0\x06\x12\x04long") for stream in range(1, 61, 2))
    host, _, port = server.addresses["grpc"].rpartition(":")
    connection = stack.enter_context(socket.create_connection((host, int(port))))
    connection.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(4, 0, 0, b"") + b"".join(calls))


def exhausted_connections(server: Server) -> int:
    with closing(HTTPConnection(server.addresses["metrics"].split("/")[2])) as connection:
        connection.request("GET", "/metrics")
        closed = re.search(rb'closed_connections_total.*buffers_exhausted"} (\d+)', connection.getresponse().read())
    return int(closed[1]) if closed else 0


@pytest.mark.loaded_cluster
@pytest.mark.parametrize("hang", [hang_in_redis, hang_in_grpc])
def test_hung_readers_delay_no_short_command_and_one_of_them_no_long_value(start: Callable[..., Server], hang: Callable[..., None]) -> None:
    """A command that waited for a hung reader would go on only after the server had closed that reader."""
    member, value = start(*LONE_MEMBER, "--metrics-listen=127.0.0.1:0"), LONGEST * b"v"
    assert member.ask("SET", "long", value) == OK
    with ExitStack() as stack:
        peer = stack.enter_context(closing(member.connect()))
        hang(member, stack)
        for _ in range(5):
            assert peer.ask("GETEX", "long", "EX", 9999).endswith(value + b"\r\n")
        for _ in range(30):
            hang(member, stack)
        for _ in range(20):
            lines = ["SET short 1", "GETEX short EX 9", "GET short", "EXPIRE short 9", "GETSET short 1", "GETDEL short"]
            assert member.pipeline(lines) == [OK, b"$1\r\n1\r\n", b"$1\r\n1\r\n", b":1\r\n", b"$1\r\n1\r\n", b"$1\r\n1\r\n"]
            assert peer.ask("GETDEL", "short") == peer.ask(*SCRIPT.replace("long", "short").split()) == b"$-1\r\n"
        assert exhausted_connections(member) == 0
    check_memory(member)


@pytest.mark.loaded_cluster
def test_members_answer_a_pipeline_of_writes_that_return_long_values(start: Callable[..., Server]) -> None:
    members, value = three_members(start), LONGEST * b"v"
    assert members[0].ask("SET", "long", value) == OK
    replies = members[1].pipeline([*100 * ["GETEX long EX 9999"], "SET long short", "GETDEL long"])
    assert replies[100:] == [OK, b"$5\r\nshort\r\n"]
    assert set(replies[:100]) == {b"$%d\r\n%b\r\n" % (LONGEST, value)}
    for member in members:
        check_memory(member)


@pytest.mark.deployments
@pytest.mark.loaded_cluster
def test_members_survive_a_value_that_grows_while_many_clients_await_it(start: Callable[..., Server]) -> None:
    members, value = three_members(start), LONGEST * b"v"
    assert members[0].ask("SET", "long", "short") == OK
    has_begun = Barrier(61)

    def read_until_long(number: int) -> None:
        lines = 10 * ["GETEX long EX 9999"]
        members[number % 3].pipeline(lines)
        has_begun.wait()
        while (lengths := {len(reply) for reply in members[number % 3].pipeline(lines)}) == {11}:
            pass
        assert lengths <= {11, LONGEST + 12}

    with ThreadPoolExecutor(60) as pool:
        readers = pool.map(read_until_long, range(60))
        has_begun.wait()
        assert members[0].ask("SET", "long", value) == OK
        list(readers)
    for member in members:
        check_memory(member)


def test_a_transaction_beyond_the_limit_of_a_small_container_is_refused(start: Callable[..., Server]) -> None:
    server, value = start(), LONGEST * b"v"
    with closing(server.connect()) as peer:
        assert peer.ask("MULTI") == OK
        replies = [peer.ask("SET", f"k{number}", value) for number in range(7)]
        assert replies[:6] == 6 * [b"+QUEUED\r\n"]
        assert b"may have 6640981 bytes" in replies[6]
        assert peer.ask("EXEC").startswith(b"-EXECABORT")
        assert peer.ask("SET", "long", value) == peer.ask("MULTI") == OK
        assert {peer.ask("GET", "long") for _ in range(100)} == {b"+QUEUED\r\n"}
        assert peer.ask("EXEC").count(b"-ERR executed, but the replies exceed 6640981 bytes") == 93
    check_memory(server)
