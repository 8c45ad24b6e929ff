"""A member that is crowded, catches up or pauses harms only itself."""

from __future__ import annotations

import signal
from contextlib import closing

import pytest
from logged_servers import Servers, wait_until
from support import run
from test_cluster import until

pytestmark = pytest.mark.full


def test_clients_lock_out_neither_members_nor_operators(servers: Servers) -> None:
    members = servers.three("--max-connections", 20)
    crowded = members[0]
    peers = [servers.enter_context(closing(crowded.connect())) for _ in range(20)]
    assert {peer.ask("PING") for peer in peers} == {b"+PONG\r\n"}
    for peer in (peers[0], servers.enter_context(closing(members[1].connect()))):
        assert {peer.ask("SET", key, 1) for key in range(100)} == {b"+OK\r\n"}
    crowded.wait_for_whole_cluster()
    assert "--max-connections" in run("batchkv-client", "get", "1", "--hosts", crowded.host, code=1)
    wait_until("the warning", lambda: "--max-connections" in crowded.log.read_text())


@pytest.mark.parametrize("engine", ["partitioned", "dashmap"])
def test_a_new_member_takes_a_full_store_whose_records_got_deadlines(servers: Servers, engine: str) -> None:
    flags = ("--cluster", "--max-memory=4MiB", f"--engine={engine}")
    first = servers.start(*flags, "--bootstrap", "--replicas=2", "--partitions=2")
    keys = 0
    while b"+OK\r\n" in first.pipeline(f"SET {key} 12345678" for key in range(keys, keys + 1000)):
        keys += 1000
    for start in range(0, keys, 1000):
        assert set(first.pipeline(f"EXPIRE {key} 3600" for key in range(start, start + 1000))) <= {b":0\r\n", b":1\r\n"}
    servers.start(*flags, "--join", first.host).wait_for_whole_cluster()


def test_a_server_that_is_dropped_before_it_has_a_replica_joins_again(servers: Servers) -> None:
    first, *_ = servers.three()
    run("batchkv-admin", "--hosts", first.host, "pause-moves")
    joining = servers.start("--cluster", "--join", first.host)
    joining.process.send_signal(signal.SIGSTOP)
    until(first.host, "its removal", lambda seen: len(seen["servers"]) == 3)
    joining.process.send_signal(signal.SIGCONT)
    until(first.host, "its return", lambda seen: len(seen["servers"]) == 4 or joining.process.poll() is not None)
    assert joining.process.poll() is None and "joins again" in joining.log.read_text()


def test_a_flush_empties_the_healthy_partitions_and_names_the_lost_server(servers: Servers) -> None:
    first, _, lost = servers.three("--dead-secs", 600, replicas=1)
    until(first.host, "even shares", lambda seen: all(server["leads"] >= 5 for server in seen["servers"]))
    assert set(first.pipeline(f"SET {key} 1" for key in range(60))) == {b"+OK\r\n"}
    lost.process.send_signal(signal.SIGSTOP)
    reply = first.ask("FLUSHALL")
    assert b"for some keys" in reply and lost.host.encode() in reply
    assert {reply for reply in first.pipeline(f"GETDEL {key}" for key in range(60)) if not reply.startswith(b"-")} == {b"$-1\r\n"}
