"""At a limit, each command has its own outcome, and a refused one has no effect."""

from __future__ import annotations

from pathlib import Path

import pytest
from logged_servers import LONE_MEMBER, Server, Servers, wait_until

OK = b"+OK\r\n"
SETTING_SCRIPT = "EVAL return(redis.call('set',KEYS[1],ARGV[1])) 1"


def used_bytes(server: Server) -> int:
    return int(server.ask("INFO", "memory").partition(b"used_memory:")[2].split()[0])


def nearly_full_member(servers: Servers) -> Server:
    """It has memory for one value of 3,000 bytes, but not for two."""
    member = servers.start(*LONE_MEMBER, "--max-memory=4MiB")
    assert member.ask("SET", "spare", "v" * 4000) == OK
    for value_bytes in (100_000, 10_000, 1000):
        keys = 0
        while member.ask("SET", f"{value_bytes}-{keys}", "v" * value_bytes) == OK:
            keys += 1
    member.ask("DEL", "spare")
    return member


@pytest.mark.parametrize("command", ["SET", SETTING_SCRIPT])
def test_a_long_put_does_not_take_a_short_one_with_it(servers: Servers, command: str) -> None:
    member = nearly_full_member(servers)
    replies = member.pipeline([f"{command} long {'v' * 9000}", f"{command} short 1", "GET long", "GET short"])
    assert replies[0].startswith(b"-OOM") and replies[1:] == [OK, b"$-1\r\n", b"$1\r\n1\r\n"]


def test_the_error_of_an_mset_tells_whether_other_keys_were_written(servers: Servers) -> None:
    member = nearly_full_member(servers)
    long = f"long {'v' * 9000}"
    replies = member.pipeline([f"MSET {long} {long}", f"MSET {long} a 1", f"MSET b 1 {long}", "MULTI", f"MSET c 1 {long}", "EXEC"])
    assert [b"for some keys" in reply for reply in replies if b"-OOM" in reply] == [False, True, True, True]
    assert member.ask("EXISTS", "a", "b", "c", "long") == b":3\r\n"


def test_scripts_on_two_keys_are_admitted_one_by_one(servers: Servers) -> None:
    script = SETTING_SCRIPT.replace("ARGV[1]", "('v'):rep(3000)")
    replies = nearly_full_member(servers).pipeline(f"{script} {key}" for key in "ab")
    assert replies[0] == OK and replies[1].startswith(b"-OOM")


@pytest.mark.parametrize(
    ("flags", "percent"),
    [((), 88), ((), 95), (("--engine=dashmap",), 88), (("--sync=none", "--data-dir"), 95), (LONE_MEMBER, 85)],
)
def test_a_store_of_permanent_records_keeps_its_locks_while_puts_fit(servers: Servers, tmp_path: Path, flags: tuple, percent: int) -> None:
    directory = [tmp_path / "data"] if "--data-dir" in flags else []
    server = servers.start("--max-memory=8MiB", "--when-full=evict-expiring", *flags, *directory)
    locks = [f"SET lock-{number} x NX EX 3600" for number in range(20)]
    assert set(server.pipeline(locks)) == {OK}
    keys = 0
    while used_bytes(server) < (8 << 20) * percent / 100:
        assert server.ask("SET", keys, "v" * 30_000) == OK
        keys += 1
    assert set(server.pipeline(locks)) == {b"$-1\r\n"}
    # The rest of the memory still works as a cache.
    assert {server.ask("SET", f"cached-{number}", "v" * 5000, "EX", 3600) for number in range(400)} == {OK}


@pytest.mark.parametrize(
    "call",
    [
        "'set', KEYS[1], ('x'):rep(2e6)",
        "'append', KEYS[1], ('x'):rep(2^20)",
        "'setrange', KEYS[1], 2e6, 'x'",
        "'publish', 'channel', 'x'",
        "'dbsize'",
        "'set', KEYS[1], cmsgpack.pack({})",
        "'set', KEYS[1], os.clock()",
        "'set', KEYS[1], redis.setresp(3)",
    ],
)
def test_a_script_that_only_redis_could_finish_has_no_effect(servers: Servers, call: str) -> None:
    server = servers.start()
    first_half = "redis.call('set', KEYS[1], 'half')"
    assert b"had no effect" in server.ask("EVAL", f"{first_half} redis.call({call})", 1, "key")
    assert server.ask("EXISTS", "key") == b":0\r\n"
    assert server.ask("EVAL", f"{first_half} pcall(function() redis.call({call}) end) return 1", 1, "key") == b":1\r\n"
    assert server.ask("EXISTS", "key") == b":1\r\n"


@pytest.mark.full
@pytest.mark.parametrize("flags", [(), ("--max-memory=16MiB", "--when-full=evict"), LONE_MEMBER])
def test_a_flush_returns_its_memory_and_spares_other_databases(servers: Servers, flags: tuple) -> None:
    server = servers.start(*flags)
    for start in range(0, 100_000, 1000):
        puts = [f"SET {key} {'v' * 64}" for key in range(start, start + 1000)]
        assert set(server.pipeline([*puts, "SELECT 1", *puts[:10]])) == {OK}
    full_bytes = used_bytes(server)
    assert server.pipeline(["FLUSHDB", "DBSIZE", "SELECT 1", "DBSIZE"]) == [OK, b":0\r\n", OK, b":1000\r\n"]
    wait_until("the memory", lambda: used_bytes(server) < full_bytes / 10)
    assert server.pipeline(["SET a 1", "FLUSHALL", "GET a", "SELECT 1", "DBSIZE"]) == [OK, OK, b"$-1\r\n", OK, b":0\r\n"]
