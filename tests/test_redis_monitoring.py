"""The figures of INFO, as Redis has them and as redis_exporter shows them; and the import of Redis' data, which they confirm."""

from __future__ import annotations

import random
import re
import shutil
import subprocess
import urllib.request
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest
from documents import fenced_block
from logged_servers import LONE_MEMBER, Server, Servers, wait_until
from support import RUN_SECS_MAX
from test_redis_clients import Peer, needs_redis, redis
from test_redis_records import command

from bench.launcher.machines.preflight import local_ports

EXPORTER = "prometheus-redis-exporter"


def info(peer: Peer | Server) -> dict[str, str]:
    return dict(line.split(":", 1) for line in peer.ask("INFO").decode().splitlines() if ":" in line)


def databases(peer: Peer | Server) -> dict[str, str]:
    """The keys and the expiring keys of each database that has some."""
    found = {name: line.partition(",avg_ttl")[0] for name, line in info(peer).items() if re.fullmatch(r"db\d+", name)}
    return {name: line for name, line in found.items() if not line.startswith("keys=0,")}


@pytest.mark.parametrize("flags", [(), ("--engine", "dashmap"), ("--engine", "lsm", "--data-dir"), LONE_MEMBER], ids=str)
def test_info_counts_each_database(servers: Servers, tmp_path: Path, flags: tuple[object, ...]) -> None:
    server = servers.start(*flags, *[tmp_path / "data"] * ("--data-dir" in flags))
    server.pipeline(["MSET a 1 b 2", "SET c 3 EX 5000", "SET gone 4 PX 1", "SELECT 7", "SET a 1 EX 5000", "GET a", "GET b", "SETNX a 2"])
    wait_until("the expiry", lambda: info(server).get("expired_keys") == "1")
    wait_until("the counts", lambda: databases(server) == {"db0": "keys=3,expires=1", "db7": "keys=1,expires=1"})
    told = info(server)
    assert (told["keyspace_hits"], told["keyspace_misses"]) == ("1", "1")
    assert 4_000_000 < int(told["db7"].rpartition("=")[2]) < 5_001_000
    assert server.ask("CONFIG", "GET", "maxmemory-p*").endswith(b"noeviction\r\n")


@needs_redis
@pytest.mark.full
@pytest.mark.parametrize("flags", [(), LONE_MEMBER], ids=["alone", "member"])
def test_hits_and_misses_are_those_of_redis(servers: Servers, tmp_path: Path, flags: tuple[object, ...]) -> None:
    draw = random.Random(2)
    with redis(tmp_path) as path, closing(Peer(path)) as real, closing(servers.start(*flags).connect()) as peer:
        for _ in range(600):
            words = command(draw)
            counts = []
            for each in (real, peer):
                before = info(each)
                reply = each.ask(*words)
                counts.append([int(info(each)[name]) - int(before[name]) for name in ("keyspace_hits", "keyspace_misses")])
            # Redis looks a key up before it has checked all arguments.
            assert counts[0] == counts[1] or b"ERR" in reply, words


@contextmanager
def exporter(server: Server) -> Iterator[str]:
    address = f"127.0.0.1:{local_ports(1)[0]}"
    command = [EXPORTER, "-redis.addr", server.addresses["redis"], "-web.listen-address", address]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
        try:
            yield f"http://{address}/metrics"
        finally:
            process.kill()


def scrape(url: str) -> dict[str, float]:
    with suppress(OSError), urllib.request.urlopen(url, timeout=RUN_SECS_MAX) as page:
        lines = [line.rpartition(" ") for line in page.read().decode().splitlines() if line.startswith("redis_")]
        return {name.removeprefix("redis_"): float(value) for name, _, value in lines}
    return {}


@pytest.mark.full
@pytest.mark.skipif(not shutil.which(EXPORTER), reason=f"needs {EXPORTER}")
@pytest.mark.parametrize("replicas", [None, 1, 3])
def test_redis_exporter_shows_a_full_cache(servers: Servers, replicas: int | None) -> None:
    flags = ("--max-memory", "8MiB", "--when-full", "evict", "--partitions", 4)
    members = servers.three(*flags, replicas=replicas) if replicas else [servers.start(*flags)]
    watched = members[-1]
    assert set(watched.pipeline(f"SET short{key} 1 PX 1" for key in range(20))) == {b"+OK\r\n"}
    wait_until("the expiries", lambda: info(watched).get("expired_keys") == "20")
    with closing(members[0].connect()) as peer:
        assert {peer.ask("SET", key, "x" * 50_000, "EX", 5000) for key in range(600)} == {b"+OK\r\n"}
    hits = sum(reply == b":1\r\n" for reply in watched.pipeline(f"EXISTS {key}" for key in range(600)))

    with exporter(watched) as url:

        def has_settled() -> bool:
            keys, shown = int(watched.ask("DBSIZE")[1:]), scrape(url)
            names = ('db_keys{db="db0"}', 'db_keys_expiring{db="db0"}', "evicted_keys_total")
            return [shown.get(name) for name in names] == [keys, keys, 600 - keys]

        wait_until("the keys and the evictions", has_settled)
        shown = scrape(url)
    assert 0 < hits < 600 and (shown["keyspace_hits_total"], shown["keyspace_misses_total"]) == (hits, 600 - hits)
    assert (shown["up"], shown["expired_keys_total"], shown["memory_max_bytes"]) == (1, 20, 8 << 20)
    assert 1 << 20 < shown["memory_used_bytes"] < shown["memory_used_rss_bytes"]


@needs_redis
@pytest.mark.full
@pytest.mark.parametrize("was_logging", ["no", "yes"])
def test_the_recipe_brings_redis_data_in(servers: Servers, tmp_path: Path, was_logging: str) -> None:
    member = servers.start(*LONE_MEMBER)
    with redis(tmp_path) as path, closing(Peer(path)) as real:
        real.ask("CONFIG", "SET", "appendonly", was_logging)
        for database in (0, 3):
            real.ask("SELECT", database)
            real.ask("MSET", *range(2000), "binary", bytes(range(256)))
            real.ask("EXPIREAT", "binary", 4_000_000_000)
        recipe = fenced_block("docs/redis-clients.md", "sh").replace("-h old", f"-s {path}").replace("/var/lib/redis", str(tmp_path))
        recipe = recipe.replace("-h kv1", f"-u redis://{member.addresses['redis']}")
        subprocess.run(["sh", "-ec", recipe], check=True, timeout=RUN_SECS_MAX)
        assert databases(member) == databases(real) == dict.fromkeys(("db0", "db3"), "keys=1001,expires=1")
        assert member.pipeline(["SELECT 3", "GET binary", "EXPIRETIME binary"])[1:] == [real.ask("GET", "binary"), b":4000000000\r\n"]


@needs_redis
@pytest.mark.parametrize("flags", [(), LONE_MEMBER], ids=str)
def test_the_tools_of_redis_cli_find_the_longest_record(servers: Servers, flags: tuple[object, ...]) -> None:
    server = servers.start(*flags)
    assert set(server.pipeline(["READONLY", "SET short v", f"SET long {1000 * 'v'}", "READWRITE"])) == {b"+OK\r\n"}
    assert server.pipeline(["MEMORY USAGE long SAMPLES 0", "MEMORY USAGE absent"]) == [b":1036\r\n", b"$-1\r\n"]
    assert info(server)["blocked_clients"] == "0"
    for tool in ("--bigkeys", "--memkeys"):
        said = subprocess.check_output(["redis-cli", "-u", f"redis://{server.addresses['redis']}", tool], text=True, timeout=RUN_SECS_MAX)
        assert re.search(r"Biggest string found \W+long\W+ has 10\d\d bytes", said), said
