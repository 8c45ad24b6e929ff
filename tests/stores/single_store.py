"""A durable store with deletes and expiry: single_store.py HOST DIR [VARIANT]. It is correct without a variant."""

import os
import pickle
import sys
import threading
import time
import zlib

from resp_server import OK, UNKNOWN, bulk, serve

# Each bug, with a load of `check` that must find it.
BUGS = {
    "strips-values": "contract",
    "cache-of-connection": "races",
    "reply-before-write": "races",
    "torn-write": "races",
    "remove-then-insert": "races",
    "resize-drops-a-record": "growth",
    "evicts-silently": "growth",
    "hash-is-the-key": "growth",
    "crash-when-large": "growth",
    "deadlock-when-large": "growth",
    "cuts-keys": "long-keys",
    "keeps-old-tail": "changing-lengths",
    "cuts-values": "long-values",
    "delete-uncovers-old-value": "deletes",
    "expires-early": "expiry",
    "keeps-old-deadline": "expiry",
    "buffers-log": "kill-all-idle",
    "replay-skips-last": "kill-all-idle",
    "replay-keeps-first": "kill-all-busy",
    "replay-skips-deletes": "kill-all-busy",
}
# In these variants the store is correct, too. Each has the loads that it cannot take.
STYLES = {"refuses-long-keys": ["long-keys"], "only-get-and-set": ["deletes", "expiry"], "refuses-when-full": ["growth"]}
LARGE = 2000
# A value and its deadline.
Record = tuple[bytes, float | None]


class Store:
    def __init__(self, directory: str, variant: str | None) -> None:
        self.variant = variant
        self.lock = threading.Lock()
        self.records = {}
        self.replaced = {}
        self.caches = threading.local()
        self.log = open(f"{directory}/log", "a+b", buffering=1 << 20 if variant == "buffers-log" else 0)  # noqa: SIM115
        self.replay()

    def replay(self) -> None:
        entries, whole_bytes = [], 0
        with open(self.log.name, "rb") as log:
            try:
                while True:
                    entries.append(pickle.load(log))
                    whole_bytes = log.tell()
            except (EOFError, pickle.UnpicklingError):
                self.log.truncate(whole_bytes)
        if self.variant == "replay-skips-last":
            entries = entries[:-1]
        elif self.variant == "replay-skips-deletes":
            entries = [(key, record) for key, record in entries if record]
        self.records = dict(reversed(entries) if self.variant == "replay-keeps-first" else entries)

    def write(self, key: bytes, record: Record | None) -> None:
        with self.lock:
            self.log.write(pickle.dumps((key, record)))
            self.replaced[key] = self.records.get(key)
            self.records[key] = record
            if len(self.records) >= LARGE and self.replaced[key] is None:
                self.grow()

    def grow(self) -> None:
        is_resize = len(self.records) == LARGE and not self.replaced.get("resized")
        if self.variant == "evicts-silently" or (self.variant == "resize-drops-a-record" and is_resize):
            self.replaced["resized"] = True
            del self.records[list(self.records)[LARGE // 2]]
        elif self.variant == "crash-when-large":
            os._exit(3)
        elif self.variant == "deadlock-when-large":
            self.lock.acquire()

    def get(self, key: bytes) -> bytes | None:
        with self.lock:
            value, deadline = self.records.get(key) or (None, None)
        if deadline and deadline < time.time():
            return None
        if self.variant == "cache-of-connection" and value is not None:
            return vars(self.caches).setdefault(key.hex(), value)
        return value

    def set(self, key: bytes, value: bytes, millis: int | None) -> None:
        old_value, old_deadline = self.records.get(key) or (b"", None)
        deadline = millis and time.time() + millis / (10_000 if self.variant == "expires-early" else 1000)
        vars(self.caches).pop(key.hex(), None)
        if self.variant == "keeps-old-deadline" and old_deadline and old_deadline > time.time():
            deadline = old_deadline
        elif self.variant == "keeps-old-tail":
            value += old_value[len(value) :]
        elif self.variant == "cuts-values":
            value = value[: 1 << 16]
        elif self.variant == "strips-values":
            value = value.strip()
        elif self.variant == "torn-write" and len(old_value) == len(value):
            self.write(key, (value[:64] + old_value[64:], deadline))
        elif self.variant == "remove-then-insert":
            self.write(key, None)
        elif self.variant == "reply-before-write" and old_value:
            threading.Timer(0.001, self.write, (key, (value, deadline))).start()
            return
        self.write(key, (value, deadline))

    def delete(self, key: bytes) -> bytes:
        existed = self.get(key) is not None
        self.write(key, self.replaced.get(key) if self.variant == "delete-uncovers-old-value" else None)
        return b":%d\r\n" % existed

    def execute(self, words: list[bytes]) -> bytes:
        name, key, *rest = *words, *[b""] * (len(words) == 1)
        if self.variant == "refuses-long-keys" and len(key) > 64:
            return b"-ERR a key has at most 64 bytes\r\n"
        if self.variant == "cuts-keys":
            key = key[:64]
        elif self.variant == "hash-is-the-key":
            key = b"%d" % (zlib.crc32(key) % (1 << 16))
        if name == b"GET":
            return bulk(self.get(key))
        if name == b"SET" and self.variant == "refuses-when-full" and len(self.records) >= LARGE:
            return b"-ERR the store is full\r\n"
        if name == b"SET" and (len(rest) == 1 or self.variant != "only-get-and-set"):
            self.set(key, rest[0], int(rest[2]) if rest[1:] else None)
            return OK
        return self.delete(key) if name == b"DEL" and self.variant != "only-get-and-set" else UNKNOWN


if __name__ == "__main__":
    host, directory, *variants = sys.argv[1:]
    variant = next(iter(variants), None)
    assert variant in (None, *BUGS, *STYLES), variant
    serve(host, Store(directory, variant).execute)
