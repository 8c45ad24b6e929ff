"""A member that has stood still or was cut off executes nothing more for a client that has closed its connection."""

from __future__ import annotations

import shutil
import signal
import subprocess
import time
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from logged_servers import Server, Servers, wait_until
from own_machine import OwnMachine, until
from support import PROGRAMS_ABSENT, programs_absent
from test_redis_failover import CUT, Cluster

pytestmark = [pytest.mark.full, pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)]
# Clients give up after this time, which is also the least length of a fault.
TIMEOUT_SECS = 1
# The exit code of `timeout`.
TIMED_OUT = 124
REDIS_WRITES = {
    "set": "SET set first",
    "mset": "MSET mset first other first",
    "del": "DEL del",
    "append": "APPEND append first",
    "multi": "MULTI\r\nSET multi first\r\nEXEC",
    "eval": "EVAL \"return redis.call('SET', KEYS[1], 'first')\" 1 eval",
    "flush": "FLUSHALL",
}
HTTP_WRITES = {"put": "PUT", "delete": "DELETE"}


def is_answered_after_half_close(member: Server) -> bool:
    with closing(member.connect()) as peer:
        peer.send(b"SET piped value\r\nGET piped\r\n")
        peer.end_sending()
        return [peer.reply(), peer.reply()] == [b"+OK\r\n", b"$5\r\nvalue\r\n"]


@pytest.mark.parametrize("connects_first", [True, False])
def test_a_member_that_stood_still_drops_the_writes_of_closed_connections(servers: Servers, connects_first: bool) -> None:
    other, paused, _ = servers.three("--partitions", 2)
    keys = [*REDIS_WRITES, *HTTP_WRITES]
    assert paused.pipeline(f"SET {key} initial" for key in keys) == len(keys) * [b"+OK\r\n"]
    with closing(paused.connect()) as patient:
        with ExitStack() as impatient:
            if not connects_first:
                paused.process.send_signal(signal.SIGSTOP)
            peers = {key: impatient.enter_context(closing(paused.connect())) for key in REDIS_WRITES}
            calls = {key: impatient.enter_context(closing(paused.http())) for key in HTTP_WRITES}
            if connects_first:
                assert all(peer.ask("PING") == b"+PONG\r\n" for peer in peers.values())
                for key, call in calls.items():
                    call.request("GET", f"/v1/keys/{key}")
                    assert call.getresponse().read() == b"initial"
                paused.process.send_signal(signal.SIGSTOP)
            wait_until("the standstill", paused.is_stopped)
            for key, peer in peers.items():
                peer.send(f"{REDIS_WRITES[key]}\r\n".encode())
            for key, call in calls.items():
                call.request(HTTP_WRITES[key], f"/v1/keys/{key}", b"first" if key == "put" else None)
            patient.send(b"INCR patient\r\n")
            time.sleep(TIMEOUT_SECS)
        assert other.pipeline(f"SET {key} second" for key in keys) == len(keys) * [b"+OK\r\n"]
        paused.process.send_signal(signal.SIGCONT)
        assert patient.reply() == b":1\r\n"
    wait_until("the end of the closed connections", lambda: b"connected_clients:1\r" in paused.ask("INFO", "clients"))
    other.wait_for_whole_cluster()
    assert {key: paused.ask("GET", key) for key in keys} == dict.fromkeys(keys, b"$6\r\nsecond\r\n")
    wait_until("an answer for a client that closes only its own side", lambda: is_answered_after_half_close(paused))


@pytest.mark.cgroup_v1
@pytest.mark.skipif(not shutil.which("redis-cli"), reason="needs redis-cli")
def test_a_member_that_was_cut_off_drops_the_writes_of_closed_connections(tmp_path: Path) -> None:
    keys = [f"k{number}" for number in range(12)]

    def mset(value: str) -> str:
        return "MSET " + " ".join(f"{key} {value}" for key in keys)

    with OwnMachine("late") as machine:
        cluster = Cluster(machine, tmp_path)
        cluster.wait_for_all()
        assert cluster.ask("kv1", mset("initial")) == ["OK"]
        machine.run("sh", "-c", CUT.format("add"))
        commands = [mset("first").split(), ["EVAL", "redis.call('SET', KEYS[1], 'script')", "1", keys[0]], ["FLUSHALL"]]
        impatient = [machine.command("timeout", TIMEOUT_SECS, *cluster.redis_cli("kv1", *words)) for words in commands]
        clients = [subprocess.Popen(command) for command in impatient]
        assert [client.wait() for client in clients] == len(clients) * [TIMED_OUT]
        assert cluster.ask("kv2", mset("second")) == ["OK"]
        until(lambda: "role:master" not in cluster.ask("kv1", "INFO replication"), "the member to notice the cut")
        machine.run("sh", "-c", CUT.format("delete"))
        cluster.wait_for_all()
        # These writes follow any late ones on the member's connections to the leaders.
        assert cluster.ask("kv1", mset("barrier").replace(" k", " barrier")) == ["OK"]
        assert cluster.ask("kv1", f"MGET {' '.join(keys)}") == len(keys) * ["second"]
