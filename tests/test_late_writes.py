"""A member that has stood still or was cut off executes nothing more for a client that has closed its connection."""

from __future__ import annotations

import shutil
import signal
import socket
import subprocess
import sys
import time
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pytest
from logged_servers import Server, Servers, wait_until
from own_machine import OwnMachine, until
from support import PROGRAMS, PROGRAMS_ABSENT, programs_absent
from test_redis_failover import CUT, Cluster

pytestmark = [pytest.mark.full, pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)]
# Clients give up after this time, which is also the least length of a fault.
TIMEOUT_SECS = 1
# It ends before a member resends a write that a silent leader has not answered.
SHORT_TIMEOUT_SECS = 0.5
# The manual's minimum length of a cut that also separates the member from the client.
HIDDEN_CUT_SECS = 3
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
# Nothing reaches the first member, and nothing leaves it.
UNPLUG, PLUG = "ip link set kv1 nomaster", "ip link set kv1 master bridge"
# It connects to the first member by each protocol. After one line of input it writes, and after another one it exits.
# The values are longer than a segment, so the kernel cannot retransmit a request and the close together.
IMPATIENT_CLIENT = """
import http.client, os, socket, ssl, sys, grpc
ca, token = sys.argv[1:]
tls, value, login = ssl.create_default_context(cafile=ca), 3000 * b"1", {"authorization": f"Bearer {token}"}
redis = tls.wrap_socket(socket.create_connection(("kv1", 6379)), server_hostname="kv1")
redis.sendall(f"AUTH {token}\\r\\n".encode())
assert redis.recv(100) == b"+OK\\r\\n"
web = http.client.HTTPSConnection("kv1", 8088, context=tls)
web.request("GET", "/v1/keys/http", headers=login)
assert web.getresponse().read() == b"initial"
channel = grpc.secure_channel("kv1:50051", grpc.ssl_channel_credentials(open(ca, "rb").read()))
put = channel.unary_unary("/batchkv.v1.RawKV/RawPut")
put(b"\\x12\\x04grpc\\x1a\\x07initial", metadata=[*login.items()])
input("connected\\n")
redis.sendall(b"SET redis " + value + b"\\r\\n")
web.request("PUT", "/v1/keys/http", value, headers=login)
call = put.future(b"\\x12\\x04grpc\\x1a\\xb8\\x17" + value, metadata=[*login.items()])
input("sent\\n")
os._exit(0)
"""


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


def test_a_member_that_stood_still_finds_the_close_after_a_long_pipeline(servers: Servers) -> None:
    """The pipelines are longer than the member's socket buffer, so the close cannot arrive during the standstill."""
    other, paused, _ = servers.three("--partitions", 2)
    filler = 1000 * (b"SET filler " + 1000 * b"x" + b"\r\n")
    host, port = paused.addresses["redis"].split(":")
    with socket.create_connection((host, port), TIMEOUT_SECS) as impatient, closing(paused.connect()) as patient:
        assert patient.ask("PING") == b"+PONG\r\n"
        paused.process.send_signal(signal.SIGSTOP)
        wait_until("the standstill", paused.is_stopped)
        patient.send(2000 * b"INCR patient\r\n")
        with suppress(TimeoutError):
            impatient.sendall(b"SET key first\r\n" + filler)
            impatient.recv(1)
        impatient.close()
        assert other.ask("SET", "key", "second") == b"+OK\r\n"
        paused.process.send_signal(signal.SIGCONT)
        assert [patient.reply() for _ in range(2000)] == [b":%d\r\n" % number for number in range(1, 2001)]
    wait_until("the end of the closed connections", lambda: b"connected_clients:1\r" in paused.ask("INFO", "clients"))
    other.wait_for_whole_cluster()
    assert paused.ask("GET", "key") == b"$6\r\nsecond\r\n"


def test_a_member_drops_the_writes_of_closed_connections_that_wait_for_a_silent_leader(servers: Servers) -> None:
    healthy, other, paused = servers.three("--partitions", 8)
    keys = [f"k{number}" for number in range(24)]
    assert healthy.pipeline(f"SET {key} initial" for key in keys) == len(keys) * [b"+OK\r\n"]
    paused.process.send_signal(signal.SIGSTOP)
    wait_until("the standstill", paused.is_stopped)
    with closing(healthy.connect()) as patient:
        with ExitStack() as impatient:
            for key in keys:
                impatient.enter_context(closing(healthy.connect())).send(f"SET {key} first\r\n".encode())
            time.sleep(SHORT_TIMEOUT_SECS)
        patient.send(b"".join(b"INCR patient%d\r\n" % number for number in range(12)))
        assert other.pipeline(f"SET {key} second" for key in keys) == len(keys) * [b"+OK\r\n"]
        assert [patient.reply() for _ in range(12)] == 12 * [b":1\r\n"]
    paused.process.send_signal(signal.SIGCONT)
    wait_until("the end of the closed connections", lambda: b"connected_clients:1\r" in healthy.ask("INFO", "clients"))
    other.wait_for_whole_cluster()
    assert {key: healthy.ask("GET", key) for key in keys} == dict.fromkeys(keys, b"$6\r\nsecond\r\n")


def test_a_client_that_waited_during_an_isolation_may_read_slowly_afterwards(servers: Servers) -> None:
    member, *others = servers.three("--partitions", 2)
    value = 1_000_000 * b"v"
    with closing(member.http()) as call:
        call.request("PUT", "/v1/keys/long", value)
        call.getresponse().read()
        for other in others:
            other.process.send_signal(signal.SIGSTOP)
        wait_until("the isolation", lambda: b"role:master" not in member.ask("INFO", "replication"))
        call.request("PUT", "/v1/keys/short", b"value")
        time.sleep(TIMEOUT_SECS)
        for other in others:
            other.process.send_signal(signal.SIGCONT)
        call.getresponse().read()
        member.wait_for_whole_cluster()
        call.request("GET", "/v1/keys/long")
        # An isolated member would close a connection that takes no byte for this long.
        time.sleep(HIDDEN_CUT_SECS)
        assert call.getresponse().read() == value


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


@pytest.mark.cgroup_v1
@pytest.mark.skipif(not shutil.which("redis-cli"), reason="needs redis-cli")
@pytest.mark.parametrize("have_writes_arrived", [False, True])
def test_a_member_that_was_cut_off_from_its_client_too_drops_the_writes(tmp_path: Path, have_writes_arrived: bool) -> None:
    """The client's kernel retransmits the close, and any requests that have not arrived, long after the cut has healed."""
    with OwnMachine("unplugged") as machine:
        cluster = Cluster(machine, tmp_path, "--http-listen=0.0.0.0:8088", "--grpc-listen=0.0.0.0:50051", "--dead-secs=600")
        # After a question to a sentinel, a member would close all Redis connections as soon as it is cut off.
        tls = (f"--tls-ca={tmp_path}/ca.pem", f"--tls-cert={tmp_path}/kv1.pem", f"--tls-key={tmp_path}/kv1.key")
        wait_for_whole_cluster = (PROGRAMS / "batchkv-admin", "--hosts=kv1:8080", *tls, "status", "--wait=60")
        machine.run(*wait_for_whole_cluster)
        assert cluster.ask("kv1", "MSET redis initial http initial") == ["OK"]
        command = machine.command(sys.executable, "-c", IMPATIENT_CLIENT, tmp_path / "ca.pem", cluster.token)
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:
            assert client.stdout.readline() == "connected\n"
            machine.run("sh", "-c", CUT.format("add") + ("" if have_writes_arrived else f" && {UNPLUG}"))
            print(file=client.stdin, flush=True)
            assert client.stdout.readline() == "sent\n"
            time.sleep(TIMEOUT_SECS)
            machine.run("sh", "-c", UNPLUG)
            print(file=client.stdin, flush=True)
        assert cluster.ask("kv2", "MSET redis second http second grpc second") == ["OK"]
        time.sleep(HIDDEN_CUT_SECS)
        machine.run("sh", "-c", f"{CUT.format('delete')} && {PLUG}")
        until(lambda: not machine.run("ss", "--no-header", "--tcp", "state", "fin-wait-1"), "the retransmissions")
        machine.run(*wait_for_whole_cluster)
        # These writes follow any late ones on the member's connections to the leaders.
        assert cluster.ask("kv1", "MSET " + " ".join(f"barrier{number} 1" for number in range(12))) == ["OK"]
        assert cluster.ask("kv1", "MGET redis http grpc") == 3 * ["second"]
