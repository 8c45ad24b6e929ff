"""The sentinel port, and the state that an application needs when it changes members."""

from __future__ import annotations

import hashlib
import signal
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
import redis
from logged_servers import LONE_MEMBER, Server, Servers, wait_until
from support import BY_COUNT, CHECKOUT, PROGRAMS, PROGRAMS_ABSENT, RUN_SECS_MAX, programs_absent, run
from test_redis_clients import encode

from bench.launcher.machines.preflight import local_ports

APPLICATION = CHECKOUT / ".cache/redis-rs/debug/redis-rs-application"
SENTINEL = ("--sentinel-listen", "127.0.0.1:0", "--sentinel-name", "mymaster")

pytestmark = pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)


def wait_for_contact(members: list[Server]) -> None:
    """It asks `INFO`, which does not count as a client in Sentinel mode."""
    for member in members:
        with closing(member.connect("sentinel")) as peer:
            expected = f"address={member.addresses['redis']},slaves={len(members) - 1},sentinels={len(members)}".encode()
            wait_until("the other sentinels", lambda peer=peer, expected=expected: expected in peer.ask("INFO", "sentinel"))


def redis_address(member: Server) -> tuple[str, int]:
    host, _, port = member.addresses["redis"].partition(":")
    return host, int(port)


def begin_drain(servers: Servers, member: Server) -> None:
    drain = servers.enter_context(subprocess.Popen([PROGRAMS / "batchkv-admin", "--hosts", member.host, "drain", member.host]))
    servers.callback(drain.kill)
    wait_until("the drain", lambda: b"slave" in member.ask("ROLE"))


def test_each_port_has_one_role(servers: Servers) -> None:
    server = servers.start(*SENTINEL)
    with closing(server.connect("sentinel")) as peer:
        assert peer.ask("ROLE") == b"*2\r\n$8\r\nsentinel\r\n*1\r\n$8\r\nmymaster\r\n"
        assert b"redis_mode:sentinel" in peer.ask("INFO") and b"role:" not in peer.ask("INFO")
        assert b"mode\r\n$8\r\nsentinel\r\n$7\r\nmodules" in peer.ask("HELLO")
        named = peer.ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
        assert b":".join(named.split()[2::2]).decode() == server.addresses["redis"]
        assert peer.ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "batchkv") == b"*-1\r\n"
        for command in ("SET k v", "GET k", "MSET k v", "INCR k", "MULTI", "EVAL return 0", "FLUSHALL"):
            assert peer.ask(*command.split()).startswith(b"-ERR unknown command")
    assert server.ask("EXISTS", "k") == b":0\r\n"
    assert b"master" in server.ask("ROLE") and b"redis_mode:standalone" in server.ask("INFO")
    assert server.ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster") == named


@pytest.mark.parametrize(
    ("flags", "cure"),
    [("--sentinel-listen=127.0.0.1:6379", "another port than that of --resp-listen"), ("--sentinel-name=a,b", "such as mymaster")],
)
def test_wrong_flags_are_refused(flags: str, cure: str) -> None:
    command = [PROGRAMS / "batchkv-server", "--check", "--resp-listen=127.0.0.1:6379", flags]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 2 and cure in done.stderr


@pytest.mark.full
@pytest.mark.parametrize("port", ["sentinel", "redis"])
def test_the_benchmark_finds_the_primary(port: str, servers: Servers) -> None:
    server = servers.start(*SENTINEL)
    run("batchkv-client", "--target", f"redis://{server.addresses[port]}/mymaster", *BY_COUNT, "--records", 100, "--in-flight", 64)
    assert server.ask("DBSIZE") == b":100\r\n"


@pytest.mark.full
@pytest.mark.skipif(not APPLICATION.exists(), reason="./test.sh --only system builds the application")
def test_redis_rs_survives_a_kill_and_a_rolling_restart(servers: Servers, tmp_path: Path) -> None:
    sentinels = [f"127.0.0.1:{port}" for port in local_ports(3)]
    members: list[Server] = []

    def start(number: int, *flags: object) -> Server:
        own = ("--data-dir", tmp_path / str(number), "--sentinel-listen", sentinels[number], "--sentinel-name", "mymaster")
        return servers.start("--cluster", "--partitions", 2, *own, *flags)

    members.append(start(0, "--bootstrap"))
    members += [start(number, "--join", members[0].host) for number in (1, 2)]
    members[0].wait_for_whole_cluster()
    wait_for_contact(members)
    command = ["timeout", str(4 * RUN_SECS_MAX), APPLICATION, *(f"redis://{it}" for it in sentinels)]
    application = servers.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
    servers.callback(application.terminate)
    keys = []

    def writing_process() -> int:
        keys.append(f"key{len(keys)}")
        print(keys[-1], file=application.stdin, flush=True)
        return int(application.stdout.readline())

    assert writing_process() == members[0].process.pid
    for number, fault in ((0, signal.SIGKILL), (2, signal.SIGTERM), (1, signal.SIGTERM), (0, signal.SIGTERM)):
        ending = members[number].process
        ending.send_signal(fault)
        wait_until("the member's end", lambda ending=ending: writing_process() and ending.poll() is not None)
        assert writing_process(), "a write succeeds while the member is away"
        members[number] = start(number, "--join", members[number - 1].host)
        members[number].wait_for_whole_cluster()
    assert members[0].ask("EXISTS", *keys) == b":%d\r\n" % len(keys)


@pytest.mark.full
def test_the_sentinel_port_lists_every_member_that_may_become_the_primary(servers: Servers) -> None:
    members = first, second, third = servers.three("--partitions", 1, *SENTINEL)
    wait_for_contact(members)
    third.kill()
    expected = {second.addresses["redis"]: False, third.addresses["redis"]: True}
    with redis.Redis.from_url(f"redis://{first.addresses['sentinel']}") as sentinel:
        wait_until("the death", lambda: {it["name"]: it["is_sdown"] for it in sentinel.sentinel_slaves("mymaster")} == expected)
        # Predis would fail on any other replica.
        assert all(it["is_disconnected"] for it in sentinel.sentinel_slaves("mymaster"))
    assert first.ask("SENTINEL", "REPLICAS", "mymaster") == b"*0\r\n"


@pytest.mark.full
@pytest.mark.loaded_cluster
def test_a_script_that_one_member_has_loaded_works_on_all(servers: Servers) -> None:
    members = first, second, third = servers.three("--partitions", 1, *SENTINEL)
    wait_for_contact(members)

    def load(number: int) -> str:
        source = f"#!lua\nreturn {number} --".ljust(64 << 10)
        assert first.ask("SCRIPT", "LOAD", source).startswith(b"$40")
        return hashlib.sha1(source.encode()).hexdigest()

    assert second.ask("EVALSHA", load(1).upper(), 0) == b":1\r\n"
    assert second.ask("SCRIPT", "EXISTS", "0" * 40, load(2)) == b"*2\r\n:0\r\n:1\r\n"
    replies = third.pipeline(["INCR k", f"EVALSHA {load(3)} 0", "MULTI", "INCR k", f"EVALSHA {load(4)} 1 k", "EXEC"])
    assert b"".join(replies).split() == b":1 :3 +OK +QUEUED +QUEUED *2 :2 :4".split()
    flushed = load(1)
    assert third.ask("SCRIPT", "FLUSH") == b"+OK\r\n"
    assert [member.ask("EVALSHA", flushed, 0)[:9] for member in members] == [b"-NOSCRIPT"] * 3
    third.process.send_signal(signal.SIGSTOP)
    assert second.ask("SCRIPT", "EXISTS", flushed, load(5)) == b"*2\r\n:0\r\n:1\r\n"


@pytest.mark.full
@pytest.mark.loaded_cluster
def test_the_first_command_after_a_restart_finds_a_script(servers: Servers, tmp_path: Path) -> None:
    first = servers.start("--cluster", "--bootstrap", "--replicas", 1, "--partitions", 1)
    sha = first.ask("SCRIPT", "LOAD", "return 7").split()[1].decode()
    for _ in range(3):
        second = servers.start("--cluster", "--join", first.host, "--data-dir", tmp_path / "data")
        assert second.ask("EVALSHA", sha, 0) == b":7\r\n"
        second.kill()


@pytest.mark.full
def test_a_sentinel_that_knows_no_primary_looks_dead(servers: Servers) -> None:
    members = first, *others = servers.three("--partitions", 1, *SENTINEL)
    wait_for_contact(members)
    for member in others:
        member.kill()
    question = ("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
    wait_until("the cut", lambda: first.ask(*question) == b"*-1\r\n")
    with closing(first.connect("sentinel")) as peer:
        assert b"status=sdown" in peer.ask("INFO")
        assert peer.ask(*question) == b""
    command = [PROGRAMS / "batchkv-client", "--target", f"redis://{first.addresses['sentinel']}", "get", "k"]
    assert "know no primary" in subprocess.run(command, capture_output=True, text=True, timeout=RUN_SECS_MAX, check=False).stderr


@pytest.mark.full
def test_a_drain_dismisses_redis_py_but_a_handshake_dismisses_nobody(servers: Servers) -> None:
    first = servers.start("--cluster", "--bootstrap", "--replicas", 1, "--partitions", 2, *SENTINEL)
    second = servers.start("--cluster", "--join", first.host, *SENTINEL)
    first.wait_for_whole_cluster()
    wait_for_contact([first, second])
    run("batchkv-admin", "--hosts", first.host, "pause-moves")
    # The handshake of StackExchange.Redis.
    handshake = servers.enter_context(closing(first.connect()))
    handshake.send(encode([b"SENTINEL", b"MASTERS"]) + encode([b"GET", b"tiebreak"]))
    assert b"mymaster" in handshake.reply() and handshake.reply() == b"$-1\r\n"
    plain = servers.enter_context(closing(first.connect()))
    assert plain.ask("PING") == b"+PONG\r\n"
    sentinel = redis.Sentinel([redis_address(first)])
    assert sentinel.discover_master("mymaster") == redis_address(first)
    following = servers.enter_context(closing(first.connect()))
    assert following.ask("PING") == b"+PONG\r\n"

    begin_drain(servers, first)
    assert following.reply() == b""
    for peer in (handshake, plain):
        assert b"slave" in peer.ask("ROLE") and peer.ask("PING") == b"+PONG\r\n"


@pytest.mark.full
def test_redis_py_is_dismissed_also_by_a_member_that_it_has_never_asked(servers: Servers) -> None:
    members = first, *others = servers.three("--partitions", 4, *SENTINEL, replicas=1)
    wait_for_contact(members)
    run("batchkv-admin", "--hosts", first.host, "pause-moves")
    begin_drain(servers, first)
    sentinel = redis.Sentinel([redis_address(first)])
    named = {redis_address(it): it for it in others}[sentinel.discover_master("mymaster")]
    # The count of keys travels in the same reports as the news of that client.
    named.pipeline(f"SET {key} v" for key in range(50))
    wait_until("the members' reports", lambda: b"keys=50," in named.ask("INFO", "keyspace"))
    with closing(named.connect()) as following:
        assert following.ask("PING") == b"+PONG\r\n"
        begin_drain(servers, named)
        assert following.reply() == b""


@pytest.mark.full
def test_wait_counts_the_followers_that_have_each_acknowledged_write(servers: Servers) -> None:
    for server in (servers.start(), servers.start(*LONE_MEMBER), servers.start("--cluster", "--bootstrap", "--partitions", 1)):
        assert server.pipeline(["SET k v", "WAIT 1 0", "WAIT 1 -1"]) == [b"+OK\r\n", b":0\r\n", b"-ERR timeout is negative\r\n"]
    for member in servers.three("--partitions", 2):
        wait_until("the leaders' reports", lambda member=member: member.ask("WAIT", 2, 0) == b":1\r\n")
