"""The behaviour that every store has through every interface."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass

from support import RUN_SECS_MAX

from conformance.interfaces import CommandLine, Grpc, Http, Interface, Library, Op, Page, Reply

# No test lasts this long.
DAY_MS = 86_400_000
VALUE_BYTES_MAX = 2**20
COUNTER_MAX = 2**63 - 1
ALL = (Library, CommandLine, Http, Grpc)
# The status of an error in HTTP and in gRPC.
INVALID = ("HTTP 400", "INVALID_ARGUMENT")
FORBIDDEN = ("HTTP 403", "PERMISSION_DENIED")
CONFLICT = ("HTTP 409", "FAILED_PRECONDITION")
TOO_LONG = ("HTTP 413", "INVALID_ARGUMENT")
FULL = ("HTTP 507", "RESOURCE_EXHAUSTED")


@dataclass
class Subject:
    """The interface under test, and a key that is also a prefix of this case alone."""

    interface: Interface
    key: bytes
    # Prepares and inspects the same store.
    library: Library
    other_store: Library

    def __call__(self, verb: str, value: bytes = b"", **options: object) -> Reply:
        return self.interface.do(Op(verb, self.key, value, **options))

    def record(self) -> tuple[bytes | None, int, int | None]:
        """Value, version and days to live."""
        found = self.library.do(Op("get", self.key))
        assert not found.error
        return found.value, found.version, days(found)

    def check_error(self, reply: Reply | Page, statuses: tuple[str, str], *named: object) -> None:
        status = dict(zip((Http, Grpc), statuses)).get(type(self.interface), "")
        assert reply.error and all(str(word) in reply.error for word in (status, *named)), reply

    def listed(self, count: int = 1000) -> list[bytes]:
        pages = [self.interface.keys(self.key, "", count)]
        while pages[-1].cursor:
            pages.append(self.interface.keys(self.key, pages[-1].cursor, count))
        assert all(len(page.keys) <= count and not page.error for page in pages), pages
        return sorted(key for page in pages for key in page.keys)


def days(reply: Reply) -> int | None:
    return reply.ttl_ms and round(reply.ttl_ms / DAY_MS)


def plain_operations_and_updates_share_records(do: Subject) -> None:
    assert do("get") == do("delete") == Reply("missing")
    versions = set()
    for value in (b"", b"\0\xff\n", b"\0\xff\n"):
        assert do("put", value, is_plain=True).status == "ok"
        found = do("get")
        assert do.record() == (value, found.version, None) and found.value == value
        versions |= {found.version, do("put", b"v", expiry="in", millis=DAY_MS).version}
    assert do("get", is_plain=True).value == b"v"
    assert do("delete", is_plain=True).status == "ok"
    assert len(versions | {0, do("put", b"v").version}) == 8


def conditions(do: Subject) -> None:
    assert do("put", b"1", when="present") == do("put", b"1", when="version", version=7) == Reply("unmet")
    # HTTP ignores the conditions of a request that finds nothing to delete.
    assert do("delete", when="present").status == ("missing" if isinstance(do.interface, Http) else "unmet")
    stale = do("put", b"1", when="absent").version
    current = do("put", b"2", when="present").version
    for verb, value in (("put", b"3"), ("incr", b"3"), ("append", b"3"), ("delete", b"")):
        assert do(verb, value, when="absent") == do(verb, value, when="version", version=stale) == Reply("unmet", None, current)
    assert do.record() == (b"2", current, None)
    last = do("put", b"3", when="version", version=current).version
    assert do.record() == (b"3", last, None) and 0 < stale < current < last
    assert do("delete", when="version", version=last) == Reply("ok")
    assert do.record() == (None, 0, None)


def a_cache_is_validated_without_the_value(do: Subject) -> None:
    cached = do("put", b"old").version
    assert do("get", when="changed", version=cached) == Reply("unmet", None, cached)
    do("put", b"new", is_plain=True)
    assert do("get", when="changed", version=cached)[:2] == ("ok", b"new")
    do("delete")
    assert do("get", when="changed", version=cached) == Reply("missing")


def returned_values(do: Subject) -> None:
    for verb, value, returns, expected in (
        ("put", b"", "old", None),
        ("put", b"1", "old", b""),
        ("append", b"2", "new", b"12"),
        ("incr", b"-20", "", b"-8"),
        ("incr", b"1", "old", b"-8"),
        ("delete", b"", "old", b"-7"),
        ("append", b"a", "", None),
        ("append", b"b", "old", b"a"),
    ):
        assert do(verb, value, returns=returns)[:2] == ("ok", expected), (verb, value)
    assert do("put", b"c", when="absent", returns="old")[:2] == ("unmet", b"ab")
    assert do("put", b"c", when="absent", returns="new")[:2] == ("unmet", None)


def deadlines_are_set_kept_and_removed(do: Subject) -> None:
    assert do("expire", expiry="in", millis=DAY_MS) == Reply("missing")
    version = 0
    for verb, expiry, millis, expected in (
        ("put", "in", DAY_MS, (b"1", 1)),
        ("incr", "", 0, (b"2", 1)),
        ("append", "", 0, (b"21", 1)),
        ("expire", "in", 2 * DAY_MS, (b"21", 2)),
        ("put", "keep", 0, (b"1", 2)),
        ("incr", "keep-or-in", 3 * DAY_MS, (b"2", 2)),
        ("expire", "never", 0, (b"2", None)),
        ("incr", "keep-or-in", 3 * DAY_MS, (b"3", 3)),
        ("expire", "at", time.time_ns() // 10**6 + 4 * DAY_MS, (b"3", 4)),
        ("put", "", 0, (b"1", None)),
    ):
        written, found = do(verb, b"" if verb == "expire" else b"1", expiry=expiry, millis=millis), do("get")
        assert (found.value, days(found)) == expected and days(written) == days(found), (verb, expiry, written, found)
        assert written.version == found.version > version
        version = found.version
    assert do("expire", expiry="at", millis=1) == Reply("ok")
    assert do("get") == Reply("missing")


def records_expire(do: Subject) -> None:
    """Each kind of request must notice the expiry without the help of another."""
    end = time.monotonic() + RUN_SECS_MAX
    for is_gone in (
        lambda: do("get", is_plain=True).status == "missing",
        lambda: do("get").status == "missing",
        lambda: not do.listed(),
        lambda: do("incr", b"1", when="absent").value == b"1",
    ):
        lock = do("put", b"me", when="absent", expiry="in", millis=30)
        assert (lock.status, lock.ttl_ms) == ("ok", 30)
        while not is_gone():
            assert time.monotonic() < end
        assert do("put", b"late", when="version", version=lock.version).status == "unmet"
    assert do("get").ttl_ms is None


def concurrent_operations_are_atomic(do: Subject) -> None:
    count = {Library: 2000, Grpc: 100}.get(type(do.interface), 16)
    sums = do.interface.concurrently([Op("incr", do.key, b"1")] * count)
    assert sorted(int(reply.value) for reply in sums) == list(range(1, count + 1))
    locks = do.interface.concurrently([Op("put", do.key + b"lock", when="absent")] * count)
    assert sorted(reply.status for reply in locks) == ["ok"] + ["unmet"] * (count - 1)


def batches_mix_updates_and_plain_operations(do: Subject) -> None:
    steps = []
    for n in range(500):
        key = do.key + b"%d" % n
        steps += [
            (Op("put", key, b"%d" % n, is_plain=True), ("ok", None, None)),
            (Op("incr", key, b"5", expiry="in", millis=DAY_MS), ("ok", b"%d" % (n + 5), 1)),
            (Op("put", key, when="absent"), ("unmet", None, 1)),
            (Op("append", key, b"x"), ("ok", None, 1)),
            (Op("incr", key, b"1"), ("error", None, None)),
            (Op("get", key, is_plain=True), ("ok", b"%dx" % (n + 5), None)),
            (Op("incr", do.key, b"1"), ("ok", b"%d" % (n + 1), None)),
            (Op("delete", key, is_plain=True), ("ok", None, None)),
            (Op("get", key), ("missing", None, None)),
        ]
    for (op, expected), reply in zip(steps, do.interface.batch([op for op, _ in steps]), strict=True):
        assert (reply.status, reply.value, days(reply)) == expected, (op, reply)


def keys_are_listed_in_pages(do: Subject) -> None:
    do.key += b" +&\xff"
    assert do.listed() == []
    keys = [do.key + suffix for suffix in (b"", b"\0\n\\%/?", b"k" * 300, *(b"%d" % n for n in range(200)))]
    do.library.batch([Op("put", key, is_plain=n % 2 == 0) for n, key in enumerate([*keys, do.key[:-1], b"x" + do.key])])
    do.library.do(Op("delete", keys.pop()))
    assert do.listed(37) == do.listed(10_000) == sorted(keys)
    first = do.library.keys(do.key, "", 1)
    assert sorted(first.keys + do.interface.keys(do.key, first.cursor).keys) == sorted(keys)


def bad_listings(do: Subject) -> None:
    cursors = []
    for store, prefix in ((do.library, do.key), (do.library, do.key + b"a"), (do.other_store, do.key)):
        store.batch([Op("put", prefix + b"%d" % n) for n in range(3)])
        cursors.append(store.keys(prefix, "", 1).cursor)
    own, *foreign = cursors
    assert own and not do.interface.keys(do.key, own).error
    flipped = [f"{own[:at]}{int(own[at], 16) ^ 1:x}{own[at + 1 :]}" for at in (1, 3, 6, len(own) - 1)]
    for cursor in (*foreign, *flipped, own[:-1], own[:-2], own + "00", "0000", "forged"):
        do.check_error(do.interface.keys(do.key, cursor), INVALID, "list again without a cursor")
    for count in (0, 10_001):
        do.check_error(do.interface.keys(do.key, "", count), INVALID, count, "1 to 10000")


def bad_times(do: Subject) -> None:
    version = do("put", b"1", expiry="in", millis=DAY_MS).version
    for verb, expiry in (("put", "in"), ("append", "keep-or-in"), ("expire", "at")):
        for millis in (0, 2**63, 2**64 - 1):
            do.check_error(do(verb, expiry=expiry, millis=millis), INVALID, millis, "allowed")
    assert do.record() == (b"1", version, 1)


def numbers_that_only_text_can_hold(do: Subject) -> None:
    for millis in (-5, 2**64):
        for expiry in ("in", "at"):
            do.check_error(do("put", expiry=expiry, millis=millis), INVALID, millis, "allowed")
    for amount in (2**63, 1.5, "many"):
        do.check_error(do("incr", str(amount).encode()), INVALID, amount, COUNTER_MAX)
    assert do.record() == (None, 0, None)


def bad_increments(do: Subject) -> None:
    texts = [(text, 1, f"{len(text)} bytes") for text in (b"apple", b"", b"007", b"%d" % 2**63)]
    overflows = [(b"%d" % found, amount, f"{found} would overflow") for found, amount in ((COUNTER_MAX, 1), (-1, -(2**63)))]
    for value, amount, named in texts + overflows:
        version = do.library.do(Op("put", do.key, value)).version
        do.check_error(do("incr", b"%d" % amount, expiry="in", millis=DAY_MS), CONFLICT, named, COUNTER_MAX)
        assert do.record() == (value, version, None)


def an_append_stops_at_the_longest_value(do: Subject) -> None:
    assert do("put", b"v" * (VALUE_BYTES_MAX - 1), expiry="in", millis=DAY_MS).status == "ok"
    version = do("append", b"v").version
    do.check_error(do("append", b"v"), TOO_LONG, VALUE_BYTES_MAX + 1, VALUE_BYTES_MAX)
    deleted = do("delete", when="version", version=version, returns="old")
    assert (deleted.status, deleted.value.count(b"v")) == ("ok", VALUE_BYTES_MAX)


def rights(do: Subject) -> None:
    reader, writer = do.interface.of_user("reader"), do.interface.of_user("writer")
    do("put", b"1", is_plain=True)
    for op, allowed in (
        (Op("get", do.key), reader),
        (Op("put", do.key, b"2", returns="old"), None),
        (Op("incr", do.key, b"0"), None),
        (Op("put", do.key, b"2", when="present"), writer),
        (Op("append", do.key, b"2"), writer),
        (Op("expire", do.key, expiry="in", millis=DAY_MS), writer),
        (Op("delete", do.key, when="present"), writer),
    ):
        before = do.record()
        for user in {reader, writer} - {allowed}:
            do.check_error(user.do(op), FORBIDDEN, "role")
        assert do.record() == before
        assert allowed is None or allowed.do(op).status == "ok", op
    assert reader.keys(do.key) == Page([])
    do.check_error(writer.keys(do.key), FORBIDDEN, "role")


def a_full_store_gives_versions_and_deadlines(do: Subject) -> None:
    """The first interface fills the store. Each uses records of its own, which have no spare bytes for a version."""
    value = b"v" * 128
    if do.library.do(Op("get", b"full", is_plain=True)).status == "missing":
        keys = [b"full", *(f"{kind.__name__}{n}".encode() for kind in ALL for n in range(2))]
        assert {reply.status for reply in do.library.batch([Op("put", key, value, is_plain=True) for key in keys])} == {"ok"}
    for size, count in ((2**15, 32), (2**11, 128), (len(value), 512)):
        for iteration in range(1000):
            puts = [Op("put", b"%d/%d/%d" % (size, iteration, n), b"v" * size, is_plain=True) for n in range(count)]
            if all("memory" in reply.error for reply in do.library.batch(puts)):
                break
    do.check_error(do("put", b"v" * 2**15, expiry="in", millis=DAY_MS), FULL, "memory")
    read, expiring = (f"{type(do.interface).__name__}{n}".encode() for n in range(2))
    found = do.interface.do(Op("get", read))
    assert found.value == value and found.version > 0, found
    do.key = expiring
    written = do("expire", expiry="in", millis=DAY_MS)
    assert do.record() == (value, written.version, 1), written
    assert do.interface.do(Op("delete", read, when="version", version=found.version)) == Reply("ok")


# Each case, with the interfaces that can express it.
CASES: dict[Callable[[Subject], None], tuple[type[Interface], ...]] = {
    plain_operations_and_updates_share_records: ALL,
    conditions: ALL,
    a_cache_is_validated_without_the_value: ALL,
    returned_values: ALL,
    deadlines_are_set_kept_and_removed: ALL,
    records_expire: ALL,
    concurrent_operations_are_atomic: ALL,
    batches_mix_updates_and_plain_operations: (Library, Grpc),
    keys_are_listed_in_pages: ALL,
    bad_listings: ALL,
    bad_times: ALL,
    numbers_that_only_text_can_hold: (CommandLine, Http),
    bad_increments: ALL,
    an_append_stops_at_the_longest_value: ALL,
    rights: ALL,
    # The store stays full, so this case comes last.
    a_full_store_gives_versions_and_deadlines: ALL,
}
