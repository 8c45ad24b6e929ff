"""A server with --resp-listen beside a real Redis: the same replies, byte by byte, and the same programs work."""

from __future__ import annotations

import os
import random
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest
from support import PROGRAMS, PROGRAMS_ABSENT, RUN_SECS_MAX, programs_absent

needs_redis = pytest.mark.skipif(
    not all(map(shutil.which, ("redis-server", "redis-cli", "redis-benchmark"))),
    reason="redis-server or its tools are not installed: apt-get install redis-server redis-tools",
)
pytestmark = pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)

COMMANDS_PER_ROUND = 50
# More rounds search further: 10000 take about a minute.
ROUNDS = int(os.environ.get("BATCHKV_REDIS_ROUNDS", 400))
NAMES = ("get", "set", "mget", "mset", "del", "unlink", "exists", "touch", "strlen", "getrange", "substr")
NAMES += ("ping", "echo", "select", "auth", "dbsize", "flushall", "nonsense", "quux")
NUMBERS = (b"0", b"1", b"-1", b"-3", b"7", b"100", b"-100", b"01", b"+1", b"", b"x", b"9223372036854775808")


class Peer:
    """A connection that exchanges raw bytes."""

    def __init__(self, address: str | tuple[str, int]) -> None:
        family = socket.AF_UNIX if isinstance(address, str) else socket.AF_INET
        self._socket = socket.socket(family)
        self._socket.settimeout(RUN_SECS_MAX)
        self._socket.connect(address)
        self._replies = self._socket.makefile("rb")

    def fileno(self) -> int:
        return self._socket.fileno()

    def send(self, data: bytes) -> None:
        self._socket.sendall(data)

    def reply(self) -> bytes:
        """The next reply, as it is on the wire; empty at the end of the stream."""
        line = self._replies.readline()
        kind, rest = line[:1], line[1:-2]
        if kind in (b"$", b"=") and rest != b"-1":
            return line + self._replies.read(int(rest) + 2)
        items = {b"*": 1, b"~": 1, b"%": 2}.get(kind, 0) * int(rest if kind in b"*~%" and kind else 0)
        return line + b"".join(self.reply() for _ in range(items))

    def ask(self, *words: object) -> bytes:
        self.send(encode([word if isinstance(word, bytes) else str(word).encode() for word in words]))
        return self.reply()

    def end_sending(self) -> None:
        self._socket.shutdown(socket.SHUT_WR)

    def close(self) -> None:
        self._replies.close()
        self._socket.close()


# What a server says of a start with records. The second line comes from those that read for longer than a second.
NORMAL_EVENTS = ("records read from", "reading the data directory")
# One test exceeds the limit of pipelines.
NORMAL_EVENTS += ("closed for lack of buffers",)
# Some tests fill the store. The server says so if one of its periodic checks comes before their end.
NORMAL_EVENTS += ("the store is full with",)


class Address(NamedTuple):
    """Where a server accepts Redis' clients."""

    host: str
    port: int


@contextmanager
def serving(*words: object) -> Iterator[Address]:
    """A server that runs during the block, and ends without a complaint."""
    with running(*words) as (address, _):
        yield address


@contextmanager
def running(*words: object) -> Iterator[tuple[Address, str]]:
    """The addresses of a server for Redis' clients and for native ones."""
    command = [PROGRAMS / "batchkv-server", "--listen", "127.0.0.1:0", "--resp-listen", "127.0.0.1:0", *map(str, words)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            said = (line.split() for line in process.stdout)
            host, _, port = next(line[1] for line in said if line[0] == "redis").rpartition(":")
            yield Address(host, int(port)), next(line[1] for line in said if line[0] == "ready")
        finally:
            process.terminate()
            _, complaints = process.communicate(timeout=RUN_SECS_MAX)
        complaints = [] if "--cluster" in words else complaints.splitlines()
        complaints = [line for line in complaints if not any(event in line for event in NORMAL_EVENTS)]
        assert process.returncode == 0 and not complaints, complaints


@contextmanager
def redis(directory: Path) -> Iterator[str]:
    """The socket of a real Redis."""
    path = str(directory / "redis")
    command = ["redis-server", "--port", "0", "--unixsocket", path, "--save", ""]
    with subprocess.Popen([*command, "--dir", str(directory)], stdout=subprocess.PIPE, text=True) as process:
        try:
            assert any("ready to accept" in line.lower() for line in process.stdout)
            yield path
        finally:
            process.terminate()
            process.communicate(timeout=RUN_SECS_MAX)


def encode(words: list[bytes]) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def in_any_case(name: str, draw: random.Random) -> bytes:
    return "".join(draw.choice((letter.upper(), letter)) for letter in name).encode()


def command(draw: random.Random, names: tuple[str, ...]) -> bytes:
    """Mostly a command with sensible arguments, sometimes any others, sometimes as a line of words."""
    name = draw.choice(names[:11] * 4 + names)
    keys = [b"key:%d" % number for number in range(20)] + [bytes([0, 255, 13, 10]), b"k" * 300]
    value = draw.randbytes(draw.choice((0, 1, 5, 128, 128, 1000)))
    if draw.random() < 0.01:
        value = draw.randbytes(70_000)
    count = draw.randint(1, 5) if draw.random() < 0.95 else 200
    many = draw.choices(keys, k=count)
    arguments = {
        "get": many[:1],
        "strlen": many[:1],
        "set": [many[0], value],
        "mset": [word for key in many for word in (key, value[:200])],
        "getrange": [many[0], *draw.choices(NUMBERS[:7], k=2)],
        "substr": [many[0], *draw.choices(NUMBERS, k=2)],
        "select": [draw.choice(NUMBERS)],
        "auth": draw.choices((b"default", b"x"), k=draw.randint(1, 3)),
        "echo": [value],
        "ping": [value][: draw.randint(0, 1)],
        "dbsize": [],
        "flushall": [],
    }.get(name, many)
    if draw.random() < 0.05:
        arguments = [draw.randbytes(draw.randint(1, 100)) for _ in range(draw.randint(0, 4))]
    if draw.random() < 0.1 and sum(map(len, arguments)) < 1000:
        quoted = (b'"' + b"".join(b"\\x%02x" % byte for byte in word) + b'"' for word in arguments)
        return b" ".join([in_any_case(name, draw), *quoted]) + draw.choice((b"\n", b"\r\n"))
    return encode([in_any_case(name, draw), *arguments])


@needs_redis
@pytest.mark.parametrize("version", [2, 3])
@pytest.mark.parametrize("flags", [(), ("--engine", "dashmap", "--partitions", "16")])
@pytest.mark.full
def test_replies_are_those_of_redis(tmp_path: Path, version: int, flags: tuple[str, ...]) -> None:
    with redis(tmp_path) as path, serving(*flags) as address:
        compare(path, [address], version, NAMES, rounds=ROUNDS)


@needs_redis
@pytest.mark.full
def test_each_member_of_a_cluster_answers_for_all_keys(tmp_path: Path) -> None:
    with redis(tmp_path) as path, ExitStack() as cluster:
        first, native = cluster.enter_context(running("--cluster", "--bootstrap", "--replicas", 1))
        second, _ = cluster.enter_context(running("--cluster", "--join", native))
        compare(path, [first, second], 2, NAMES, rounds=80)


def compare(path: str, servers: list[Address], version: int, names: tuple[str, ...], rounds: int) -> None:
    """Sends random commands to a real Redis and, in turns, to `servers`."""
    draw = random.Random(f"{version} {len(servers)}")
    real, peers = Peer(path), [Peer(address) for address in servers]
    for peer in (real, *peers):
        assert b"$5\r\nproto\r\n:%d\r\n" % version in peer.ask("HELLO", version)
    for number in range(rounds):
        drawn = [command(draw, names) for _ in range(COMMANDS_PER_ROUND)]
        # After a refused SELECT, Redis stays in its database, and batchkv waits for this one.
        again = encode([b"SELECT", b"0"])
        commands = [each for one in drawn for each in ([one, again] if b"select" in one[:16].lower() else [one])]
        peer = peers[number % len(peers)]
        for each in (real, peer):
            each.send(b"".join(commands))
        for sent in commands:
            expected, found = real.reply(), peer.reply()
            assert found == expected, f"to {sent[:200]!r}"
    for peer in (real, *peers):
        peer.close()


@needs_redis
@pytest.mark.parametrize(
    "sent",
    [
        b"*x\r\n",
        b"*99999999999\r\n",
        b"*2\r\n$3\r\nGET\r\n$-1\r\n",
        b"*2\r\n$3\r\nGET\r\n$99999999999\r\n",
        b"*1\r\n:3\r\n",
        b"*0\r\n*-1\r\n\r\n\n*1\r\nGET\r\n",
        b"*" + b"1" * 70_000,
        b"*1\r\n$" + b"1" * 70_000,
        b"a" * 70_000,
        b'get "a\n',
        b"get 'a'b\n",
        b"set k v\r\nquit\r\nget k\r\n",
        b"POST / HTTP/1.1\r\nHost: x\r\n\r\nset k v\r\n",
    ],
    ids=repr,
)
@pytest.mark.full
def test_what_ends_a_connection_to_redis_ends_it_here(tmp_path: Path, sent: bytes) -> None:
    def ended(address: str | tuple[str, int]) -> list[bytes]:
        peer = Peer(address)
        peer.send(sent)
        replies = list(iter(peer.reply, b""))
        peer.close()
        return replies

    with redis(tmp_path) as path, serving() as address:
        other = Peer(address)
        assert ended(address) == ended(path)
        assert other.ask("PING") == b"+PONG\r\n"
        other.close()


def test_what_clients_send_when_they_connect_is_answered() -> None:
    """The libraries redis-py, go-redis, Jedis, Lettuce, ioredis and node-redis send these commands."""
    with serving() as address:
        peer = Peer(address)
        hello = peer.ask("HELLO", 3, "AUTH", "default", "any", "SETNAME", "me")
        assert hello.startswith(b"%7\r\n$6\r\nserver\r\n$5\r\nredis\r\n") and b"$5\r\nproto\r\n:3\r\n" in hello
        assert peer.ask("CLIENT", "GETNAME") == b"$2\r\nme\r\n"
        for words in (("SELECT", 0), ("CLIENT", "SETNAME", "you"), ("CLIENT", "SETINFO", "LIB-NAME", "x")):
            assert peer.ask(*words) == b"+OK\r\n"
        unknown = b"-ERR unknown subcommand 'MAINT_NOTIFICATIONS'. Try CLIENT HELP.\r\n"
        assert peer.ask("CLIENT", "MAINT_NOTIFICATIONS", "ON") == unknown
        assert peer.ask("CLIENT", "HELP").startswith(b"-ERR this server has no help texts")
        assert peer.ask("CONFIG", "GET", "save") == b"%1\r\n$4\r\nsave\r\n$0\r\n\r\n"
        assert b"\r\nloading:0\r\n" in peer.ask("INFO")
        # redis-py reads the seventh item and those after it.
        assert peer.ask("COMMAND", "INFO", "get", "none").startswith(b"*2\r\n*10\r\n$3\r\nget\r\n:2\r\n~2\r\n")
        assert peer.ask("RESET") == b"+RESET\r\n" and peer.ask("GET", "k") == b"$-1\r\n"
        assert peer.ask("HELLO", 4) == b"-NOPROTO unsupported protocol version\r\n"
        assert peer.ask("QUIT") == b"+OK\r\n" and peer.reply() == b""
        peer.close()


def test_what_the_store_cannot_do_is_refused_by_name() -> None:
    with serving() as address:
        peer = Peer(address)
        for words in (("RENAME", "a", "b"), ("MSETNX", "a", 1, "b", 2)):
            assert b"no write is atomic across keys" in peer.ask(*words)
        assert peer.ask("SET", "k", "v", "nonsense") == b"-ERR syntax error\r\n"
        assert peer.ask("SET", "", "v").startswith(b"-ERR the key has 0 bytes")
        # The rest of what is too long is skipped, and the next command is answered.
        for bytes_sent in (2**20 + 1, 2**22):
            assert peer.ask("SET", "k", b"v" * bytes_sent).startswith(b"-ERR ")
            assert peer.ask("MSET", "a", "1", "k", b"v" * bytes_sent, "b", "2").startswith(b"-ERR the value has")
        assert peer.ask("SET", b"k" * 65_536, "v").startswith(b"-ERR the key has 65536 bytes")
        assert (
            peer.ask("MGET", "a", "k", b"k" * 70_000, "", "b") == b"*5\r\n$1\r\n1\r\n$-1\r\n$-1\r\n$-1\r\n$1\r\n2\r\n"
        )
        value = b"v" * 2**20
        assert peer.ask("SET", "long", value) == b"+OK\r\n"
        assert peer.ask("GET", "long") == b"$1048576\r\n" + value + b"\r\n"
        peer.close()


def test_records_and_their_deletion_survive_a_restart(tmp_path: Path) -> None:
    keys = [f"key:{number}" for number in range(3000)]
    for engine in ("partitioned", "lsm"):
        flags = ("--data-dir", tmp_path / engine, "--engine", engine)
        with serving(*flags) as address:
            peer = Peer(address)
            assert peer.ask("CONFIG", "GET", "appendonly") == b"*2\r\n$10\r\nappendonly\r\n$3\r\nyes\r\n"
            assert peer.ask("MSET", *(word for key in keys for word in (key, key))) == b"+OK\r\n"
            peer.close()
        with serving(*flags) as address:
            peer = Peer(address)
            assert peer.ask("MGET", *keys).count(b"key:") == len(keys)
            assert peer.ask("FLUSHALL") == b"+OK\r\n"
            assert peer.ask("EXISTS", *keys) == b":0\r\n"
            assert peer.ask("SET", "k", "v") == b"+OK\r\n"
            peer.close()
        with serving(*flags) as address:
            peer = Peer(address)
            assert peer.ask("EXISTS", *keys, "k") == b":1\r\n"
            peer.close()


def test_a_member_counts_without_its_log_and_tells_that_it_is_durable(tmp_path: Path) -> None:
    member = ("--cluster", "--bootstrap", "--replicas", 1, "--partitions", 4)
    with serving(*member) as address:
        peer = Peer(address)
        assert peer.ask("CONFIG", "GET", "appendonly").endswith(b"\r\nno\r\n")
        peer.close()
    with serving(*member, "--data-dir", tmp_path) as address:
        peer = Peer(address)
        assert peer.ask("CONFIG", "GET", "appendonly").endswith(b"\r\nyes\r\n")
        assert peer.ask("MSET", *range(200)) == b"+OK\r\n"

        def stored_bytes() -> int:
            return sum(len(path.read_bytes().rstrip(b"\0")) for path in tmp_path.rglob("*") if path.is_file())

        before, counts = stored_bytes(), 100
        assert {peer.ask("DBSIZE") for _ in range(counts)} == {b":100\r\n"}
        # An entry in each partition would take more.
        assert stored_bytes() - before < counts * 4 * 10
        assert peer.ask("DEL", 0) == b":1\r\n" and peer.ask("DBSIZE") == b":99\r\n"
        peer.close()


def test_a_client_may_write_a_long_pipeline_and_close_its_side_before_it_reads() -> None:
    values = [b"%1000d" % number for number in range(10_000)]
    with serving() as address:
        peer = Peer(address)
        peer.send(b"".join(encode([b"SET", b"k", value]) + encode([b"GET", b"k"]) for value in values))
        peer.end_sending()
        assert list(iter(peer.reply, b"")) == [it for value in values for it in (b"+OK\r\n", b"$1000\r\n%s\r\n" % value)]
        peer.close()


@pytest.mark.full
def test_a_pipeline_beyond_the_limit_ends_with_an_error() -> None:
    with serving() as address:
        peer = Peer(address)
        peer.send(encode([b"ECHO", b"v" * 100_000]) * 1000)
        *echoes, last = iter(peer.reply, b"")
        assert set(echoes) == {b"$100000\r\n" + b"v" * 100_000 + b"\r\n"}
        assert last.startswith(b"-ERR the pipeline was executed only in part: 67108864 bytes")
        peer.close()


def test_the_kernel_probes_quiet_connections() -> None:
    with serving() as address:
        peer = Peer(address)
        assert peer.ask("PING") == b"+PONG\r\n"
        # The columns have the local address, the state and the running timer: 01 is established, and 02 is keepalive.
        expected, end = (f"0100007F:{address.port:04X}", "01", "02"), time.monotonic() + RUN_SECS_MAX
        while True:
            rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines())
            if expected in {(row[1], row[3], row[5][:2]) for row in rows}:
                break
            assert time.monotonic() < end
        peer.close()


def test_half_a_command_ends_its_connection_in_time() -> None:
    halves = (
        b"*2\r\n$3\r\nGET\r\n$1",
        b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$500000000\r\nv",
        b"*100\r\n$4\r\nMGET\r\n",
        b"get",
    )
    with serving("--idle-timeout", "200ms") as address:
        quiet = Peer(address)
        peers = [Peer(address) for _ in halves]
        for peer, half in zip(peers, halves):
            peer.send(half)
        for peer in peers:
            replied = b"".join(iter(peer.reply, b""))
            assert replied.endswith(b"-ERR a command was not complete within 0.2 s of its first byte\r\n")
            peer.close()
        assert quiet.ask("PING") == b"+PONG\r\n"
        quiet.close()


@pytest.mark.parametrize("flags", [(), ("--cluster", "--bootstrap", "--replicas", "1")])
@pytest.mark.full
def test_peers_that_never_read_cost_little_memory(flags: tuple[str, ...]) -> None:
    """Each asks for gigabytes, and also claims to send half a gigabyte."""
    asked = encode([b"GET", b"k"]) * 10_000 + b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$500000000\r\n"

    def info(peer: Peer, name: str) -> int:
        lines = peer.ask("INFO").split()
        return int(next(line for line in lines if line.startswith(b"%s:" % name.encode())).partition(b":")[2])

    with serving("--idle-timeout", "2s", "--threads", 1, *flags) as address:
        good = Peer(address)
        assert good.ask("SET", "k", b"v" * 100_000) == b"+OK\r\n"
        before, connections = info(good, "used_memory_rss"), info(good, "connected_clients")
        bad = [Peer(address) for _ in range(50)]
        for peer in bad:
            peer.send(asked)
        grown, deadline = 0, time.monotonic() + RUN_SECS_MAX
        # The server closes them after the time limit, which ends this loop.
        while info(good, "connected_clients") > connections:
            grown = max(grown, info(good, "used_memory_rss") - before)
            assert good.ask("STRLEN", "k") == b":100000\r\n" and time.monotonic() < deadline
        assert grown < (250 if flags else 100) << 20
        for peer in (good, *bad):
            peer.close()


@needs_redis
@pytest.mark.full
def test_the_programs_of_redis_work() -> None:
    def run(*words: str) -> str:
        done = subprocess.run(words, capture_output=True, text=True, timeout=RUN_SECS_MAX, check=True)
        assert not done.stderr, done.stderr
        return done.stdout

    with serving() as (host, port):
        cli = ("redis-cli", "-h", host, "-p", str(port))
        assert run(*cli, "set", "fruit", "apple") == "OK\n"
        assert run(*cli, "-3", "get", "fruit") == "apple\n"
        assert "redis_version:" in run(*cli, "info", "server")
        benchmark = ("redis-benchmark", "-h", host, "-p", str(port), "-n", "20000", "-r", "1000", "--csv")
        tests = ("ping_inline", "ping_mbulk", "set", "get", "mset")
        rows = run(*benchmark, "-P", "64", "-t", ",".join(tests)).splitlines()
        assert len(rows) == 1 + len(tests)
        assert 1000 <= int(run(*cli, "dbsize")) <= 1002
