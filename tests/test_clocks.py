"""Deadlines while real time passes, and while the system's clock steps. Each bound comes from the test's own clock."""

from __future__ import annotations

import time
from contextlib import closing
from pathlib import Path

import false_clocks
import pytest
from logged_servers import Servers, wait_until
from redis import Redis
from test_redis_clients import Peer, needs_redis, redis

pytestmark = pytest.mark.full

KINDS = pytest.mark.parametrize("flags", [[], ["--cluster", "--bootstrap", "--replicas=1"]], ids=["alone", "member"])
FAKETIME = false_clocks.find_library("libfaketimeMT.so.1")
HOUR_MILLIS = 3_600_000
ROUNDING_MILLIS = 3
# Each is sent after a silence, for a record that was stored for an hour.
AFTER_SILENCE = """pttl K,pexpire K H,pexpire K H gt,pexpire K H xx,pexpire K H lt,pexpire K H nx,getex K px H,set K 2 px H xx
set K 2 px H nx,set K 2 keepttl,incr K,append K 1,persist K,expire K 3600,psetex K H 2""".replace("\n", ",").split(",")


def now_millis() -> int:
    return time.time_ns() // 1_000_000


def ask_in(form: str, peer: Peer, words: list[str]) -> bytes:
    if form == "script":
        return peer.ask("EVAL", "return redis.call(unpack(ARGV))", 1, words[1], *words)
    if form == "transaction":
        return [peer.ask("MULTI"), peer.ask(*words), peer.ask("EXEC")][-1].removeprefix(b"*1\r\n")
    return peer.ask(*words)


@needs_redis
@KINDS
def test_replies_after_a_silence_are_those_of_redis(servers: Servers, tmp_path: Path, flags: list[str]) -> None:
    with redis(tmp_path) as path, closing(Peer(path)) as real, closing(servers.start(*flags).connect()) as ours:

        def ask_both(form: str, line: str) -> tuple[bytes, bytes, int]:
            """Both replies, and the time by which the executions may differ."""
            began = now_millis()
            words = line.replace("H", str(HOUR_MILLIS)).split()
            return ask_in(form, real, words), ask_in(form, ours, words), now_millis() - began + ROUNDING_MILLIS

        for form in ("alone", "script", "transaction"):
            for lifetime, line in [*(("H", it) for it in AFTER_SILENCE), *(("20", it) for it in AFTER_SILENCE)]:
                *_, skew = ask_both("alone", f"set K 1 px {lifetime}")
                time.sleep(0.1)
                for question in (line, "pttl K", "get K"):
                    expected, reply, took = ask_both(form, question)
                    skew += took
                    if question == "pttl K" and int(expected[1:]) > 0:
                        assert abs(int(reply[1:]) - int(expected[1:])) <= skew, (form, lifetime, line)
                    else:
                        assert reply == expected, (form, lifetime, line)


def test_a_librarys_lock_is_renewed_on_an_idle_cluster(servers: Servers) -> None:
    clients = [servers.enter_context(Redis.from_url(f"redis://{it.addresses['redis']}")) for it in servers.three()]
    lock = clients[0].lock("lock", timeout=3600)
    assert lock.acquire()
    time.sleep(1)
    assert all(client.pttl("lock") <= HOUR_MILLIS - 1000 + ROUNDING_MILLIS for client in clients)
    renewed = now_millis()
    assert lock.reacquire()
    assert all(client.pexpiretime("lock") >= renewed + HOUR_MILLIS - ROUNDING_MILLIS for client in clients)


@pytest.mark.skipif(FAKETIME is None, reason="faketime is not installed: apt-get install faketime")
@KINDS
@pytest.mark.parametrize("error", ["-2h", "+2h"])
def test_a_corrected_clock_counts_for_all_commands(servers: Servers, tmp_path: Path, flags: list[str], error: str) -> None:
    offset = tmp_path / "offset"
    offset.write_text(error)
    fake = {"FAKETIME_TIMESTAMP_FILE": str(offset), "FAKETIME_NO_CACHE": "1", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
    server = servers.start(*flags, LD_PRELOAD=str(FAKETIME), **fake)
    servers.callback(false_clocks.remove_leftovers, server.process.pid)
    with closing(server.connect()) as peer:

        def is_right() -> bool:
            return abs(int(peer.ask("TIME").split()[2]) * 1000 - now_millis()) < HOUR_MILLIS

        assert not is_right()
        (tmp_path / "corrected").write_text("+0")
        (tmp_path / "corrected").replace(offset)
        wait_until("the right time", is_right)
        for form in ("alone", "script", "transaction"):
            began = now_millis()
            ask_in(form, peer, ["SET", form, "1", "EX", "3600"])
            assert began - HOUR_MILLIS // 2 <= int(peer.ask("PEXPIRETIME", form)[1:]) - HOUR_MILLIS <= now_millis() + ROUNDING_MILLIS
            for deadline, exists in ((began + HOUR_MILLIS, b":1\r\n"), (began - HOUR_MILLIS, b":0\r\n")):
                ask_in(form, peer, ["PEXPIREAT", form, str(deadline)])
                assert peer.ask("EXISTS", form) == exists
