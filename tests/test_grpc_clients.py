"""A server with --grpc-listen and the gRPC clients of Python, made from the proto file."""

from __future__ import annotations

import resource
import socket
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from importlib import import_module
from pathlib import Path
from threading import Event
from types import ModuleType
from typing import NamedTuple

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase
from grpc_tools import protoc
from support import CHECKOUT, PROGRAMS_ABSENT, RUN_SECS_MAX, programs_absent
from test_http_clients import VALUE_BYTES_MAX, Server, ask, serving

pytestmark = pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)

# A client that a user writes for a store with the same three methods.
OTHER_STORE = """
syntax = "proto3";
package tinykvpb;
message Context { uint64 region_id = 1; }
message GetRequest { Context context = 1; bytes key = 2; string cf = 3; }
message GetResponse { string error = 2; bytes value = 3; bool not_found = 4; }
message PutRequest { Context context = 1; bytes key = 2; bytes value = 3; string cf = 4; }
message PutResponse { string error = 2; }
service TinyKv {
  rpc RawGet(GetRequest) returns (GetResponse);
  rpc RawPut(PutRequest) returns (PutResponse);
}
"""


class Generated(NamedTuple):
    """The modules that protoc makes for a proto file."""

    messages: ModuleType
    services: ModuleType


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Where Python finds generated modules."""
    path = tmp_path_factory.mktemp("generated")
    sys.path.insert(0, str(path))
    yield path
    sys.path.remove(str(path))


def generate(directory: Path, root: Path, file: str) -> Generated:
    code = protoc.main(
        ["protoc", f"--proto_path={root}", f"--python_out={directory}", f"--grpc_python_out={directory}", file]
    )
    assert code == 0
    module = file.removesuffix(".proto").replace("/", ".")
    return Generated(import_module(f"{module}_pb2"), import_module(f"{module}_pb2_grpc"))


@pytest.fixture(scope="module")
def ours(directory: Path) -> Generated:
    return generate(directory, CHECKOUT / "proto", "batchkv/v1/raw_kv.proto")


def connect(server: Server) -> grpc.Channel:
    return grpc.insecure_channel(server.addresses["grpc"])


def code(call: grpc.UnaryUnaryMultiCallable, request: object, **options: object) -> grpc.StatusCode:
    """The status code of a call that fails."""
    with pytest.raises(grpc.RpcError) as failed:
        call(request, **options)
    return failed.value.code()


def test_records_are_stored_read_and_deleted(ours: Generated) -> None:
    kv = ours.messages
    with serving() as server, connect(server) as channel:
        store = ours.services.RawKVStub(channel)
        assert store.RawGet(kv.RawGetRequest(key=b"fruit")).not_found
        store.RawPut(kv.RawPutRequest(key=b"fruit", value=b"apple"))
        assert store.RawGet(kv.RawGetRequest(key=b"fruit")) == kv.RawGetResponse(value=b"apple")
        store.RawDelete(kv.RawDeleteRequest(key=b"fruit"))
        store.RawDelete(kv.RawDeleteRequest(key=b"fruit"))
        assert store.RawGet(kv.RawGetRequest(key=b"fruit")).not_found


def test_a_batch_is_answered_by_position(ours: Generated) -> None:
    kv = ours.messages

    def get(key: bytes) -> object:
        return kv.Operation(get=key)

    def put(key: bytes, value: bytes) -> object:
        return kv.Operation(put=kv.KeyValue(key=key, value=value))

    with serving() as server, connect(server) as channel:
        store = ours.services.RawKVStub(channel)
        puts = [put(b"%d" % n, b"value %d" % n) for n in range(3000)]
        results = store.RawBatch(kv.RawBatchRequest(operations=puts)).results
        assert list(results) == [kv.OperationResult()] * 3000
        mixed = [
            get(b"17"),
            put(b"17", b"new"),
            get(b"17"),
            kv.Operation(delete=b"17"),
            get(b"17"),
            kv.Operation(delete=b"17"),
        ]
        mixed += [get(b"%d" % n) for n in range(18, 3000)]
        response = store.RawBatch(kv.RawBatchRequest(operations=mixed))
        absent = kv.OperationResult(not_found=True)
        expected = [kv.OperationResult(value=b"value 17"), kv.OperationResult(), kv.OperationResult(value=b"new")]
        expected += [kv.OperationResult(), absent, absent]
        expected += [kv.OperationResult(value=b"value %d" % n) for n in range(18, 3000)]
        assert list(response.results) == expected and not response.error

        # Values that do not fit the response belong into the next batch. Writes are executed all the same.
        store.RawPut(kv.RawPutRequest(key=b"long", value=b"v" * VALUE_BYTES_MAX))
        response = store.RawBatch(kv.RawBatchRequest(operations=[get(b"long")] * 500 + [put(b"last", b"1")]))
        full = grpc.StatusCode.RESOURCE_EXHAUSTED.value[0]
        assert [result.code for result in response.results] == [0] * 3 + [full] * 497 + [0]
        assert "another batch" in response.error
        assert store.RawGet(kv.RawGetRequest(key=b"last")).value == b"1"


def test_the_ttl_of_a_put_has_seconds(ours: Generated) -> None:
    kv = ours.messages
    with serving() as server, connect(server) as channel:
        store = ours.services.RawKVStub(channel)
        store.RawPut(kv.RawPutRequest(key=b"k", ttl=100_000))
        assert 90_000_000 < store.RawUpdate(kv.RawUpdateRequest(key=b"k")).ttl_ms <= 100_000_000


def test_the_results_of_the_largest_batch_of_updates_fit_a_message(ours: Generated) -> None:
    kv, lowest = ours.messages, -(2**63)
    with serving() as server, connect(server) as channel:
        store = ours.services.RawKVStub(channel)
        store.RawPut(kv.RawPutRequest(key=b"long", value=b"v" * VALUE_BYTES_MAX))
        store.RawUpdate(kv.RawUpdateRequest(key=b"n", increment=lowest, expire_at_ms=2**63 - 1))
        swap = kv.Operation(update={"key": b"long", "put": b"short", "returns": "OLD"})
        increments = [kv.Operation(update={"key": b"n", "increment": 1})] * 65_535
        results = store.RawBatch(kv.RawBatchRequest(operations=[swap, *increments])).results
        assert (results[0].code, results[0].update.value_omitted, results[0].update.value_bytes) == (0, True, 5)
        assert int(results[-1].update.value) == lowest + len(increments)


def test_wrong_requests_have_their_own_codes(ours: Generated) -> None:
    kv, status = ours.messages, grpc.StatusCode
    with serving() as server, connect(server) as channel:
        store = ours.services.RawKVStub(channel)
        for key in (b"", b"k" * 65_536):
            assert code(store.RawGet, kv.RawGetRequest(key=key)) == status.INVALID_ARGUMENT
        put = kv.RawPutRequest(key=b"k", value=b"v" * (VALUE_BYTES_MAX + 1))
        assert code(store.RawPut, put) == status.INVALID_ARGUMENT
        assert code(store.RawPut, kv.RawPutRequest(key=b"k", value=b"v" * 2**22)) == status.RESOURCE_EXHAUSTED
        assert code(store.RawPut, kv.RawPutRequest(key=b"k", ttl=2**63)) == status.INVALID_ARGUMENT
        assert code(store.RawUpdate, kv.RawUpdateRequest(key=b"k", put=b"", returns=9)) == status.INVALID_ARGUMENT
        assert code(store.RawGet, kv.RawGetRequest(key=b"k", cf="write")) == status.INVALID_ARGUMENT
        assert code(store.RawScan, kv.RawScanRequest(limit=1)) == status.UNIMPLEMENTED
        for wrong in (kv.Operation(), kv.Operation(get=b"")):
            batch = kv.RawBatchRequest(operations=[kv.Operation(put=kv.KeyValue(key=b"k")), wrong])
            assert code(store.RawBatch, batch) == status.INVALID_ARGUMENT
        unknown = channel.unary_unary("/tikvpb.Tikv/RawScan", lambda _: b"", lambda _: None)
        assert code(unknown, None) == status.UNIMPLEMENTED
        # None of them has changed anything.
        assert store.RawGet(kv.RawGetRequest(key=b"k")).not_found


def test_only_a_refusal_of_the_server_says_that_nothing_was_applied(ours: Generated) -> None:
    kv, not_applied = ours.messages, ("batchkv-outcome", "not-applied")
    with serving("--max-memory", "8MiB") as server, connect(server) as channel:
        store = ours.services.RawKVStub(channel)
        with pytest.raises(grpc.RpcError) as full:
            for number in range(9):
                store.RawPut(kv.RawPutRequest(key=b"%d" % number, value=b"v" * VALUE_BYTES_MAX))
        assert full.value.code() == grpc.StatusCode.RESOURCE_EXHAUSTED and "memory" in full.value.details()
        assert not_applied in full.value.trailing_metadata()
        server.process.kill()
        server.process.wait()
        with pytest.raises(grpc.RpcError) as broken:
            store.RawPut(kv.RawPutRequest(key=b"k"))
        assert broken.value.code() == grpc.StatusCode.UNAVAILABLE
        assert not_applied not in broken.value.trailing_metadata()


def test_the_server_ends_a_call_at_the_deadline_of_its_client() -> None:
    """The client sets the header by itself, so its own timer does not run. It never sends its whole request."""
    is_over = Event()

    def unfinished() -> Iterator[bytes]:
        is_over.wait(RUN_SECS_MAX)
        yield b""

    with serving() as server, connect(server) as channel:
        call = channel.stream_unary("/batchkv.v1.RawKV/RawGet", bytes, bytes)
        assert code(call, unfinished(), metadata=[("grpc-timeout", "50m")]) == grpc.StatusCode.DEADLINE_EXCEEDED
        is_over.set()


def test_scans_return_records_in_order(ours: Generated, tmp_path: Path) -> None:
    kv = ours.messages
    with serving("--engine", "lsm", "--data-dir", tmp_path) as server, connect(server) as channel:
        store = ours.services.RawKVStub(channel)
        records = [kv.KeyValue(key=b"%02d" % n, value=b"%d" % n) for n in range(50)]
        store.RawBatch(kv.RawBatchRequest(operations=[kv.Operation(put=record) for record in reversed(records)]))
        seen, start = [], b""
        while page := store.RawScan(kv.RawScanRequest(start_key=start, limit=20)).records:
            seen += page
            start = page[-1].key + b"\0"
        assert seen == records


def test_clients_of_tinykv_work_unchanged(directory: Path, tmp_path: Path) -> None:
    (tmp_path / "tinykv.proto").write_text(OTHER_STORE)
    other = generate(directory, tmp_path, "tinykv.proto")
    context = other.messages.Context(region_id=1)
    with serving() as server, connect(server) as channel:
        store = other.services.TinyKvStub(channel)
        store.RawPut(other.messages.PutRequest(context=context, key=b"k", value=b"v", cf="default"))
        found = store.RawGet(other.messages.GetRequest(context=context, key=b"k", cf="default"))
        assert found == other.messages.GetResponse(value=b"v")


def test_tools_find_the_services_and_their_health() -> None:
    with serving() as server, connect(server) as channel:
        described = ProtoReflectionDescriptorDatabase(channel)
        assert {"batchkv.v1.RawKV", "grpc.health.v1.Health"} <= set(described.get_services())
        assert "RawBatch" in str(described.FindFileContainingSymbol("batchkv.v1.RawKV"))
        health = health_pb2_grpc.HealthStub(channel)
        serves = health_pb2.HealthCheckResponse(status=health_pb2.HealthCheckResponse.SERVING)
        for service in ("", "batchkv.v1.RawKV"):
            assert health.Check(health_pb2.HealthCheckRequest(service=service)) == serves
        changes = health.Watch(health_pb2.HealthCheckRequest())
        assert next(changes) == serves
        # A server that stops says so, and does not wait for those who watch.
        server.process.terminate()
        assert [change.status for change in changes] == [health_pb2.HealthCheckResponse.NOT_SERVING]


def test_a_connection_too_many_gets_the_reason(ours: Generated) -> None:
    with serving("--max-connections", 1) as server, connect(server) as channel:
        only = server.connect()
        assert ask(only, "GET", "k")[0] == 404
        with pytest.raises(grpc.RpcError, match="1 connections are open") as refused:
            ours.services.RawKVStub(channel).RawGet(ours.messages.RawGetRequest(key=b"k"))
        assert ("batchkv-outcome", "not-applied") in refused.value.trailing_metadata()
        only.close()


def test_calls_wait_while_their_client_reads_earlier_responses(ours: Generated) -> None:
    kv, value = ours.messages, b"v" * 2**17
    with serving() as server, connect(server) as channel:
        store = ours.services.RawKVStub(channel)
        store.RawPut(kv.RawPutRequest(key=b"k", value=value))
        swap = kv.RawUpdateRequest(key=b"k", put=value, returns="OLD")
        calls = [store.RawUpdate.future(swap, timeout=RUN_SECS_MAX) for _ in range(250)]
        assert all(call.result().value == value for call in calls)


def stall(client: socket.socket) -> None:
    """Starts as many gets of the key `k` as the server allows, and grants no window for their responses."""
    data, headers, settings, ping = 0, 1, 4, 6

    def frame(kind: int, flags: int, stream: int, body: bytes) -> bytes:
        return len(body).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + body

    with client.makefile("rb") as received:

        def next_frame(kind: int) -> bytes:
            while True:
                head = received.read(9)
                body = received.read(int.from_bytes(head[:3], "big"))
                if head[3] == kind:
                    return body

        client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        client.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(settings, 0, 0, b"\0\4\0\0\0\0"))
        told = next_frame(settings)
        calls = next(int.from_bytes(told[at + 2 : at + 6], "big") for at in range(0, len(told), 6) if told[at + 1] == 3)
        # HPACK: POST, http, the path and the content type.
        head, get = b"\x83\x86\x04\x18/batchkv.v1.RawKV/RawGet\x0f\x10\x10application/grpc", b"\0\0\0\0\3\x12\1k"
        client.sendall(b"".join(frame(headers, 4, n, head) + frame(data, 1, n, get) for n in range(1, 2 * calls, 2)))
        next_frame(headers)
        client.sendall(frame(ping, 0, 0, bytes(8)))
        next_frame(ping)


@pytest.mark.full
@pytest.mark.parametrize(("value_bytes", "mib_max"), [(100, 100), (2**14, 100), (VALUE_BYTES_MAX, 700)])
def test_a_thousand_clients_that_stop_reading_lock_nobody_out(ours: Generated, value_bytes: int, mib_max: int) -> None:
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with serving("--idle-timeout", "1h", "--threads", 2) as server, connect(server) as channel, ExitStack() as stalled:
        assert ask(server.connect(), "PUT", "k", b"v" * value_bytes)[0] == 204
        store, kv = ours.services.RawKVStub(channel), ours.messages
        before, (host, port) = server.resident_bytes(), server.addresses["grpc"].split(":")
        for _ in range(1000):
            stall(stalled.enter_context(socket.create_connection((host, int(port)), RUN_SECS_MAX)))
        assert server.resident_bytes() - before < mib_max << 20
        assert ask(server.connect(), "PUT", "other", value := b"v" * 2**16)[0] == 204
        assert ask(server.connect(), "GET", "other") == (200, value)
        assert store.RawGet(kv.RawGetRequest(key=b"other")).value == value
        assert store.RawGet(kv.RawGetRequest(key=b"k")).value == b"v" * value_bytes


def test_a_member_that_stops_says_so_and_still_forwards_a_begun_write() -> None:
    status = health_pb2.HealthCheckResponse
    with serving("--cluster", "--bootstrap", "--replicas", 1, "--partitions", 1) as server, connect(server) as channel:
        changes = (it.status for it in health_pb2_grpc.HealthStub(channel).Watch(health_pb2.HealthCheckRequest(), timeout=RUN_SECS_MAX))
        assert status.SERVING in changes
        client = server.connect()
        client.request("PUT", "/v1/keys/k", headers={"Expect": "100-continue", "Content-Length": "1"})
        assert client.sock.recv(1, socket.MSG_PEEK)
        server.process.terminate()
        assert set(changes) == {status.NOT_SERVING}
        client.send(b"v")
        assert client.getresponse().status == 204
