"""Real servers stay within their memory and their disk, also when something has failed."""

from __future__ import annotations

import json
import os
import re
import resource
import subprocess
import uuid
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, closing, suppress
from pathlib import Path

import pytest
from confinement import Confinement, why_not
from logged_servers import LONE_MEMBER, Server, Servers, exclusive_address, wait_until
from nemesis_budgets import Scenario
from support import CHECKOUT, NO_TIME_LIMIT, PROGRAMS, RUN_SECS_MAX, run
from test_full_disk import disk, fill
from test_redis_clients import Peer, encode

pytestmark = pytest.mark.full
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="a disk of its own needs root")
needs_confinement = pytest.mark.skipif(why_not() is not None, reason=str(why_not()))

OK = b"+OK\r\n"
# Ten of them have about a MiB.
VALUE = "v" * 100_000
TRIES_MAX = 10
KINDS = {"single": (), "lsm": ("--engine=lsm",), "member": ("--cluster", "--bootstrap", "--replicas=1")}


def puts(server: Server, keys: Iterable[int]) -> Iterator[bytes]:
    """Leaves timeouts out: on a disk that is full of records a put may wait for a whole checkpoint, which takes long on a busy machine."""
    with closing(server.connect()) as peer:
        for key in keys:
            replies = (peer.ask("SET", key, VALUE) for _ in range(TRIES_MAX))
            yield next((reply for reply in replies if b"outcome is unknown" not in reply), b"no answer")


def put_until_full(server: Server, keys: Iterable[int]) -> int:
    stored, reply = next((number, reply) for number, reply in enumerate(puts(server, keys)) if reply != OK)
    assert b"disk is full" in reply
    return stored


@needs_root
@pytest.mark.parametrize("kind", KINDS)
def test_a_small_disk_takes_any_number_of_overwrites_and_always_deletes(servers: Servers, tmp_path: Path, kind: str) -> None:
    with disk(tmp_path / "disk", "400m") as (seen, _):
        server = servers.start("--data-dir", seen / "data", *KINDS[kind])
        assert set(puts(server, (number % 200 for number in range(5000)))) == {OK}
        assert put_until_full(server, range(5000)) > 700
        assert "disk full" in run("batchkv-admin", "--hosts", server.host, "status")
        wait_until("the flush", lambda: server.ask("FLUSHALL") == OK)
        wait_until("a put", lambda: server.ask("SET", 0, VALUE) == OK)
        assert "no checkpoint was written" not in server.log.read_text()


@needs_root
def test_a_log_that_has_filled_its_disk_recovers_by_the_manual(servers: Servers, tmp_path: Path) -> None:
    step = re.search(r"^    (cp DIR/journal.*)$", (CHECKOUT / "docs/records-on-disk.md").read_text(), re.M)[1]
    elsewhere = tmp_path / "elsewhere"
    elsewhere.mkdir()
    with disk(tmp_path / "disk", "400m") as (seen, _):
        data = seen / "data"
        first = servers.start("--data-dir", data)
        # No checkpoint can be written under this name, so all records stay in the log.
        (data / "image.new").mkdir()
        assert set(puts(first, (number % 100 for number in range(1000)))) == {OK}
        first.kill()
        (data / "image.new").rmdir()
        # Servers up to 0.1.1 could fill the disk with their log. The filler stands for the rest of such a log.
        filler = fill(seen)
        subprocess.run(step.replace("/OTHER", str(elsewhere)).replace("DIR", str(data)), shell=True, check=True)
        server = servers.start("--data-dir", data)
        wait_until("a checkpoint", lambda: not any(file.is_symlink() for file in data.iterdir()))
        filler.unlink()
        wait_until("a put", lambda: server.ask("SET", "new", VALUE) == OK)
        server.kill()
        assert servers.start("--data-dir", data).ask("DBSIZE") == b":101\r\n"


@pytest.mark.parametrize("kind", ["single", "member"])
def test_records_above_the_memory_limit_are_whole_and_take_puts_under_a_higher_one(servers: Servers, tmp_path: Path, kind: str) -> None:
    """A release whose default limit was higher may have stored them."""
    flags = ("--data-dir", tmp_path / "data", "--sync=none", *KINDS[kind])
    first = servers.start(*flags, listen=exclusive_address())
    assert set(puts(first, range(600))) == {OK}
    first.process.terminate()
    first.process.wait()
    full = servers.start(*flags, "--max-memory=32MiB", listen=first.host)
    assert full.pipeline(f"STRLEN {key}" for key in range(600)) == 600 * [b":100000\r\n"]
    wait_until("a refusal", lambda: b"raise --max-memory" in full.ask("SET", "new", VALUE))
    full.kill()
    assert set(puts(servers.start(*flags, "--max-memory=128MiB", listen=first.host), ["new"])) == {OK}


def test_a_cache_restarts_in_the_memory_in_which_it_ran(servers: Servers, tmp_path: Path) -> None:
    flags = ("--data-dir", tmp_path / "data", "--max-memory=32MiB", "--when-full=evict", "--sync=none")
    server = servers.start(*flags)
    for reply in puts(server, range(5000)):
        assert reply == OK
        if any((tmp_path / "data").glob("image-*")):
            break
    keys = sorted(server.ask("KEYS", "*").split())
    peak_mib = server.memory_mib()
    server.kill()
    again = servers.start(*flags)
    assert again.memory_mib() <= peak_mib + 10
    assert sorted(again.ask("KEYS", "*").split()) == keys


@needs_confinement
@pytest.mark.cgroup_v1
@pytest.mark.parametrize(
    ("kind", "seed"),
    [
        ("members", 2),
        ("cache", 2),
        ("lsm", 2),
        # These seeds have 1 and 4 partitions, on disks of exactly the formula's size.
        ("members", 12),
        ("cache-members", 4),
    ],
)
@pytest.mark.deployments
@pytest.mark.loaded_cluster
def test_full_servers_keep_their_budgets_through_all_faults(tmp_path: Path, kind: str, seed: int) -> None:
    with Scenario(kind, seed, 256, PROGRAMS, tmp_path) as scenario:
        print(scenario.run())


@needs_root
@pytest.mark.loaded_cluster
def test_a_member_with_a_full_disk_says_so_and_steps_aside(servers: Servers, tmp_path: Path) -> None:
    with disk(tmp_path / "disk", "200m") as (seen, _):
        first = servers.start("--cluster", "--bootstrap", "--replicas=3")
        servers.start("--cluster", "--join", first.host)
        sick = servers.start("--cluster", "--join", first.host, "--data-dir", seen / "data")
        first.wait_for_whole_cluster()
        filler = fill(seen)
        status = ("batchkv-admin", "--hosts", first.host, "status")

        def has_stepped_aside() -> bool:
            is_served = first.ask("SET", "key", "new") == OK
            cluster = json.loads(run(*status, "--json"))
            row = next(server for server in cluster["servers"] if server["address"] == sick.host)
            return is_served and cluster["full_disks"] == [row["id"]] and row["leads"] == 0

        wait_until("the handover", has_stepped_aside)
        wait_until("the reason", lambda: "the disk of server 3 is full" in run(*status, "--wait", 1, code=1))
        wait_until("a read", lambda: sick.ask("GET", "key") == b"$3\r\nnew\r\n")
        wait_until("the sentinel", lambda: b"slave" in sick.ask("ROLE"))
        filler.unlink()
        first.wait_for_whole_cluster()
        wait_until("the primary", lambda: b"master" in sick.ask("ROLE"))


def test_idle_http_connections_keep_no_copy_of_a_long_value(servers: Servers) -> None:
    server = servers.start("--threads=2", "--idle-timeout=600")
    before_mib = server.memory_mib("VmRSS")
    with ExitStack() as connections:
        for _ in range(100):
            connection = connections.enter_context(closing(server.http()))
            connection.request("PUT", "/v1/keys/key", 10 * VALUE)
            connection.getresponse().read()
            connection.request("GET", "/v1/keys/key")
            assert connection.getresponse().read() == 10 * VALUE.encode()
        assert server.memory_mib("VmRSS") - before_mib < 40


@needs_root
@pytest.mark.loaded_cluster
def test_a_leader_with_free_space_takes_deletes_after_a_burst_has_filled_its_followers(servers: Servers, tmp_path: Path) -> None:
    with disk(tmp_path / "one", "250m") as (one, _), disk(tmp_path / "other", "300m") as (other, _):
        first = servers.start("--cluster", "--bootstrap", "--data-dir", tmp_path / "data")
        for small in (one, other):
            servers.start("--cluster", "--join", first.host, "--data-dir", small / "data")
        first.wait_for_whole_cluster()
        load = ["--mix=update=1", "--chooser=uniform", "--no-load", "--value-bytes=20000", "--in-flight=8000", "--operations=20000"]
        subprocess.run([PROGRAMS / "batchkv-client", "--hosts", first.host, *load, *NO_TIME_LIMIT], capture_output=True, check=False)
        wait_until("the refusal", lambda: b"disk is full" in first.ask("SET", uuid.uuid4(), VALUE))
        wait_until("the flush", lambda: first.ask("FLUSHALL") == OK)
        first.wait_for_whole_cluster()
        assert not any("no checkpoint was written" in log.read_text() for log in tmp_path.glob("*.log"))


def drain_says(server: Server, pattern: str) -> bool:
    command = ["timeout", str(RUN_SECS_MAX), PROGRAMS / "batchkv-admin", "--hosts", server.host, "drain", "1"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as drain:
        is_said = any(re.search(pattern, line) for line in drain.stderr)
        drain.terminate()
    return is_said


@needs_root
def test_a_drain_names_the_server_with_a_full_disk(servers: Servers, tmp_path: Path) -> None:
    with disk(tmp_path / "disk", "200m") as (seen, _):
        first = servers.start(*LONE_MEMBER)
        servers.start("--cluster", "--join", first.host, "--data-dir", seen / "data")
        fill(seen)
        wait_until("the report", lambda: json.loads(run("batchkv-admin", "--hosts", first.host, "status", "--json"))["full_disks"])
        assert drain_says(first, "the disk of server 2 is full")


def test_a_drain_names_the_server_that_lacks_memory(servers: Servers) -> None:
    first = servers.start(*LONE_MEMBER)
    assert set(puts(first, range(400))) == {OK}
    servers.start("--cluster", "--join", first.host, "--max-memory=20MiB")
    assert drain_says(first, "server 2 needs about .* may use 20.0 MiB: raise its --max-memory")


@pytest.fixture
def confined(servers: Servers, tmp_path: Path) -> Iterator[tuple[Server, list[Peer]]]:
    """A nearly full server in 256 MiB, with many clients."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with Confinement(tmp_path / "disk", 256, 64) as place, ExitStack() as stack:
        server = servers.start(wrapper=place.wrapper())
        stack.callback(server.kill)
        assert set(puts(server, range(1400))) == {OK}
        yield server, [stack.enter_context(closing(server.connect())) for _ in range(300)]


@needs_confinement
@pytest.mark.cgroup_v1
def test_many_clients_that_do_not_read_long_values_do_not_end_a_full_server(confined: tuple[Server, list[Peer]]) -> None:
    server, peers = confined
    assert {peer.ask("SET", "long", 10 * VALUE) for peer in peers} == {OK}
    for peer in peers:
        peer.send(b"GET long\r\n")
    # None of them reads. So the others get their reservations only when the first ones are closed.
    wait_until("closed connections", lambda: "closed for lack of buffers" in server.log.read_text())
    assert server.memory_mib() < 256
    assert server.ask("STRLEN", "long") == b":1000000\r\n"


@needs_confinement
@pytest.mark.cgroup_v1
def test_unread_answers_stay_charged_after_their_fsync(servers: Servers, tmp_path: Path) -> None:
    with Confinement(tmp_path / "disk", 256, 1024) as place, ExitStack() as stack:
        server = servers.start("--data-dir", place.data, "--sync=always", wrapper=place.wrapper())
        stack.callback(server.kill)
        assert server.ask("SET", "long", 10 * VALUE) == OK
        for _ in range(100):
            peer = stack.enter_context(closing(server.connect()))
            # The answer of the get waits for the sync of the put.
            peer.send(b"SET short value\r\nGET long\r\n")
            assert peer.reply() == OK
        wait_until("closed connections", lambda: "closed for lack of buffers" in server.log.read_text())


@needs_confinement
@pytest.mark.cgroup_v1
def test_many_open_transactions_with_long_values_do_not_end_a_full_server(confined: tuple[Server, list[Peer]]) -> None:
    server, peers = confined
    for peer in peers:
        with suppress(ConnectionError):
            peer.send(b"MULTI\r\n" + 3 * encode([b"SET", b"long", 10 * VALUE.encode()]))
    wait_until("closed connections", lambda: "closed for lack of buffers" in server.log.read_text())
    for peer in peers:
        peer.close()
    wait_until("a put", lambda: server.ask("SET", "long", 10 * VALUE) == OK)
    assert server.memory_mib() < 256


@needs_confinement
@pytest.mark.cgroup_v1
def test_idle_http_connections_leave_memory_for_other_clients(confined: tuple[Server, list[Peer]]) -> None:
    server, peers = confined
    with ExitStack() as connections:
        for _ in range(2000):
            connection = connections.enter_context(closing(server.http()))
            connection.request("GET", "/v1/keys/none")
            if connection.getresponse().status == 503:
                break
        else:
            pytest.fail("no connection was refused")
        assert peers[0].ask("SET", "long", 10 * VALUE) == OK


@needs_confinement
@pytest.mark.cgroup_v1
@pytest.mark.deployments
@pytest.mark.loaded_cluster
def test_a_member_that_relays_long_values_stays_in_its_container(servers: Servers, tmp_path: Path) -> None:
    with Confinement(tmp_path / "disk", 256, 800) as place, ExitStack() as stack:
        first = servers.start("--cluster", "--bootstrap")
        servers.start("--cluster", "--join", first.host)
        member = servers.start("--cluster", "--join", first.host, "--data-dir", place.data, wrapper=place.wrapper())
        stack.callback(member.kill)
        first.wait_for_whole_cluster()
        for key in range(40):
            wait_until("a put", lambda key=key: first.ask("SET", key, 10 * VALUE) == OK)
        place.fill_disk()
        wait_until("the handover", lambda: first.ask("SET", "key", VALUE) == OK and b"slave" in member.ask("ROLE"))
        peers = [stack.enter_context(closing(member.connect())) for _ in range(6)]
        assert {peer.ask("GET", "missing") for peer in 20 * peers} == {b"$-1\r\n"}
        for peer in peers:
            peer.send(b"".join(b"GET %d\r\n" % key for key in range(40)))
        assert all(peer.reply().startswith(b"$1000000\r\n") for _ in range(40) for peer in peers)
        assert member.memory_mib() < 256


@needs_root
@pytest.mark.parametrize("kind", ["single", "member"])
def test_a_cache_evicts_for_a_disk_that_is_smaller_than_its_memory_needs(servers: Servers, tmp_path: Path, kind: str) -> None:
    with disk(tmp_path / "disk", "400m") as (seen, _):
        server = servers.start("--data-dir", seen / "data", "--when-full=evict", "--max-memory=320MiB", *KINDS[kind])
        assert set(puts(server, range(5000))) == {OK}
        assert int(server.ask("DBSIZE")[1:]) > 700


@needs_root
def test_a_refusal_names_what_is_free_and_needed_and_the_cure(servers: Servers, tmp_path: Path) -> None:
    with disk(tmp_path / "disk", "100m") as (seen, _):
        for flag, pattern in [
            ("--max-memory=20MiB", r"leaves \d+ KiB free, and each put in progress needs up to \d+ KiB: delete records, or raise --max-memory"),
            (f"--data-dir={seen / 'data'}", r"has \d+ MiB free, and puts need \d+ MiB .*: enlarge the disk, or delete records"),
        ]:
            server = servers.start(flag)
            assert re.search(pattern, next(reply for reply in puts(server, range(5000)) if reply != OK).decode())
            with closing(server.http()) as connection:
                connection.request("PUT", "/v1/keys/key", 10 * VALUE)
                assert re.search(pattern, connection.getresponse().read().decode())
            assert re.search(pattern, run("batchkv-admin", "--hosts", server.host, "status"))
            wait_until("the log's line", lambda server=server, pattern=pattern: re.search(pattern, server.log.read_text()))
