"""Deadlines, counters, transactions, scripts and listings for Redis' clients: the replies of Redis, and the limits."""

from __future__ import annotations

import random
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from support import PROGRAMS_ABSENT, programs_absent
from test_redis_clients import Peer, encode, needs_redis, redis, serving

pytestmark = pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)

# Capital letters are drawn. Deadlines are past or far away, and only absolute ones are read, so no reply depends on a clock.
FORMS = """set K V,set K V O,set K V O O,set K V exat T O,set K V pxat T,setnx K V,getset K V,getdel K,get K,type K,incr K,decr K
incrby K V,decrby K V,append K V,setrange K N V,getrange K N N,strlen K,expireat K T,pexpireat K T C,expireat K T C C,persist K
expiretime K,pexpiretime K,getex K persist,getex K exat 9000000000000,mget K K,exists K K,del K,mset K V,expire K -1,ttl none
setex r T V,psetex r T V,set r V ex T O,expire r T nx,persist r,incrbyfloat f F""".replace("\n", ",").split(",")
CHOICES = {
    "V": ["1", "-7", "x", "", "01", "12"],
    "O": ["nx", "XX", "get", "keepttl", "ex"],
    "T": ["0", "-1", "x", "9000000000499", "9000000000500"],
    "C": ["nx", "xx", "GT", "lt", "no"],
    "N": ["0", "2", "-1", "x"],
    "F": ["0.5", "-1.25", "1e2", "x"],
}
SCRIPTS = [
    "return redis.pcall(unpack(ARGV))",
    "local it = redis.call(unpack(ARGV))\nreturn {type(it), it, true, -3.7, redis.status_reply('A'), nil, 1}",
    "redis.pcall(unpack(ARGV))\nreturn unknown",
    "return {{double = 1.5}, {double = -3}, {double = 1 / 0}, {double = 'x'}, {map = {a = {set = {b = true}}}}, {big_number = '12'}}",
    "return {verbatim_string = {format = 'md', string = 'text'}}",
    "return {string.match('a:12', '(%a+):(%d+)'), (('a-b'):gsub('-', '+')), redis.error_reply('MY fault')}",
]


def command(draw: random.Random) -> list[str]:
    choices = CHOICES | {"K": [draw.choice("abc")]}
    words = [draw.choice(choices.get(word, [word])) for word in draw.choice(FORMS).split()]
    return ["eval", draw.choice(SCRIPTS), "1", words[1], *words] if draw.random() < 0.3 else words


@pytest.fixture(params=["", "--cluster --bootstrap --replicas 1"], ids=["alone", "member"])
def peer(request: pytest.FixtureRequest) -> Iterator[Peer]:
    with serving(*request.param.split()) as address, closing(Peer(address)) as peer:
        yield peer


@needs_redis
@pytest.mark.full
def test_replies_are_those_of_redis(tmp_path: Path, peer: Peer) -> None:
    draw = random.Random(1)
    with redis(tmp_path) as path, closing(Peer(path)) as real:
        for number in range(200):
            for each in (real, peer):
                each.ask("HELLO", 2 + number % 2)
            commands = [["select", draw.choice("01")], *(command(draw) for _ in range(20)), ["multi"]]
            commands += [command(draw) for _ in range(draw.randrange(8))]
            others = ["mset a 1 b 2", "del a c", "mget a b", "ping", "get", "multi", "watch a", "exec", "discard", "select 2"]
            lines = [draw.choice(others), "exec", "watch a", draw.choice(["set a 1", "get a"]), "multi", "incr a", "exec"]
            lines += [draw.choice(["flushdb", "keys [^b-z]*", "keys \\b"]), "dbsize"]
            commands += [line.split() for line in lines]
            for each in (real, peer):
                each.send(b"".join(encode([word.encode() for word in words]) for words in commands))
            for words in commands:
                assert peer.reply() == real.reply(), words


@pytest.mark.full
def test_scripts_keep_their_limits(peer: Peer) -> None:
    for script, error in {
        "while true do pcall(function() while true do end end) end": b"250 ms",
        "redis.call('set', KEYS[1], 1) while true do end": b"250 ms",
        "redis.call('set', KEYS[1], 1) local a, b = ('x'):rep(4e6), ('x'):rep(4e6) .. 'y' while a < b do end": b"250 ms",
        "xpcall(function() while true do end end, function() while true do end end)": b"250 ms",
        "redis.call('set', KEYS[1], 1) local s = ('x'):rep(4e6) return s..s..s..s..s..s..s..s..s": b"memory",
        "return string.rep('', 2e9)": b"allowed is",
        "return pcall(string.find, ('a'):rep(999), '.*.*.*.*b')": b"250 ms",
        "return ('a'):rep(1e6):gsub('', ('b'):rep(1e6))": b"memory",
        "local t = {} for _ = 1, 99 do t = {t, t} end return cjson.encode(t)": b"The script had no effect",
        "return cjson.decode(('['):rep(1e6))": b"levels",
        "local function deeper() return (('a'):gsub('a', deeper)) end return deeper()": b"stack overflow",
        "redis.call('set', KEYS[1], 1) redis.call('hset', KEYS[1], 1, 2)": b"'hset'",
        "local t = {} t[1] = t return t": b"levels",
        "local t = {} t.map = {a = t} return t": b"levels",
        "string.len = nil": b"readonly",
        "return loadfile": b"nonexistent",
        "redis.call('set', KEYS[1], 1) pcall(redis.call, 'get', 'other')": b"one key",
        " " * 70_000: b"70000 bytes",
    }.items():
        assert error in peer.ask("EVAL", script, 1, "k"), script
        assert peer.ask("EVAL", "return redis.call('exists', KEYS[1])", 1, "k") == b":0\r\n"


@needs_redis
@pytest.mark.full
def test_libraries_and_first_lines_of_scripts_are_those_of_redis(tmp_path: Path) -> None:
    scripts = [
        "#!lua\nreturn redis.call('set', KEYS[1], 1)",
        "#!lua flags=no-writes,allow-stale\nreturn {redis.call('get', KEYS[1]), redis.pcall('del', KEYS[1])}",
        "#!lua flags=\n\nreturn unknown",
        "#!lua",
        "#!python\nreturn 1",
        "#!lua flags=fast\nreturn 1",
        "#!lua name=x\nreturn 1",
        r"return cjson.encode({1, 0.1, 1e15, -2^53, 'a/\"\\\n\1\127\255', true, {}, {{a = cjson.null}}, {[2] = 1}, {[1.5] = 1}})",
        r"""local it = cjson.decode(' {"a": [1e2, null, "\\u00e9\\ud83d\\ude00"], "b": {}} ') return {it.a, type(it.a[2]), #it.b}""",
        "return {pcall(cjson.encode, {[100] = 1})}",
        "return {pcall(cjson.encode, {[true] = 1})}",
        "return {pcall(cjson.encode, type)}",
        "return {(pcall(cjson.encode, 1 / 0)), (pcall(cjson.decode, '{} x')), (pcall(cjson.decode, ''))}",
        "local found = ('a'):match('[a') return found",
        "local found = string.find(false, 'a') return found",
        "return {pcall(string.gsub, 'a', 'a', function() error('mine', 0) end)}",
        "return {pcall(string.gsub, 'a', 'a', math.floor)}",
        "return {pcall(string.gsub, 'x', 'x', error)}",
        "return (('ab'):gsub('.', string.upper))",
        "return (('ab'):gsub('.', setmetatable({}, {__index = function(_, key) return key:upper() end})))",
    ]
    with redis(tmp_path) as path, closing(Peer(path)) as real, serving() as address, closing(Peer(address)) as peer:
        for script in scripts:
            for command in ("EVAL", "EVAL_RO"):
                assert peer.ask(command, script, 1, "k") == real.ask(command, script, 1, "k"), script


def test_scripts_search_long_values_and_leave_garbage(peer: Peer) -> None:
    """These take a small part of the time limit, also without optimisation."""
    peer.ask("SET", "k", b"1:2:3:4:5 " + b"x" * (2**20 - 26) + b' "user": "alice"')
    for script, reply in {
        "return (redis.call('get', KEYS[1]):match('(%d+):(%d+):(%d+):(%d+):(%d+)'))": b"$1\r\n1\r\n",
        """return (redis.call('get', KEYS[1]):match('"user": "(.-)"'))""": b"$5\r\nalice\r\n",
        "local value, kept = redis.call('get', KEYS[1]), {} for n = 1, 40 do kept[n % 20] = value .. n end return 1": b":1\r\n",
        "redis.call('set', KEYS[1], 7) return redis.call('incrby', KEYS[1], -tonumber('0'))": b":7\r\n",
    }.items():
        assert peer.ask("EVAL", script, 1, "k") == reply, script


def test_a_double_has_the_digits_of_redis_7_2(peer: Peer) -> None:
    for text in ("0.1", "0.000001", "1e-7", "1.2345e-4", "1000000000000000000", "1e+19", "1234.5678901", "1.23456789012e+4", "-inf"):
        assert peer.ask("EVAL", "return {double = tonumber(ARGV[1])}", 0, text).split()[1].decode() == text


def test_nested_replacements_end_at_a_limit(peer: Peer) -> None:
    nested = "local text = ('a'):rep({0}) local function f(n) text:gsub(('.'):rep({0}), function() f(n + 1) end) end f(0)"
    assert b"stack overflow" in peer.ask("EVAL", nested.format(100), 0)
    assert b"the allowed" in peer.ask("EVAL", nested.format(65000), 0)
    assert b"quota" in peer.ask("EVAL", "error('quota: not enough memory')", 0)


@pytest.mark.parametrize("replacement", ["text:gmatch('b')", "text:gmatch('b'), 1e9", "{a = 1e308}", "string.upper"])
def test_a_replacement_that_runs_none_of_the_scripts_lines_meets_the_time_limit(peer: Peer, replacement: str) -> None:
    script = f"local text = ('a'):rep(2 ^ 20) while true do text:gsub('.', {replacement}) end"
    assert b"the allowed" in peer.ask("EVAL", script, 0)


def test_a_nested_multi_aborts_nothing_as_in_the_redis_that_info_names(peer: Peer) -> None:
    assert b"redis_version:7.2." in peer.ask("INFO", "server")
    replies = [peer.ask(*line.split()) for line in ("MULTI", "MULTI", "INCR k", "EXEC")]
    assert replies[1:] == [b"-ERR MULTI calls can not be nested\r\n", b"+QUEUED\r\n", b"*1\r\n:1\r\n"]


def test_a_scan_survives_cursors_that_the_server_does_not_know(peer: Peer) -> None:
    keys = {b"key:%d" % number for number in range(500)}
    peer.ask("MSET", *(word for key in keys for word in (key, 1)))
    for foreign in (0, 1 << 20):
        cursor, found = None, set()
        while cursor != 0:
            lines = peer.ask("SCAN", cursor or 0, "MATCH", "k?y*").split()
            cursor, found = int(lines[2]), found | set(lines[5::2])
            assert cursor < 2**53
            cursor ^= foreign * (cursor >= 4096)
        assert found == keys


@pytest.mark.parametrize(
    ("flags", "first", "value", "count"),
    [([], "WATCH 0", "v", 2), (["--resp-single-key-transactions"], "PING", "v", 2), ([], "PING", "v" * 2**20, 34)],
    ids=["watch", "flag", "size"],
)
def test_a_refused_transaction_has_no_effect(flags: list[str], first: str, value: str, count: int) -> None:
    with serving(*flags) as address, closing(Peer(address)) as peer:
        for words in (first.split(), ["MULTI"], *(["SET", key, value] for key in range(count))):
            peer.ask(*words)
        assert peer.ask("EXEC").startswith(b"-EXECABORT") and peer.ask("DBSIZE") == b":0\r\n"


def test_a_transaction_names_the_key_that_a_full_store_has_refused() -> None:
    with serving("--max-memory", "4MiB") as address, closing(Peer(address)) as peer:
        value = "x" * 500_000
        assert [peer.ask("SET", number, value) for number in range(10)][-1].startswith(b"-OOM")
        for words in (["MULTI"], ["SET", "large", value], ["EXPIRE", 0, -1]):
            peer.ask(*words)
        count, refused, expired = peer.ask("EXEC").splitlines()
        assert (count, refused[:4], b"large" in refused, expired) == (b"*2", b"-OOM", True, b":1")
        assert peer.ask("EXISTS", "large", 0) == b":0\r\n"


def test_a_cache_counts_its_evictions() -> None:
    with serving("--max-memory", "4MiB", "--when-full", "evict") as address, closing(Peer(address)) as peer:
        assert {peer.ask("SET", number, "x" * 20_000) for number in range(500)} == {b"+OK\r\n"}
        assert b"evicted_keys:%d\r\n" % (500 - int(peer.ask("DBSIZE")[1:])) in peer.ask("INFO")


@pytest.mark.full
def test_keys_refuses_a_huge_reply() -> None:
    with serving() as address, closing(Peer(address)) as peer:
        for number in range(600):
            peer.ask("SET", f"{number:060000}", "")
        assert peer.ask("KEYS", "*").endswith(b"use SCAN\r\n")


@pytest.mark.parametrize("engine", ["partitioned", "dashmap", "lsm"])
def test_counts_follow_flushes_and_other_databases_through_restarts(tmp_path: Path, engine: str) -> None:
    def counts(peer: Peer) -> list[int]:
        return [int([peer.ask("SELECT", database), peer.ask("DBSIZE")][1][1:]) for database in (0, 1)]

    puts = "MSET " + " ".join(f"{key} v" for key in range(1000))
    before = [0, 0]
    for lines, after in [([puts, "FLUSHALL"], [0, 0]), ([puts, "SELECT 1", "SET a 1"], [1000, 1]), (["FLUSHDB"], [0, 1]), ([], [0, 1])]:
        with serving("--engine", engine, "--data-dir", tmp_path / "data") as address, closing(Peer(address)) as peer:
            assert counts(peer) == before
            assert {peer.ask(*line.split()) for line in ["SELECT 0", *lines]} == {b"+OK\r\n"}
            assert counts(peer) == after
        before = after
