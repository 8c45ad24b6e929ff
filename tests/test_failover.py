"""One cluster and one kill for the clients of HTTP, gRPC and Redis."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from http.client import HTTPConnection
from pathlib import Path

import pytest
import redis
from support import CHECKOUT, PROGRAMS_ABSENT, RUN_SECS_MAX, programs_absent
from test_cluster import busiest_leader, is_whole, until
from test_grpc_clients import connect, generate
from test_http_clients import Server, ask, serving

pytestmark = [pytest.mark.full, pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)]

ROUNDS = 100
KEYS_PER_BATCH = 20


@contextmanager
def cluster() -> Iterator[tuple[Server, list[Server]]]:
    """Three members: the one that leads the most partitions, and the others."""
    flags = ("--cluster", "--resp-listen", "127.0.0.1:0")
    with ExitStack() as running:
        first = running.enter_context(serving(*flags, "--bootstrap", "--replicas", 3))
        host = first.addresses["ready"]
        members = [first, *(running.enter_context(serving(*flags, "--join", host)) for _ in range(2))]
        until(host, "a whole cluster", is_whole)
        leader = busiest_leader(host)
        members.sort(key=lambda member: member.addresses["ready"] != leader)
        yield members[0], members[1:]


def redis_client(member: Server) -> redis.Redis:
    """A client that does not retry: the member must hide the failover."""
    host, _, port = member.addresses["redis"].rpartition(":")
    return redis.Redis(host, int(port), socket_timeout=RUN_SECS_MAX, retry=None)


@pytest.mark.loaded_cluster
def test_a_cluster_answers_in_every_protocol_while_its_leader_dies(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each member answers for all keys. Writes that were acknowledged before and after the death are there."""
    monkeypatch.syspath_prepend(tmp_path)
    kv, services = generate(tmp_path, CHECKOUT / "proto", "batchkv/v1/raw_kv.proto")
    with cluster() as (leader, others), connect(others[0]) as one, connect(others[1]) as other, ThreadPoolExecutor() as threads:
        by_http = [member.connect() for member in others]
        by_grpc = [services.RawKVStub(channel) for channel in (one, other)]
        by_redis = [redis_client(member) for member in others]

        def put_by_http(number: int) -> bool:
            return ask(by_http[number % 2], "PUT", f"http {number}", b"%d" % number)[0] == 204

        def put_by_grpc(number: int) -> bool:
            records = [kv.KeyValue(key=b"%d/%d" % (number, n), value=b"%d" % number) for n in range(KEYS_PER_BATCH)]
            puts = kv.RawBatchRequest(operations=[kv.Operation(put=record) for record in records])
            results = by_grpc[number % 2].RawBatch(puts, timeout=RUN_SECS_MAX).results
            return list(results) == [kv.OperationResult()] * KEYS_PER_BATCH

        def put_by_redis(number: int) -> bool:
            return by_redis[number % 2].mset({f"redis {number}/{n}": number for n in range(KEYS_PER_BATCH)})

        for number in range(ROUNDS):
            if number == ROUNDS // 2:
                leader.process.kill()
            # At the same time, so that each protocol meets the partitions without a leader.
            puts = [threads.submit(put, number) for put in (put_by_http, put_by_grpc, put_by_redis)]
            assert [put.result() for put in puts] == [True] * 3

        assert all(ask(by_http[0], "GET", f"http {n}") == (200, b"%d" % n) for n in range(ROUNDS))
        batches = [(number, n) for number in range(ROUNDS) for n in range(KEYS_PER_BATCH)]
        values = [b"%d" % number for number, _ in batches]
        gets = kv.RawBatchRequest(operations=[kv.Operation(get=b"%d/%d" % key) for key in batches])
        assert [result.value for result in by_grpc[0].RawBatch(gets).results] == values
        assert by_redis[0].mget([b"redis %d/%d" % key for key in batches]) == values
        conditions(*by_http)


def conditions(one: HTTPConnection, other: HTTPConnection) -> None:
    """A record changes only if the client has seen its latest version."""
    assert ask(one, "PUT", "counter", b"1", If_None_Match="*")[0] == 204
    assert ask(other, "PUT", "counter", b"1", If_None_Match="*")[0] == 412
    other.request("GET", "/v1/keys/counter")
    response = other.getresponse()
    assert response.read() == b"1"
    seen = response.headers["ETag"]
    assert ask(one, "PUT", "counter", b"2", If_Match=seen)[0] == 204
    status, reason = ask(other, "PUT", "counter", b"3", If_Match=seen)
    assert status == 412 and b"another" in reason
