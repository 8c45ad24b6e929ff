"""A replicated store on PySyncObj: raft_store.py HOST PEER_HOST PEERS [VARIANT]. It is correct without a variant."""

import sys

from pysyncobj import SyncObj, SyncObjConf, SyncObjException, replicated
from resp_server import OK, UNKNOWN, bulk, serve

# Each bug, with a load of `check` that must find it.
BUGS = {
    "followers-read-their-copy": "races",
    "leader-reads-its-copy": "cut",
    "reply-before-commit": "cut",
    "followers-skip-deletes": "pause",
    "finds-nothing-without-leader": "cut",
}
# In these variants the store is correct, too.
STYLES = ("forwarding", "no-roles", "refuses-many-records")
RECORDS_MAX = 300
COMMIT_SECS = 3


class Store(SyncObj):
    def __init__(self, own: str, others: list[str]) -> None:
        settings = SyncObjConf(
            bindAddress=own,
            # The default periods would let each command wait for 0.1 s.
            autoTickPeriod=0.002,
            appendEntriesPeriod=0.005,
            # By default a member that starts late lacks a link for 5 s. PySyncObj has no pre-vote, so that member deposes the leader.
            connectionRetryTime=0.05,
            # While a member receives a snapshot, PySyncObj 0.3.17 applies the uncommitted entries of its old log.
            logCompactionMinEntries=1 << 30,
        )
        super().__init__(own, others, settings)
        self.records = {}

    @replicated
    def set(self, key: bytes, value: bytes) -> None:
        self.records[key] = value

    @replicated
    def get(self, key: bytes) -> bytes | None:
        return self.records.get(key)

    @replicated
    def delete(self, key: bytes) -> bool:
        if variant == "followers-skip-deletes" and not self._isLeader():
            return False
        return self.records.pop(key, None) is not None


def execute(words: list[bytes]) -> bytes:
    name, leads = words[0].upper(), store._isLeader()
    if name == b"INFO" and variant != "no-roles":
        return bulk(b"role:master\r\n" if leads else b"role:slave\r\n")
    if (name, len(words)) not in ((b"GET", 2), (b"SET", 3), (b"DEL", 2)):
        return UNKNOWN
    if name == b"GET" and variant == ("leader-reads-its-copy" if leads else "followers-read-their-copy"):
        return bulk(store.records.get(words[1]))
    if name == b"GET" and variant == "finds-nothing-without-leader" and store._getLeader() is None:
        return bulk(None)
    if not leads and variant != "forwarding":
        return b"-READONLY this member does not lead\r\n"
    try:
        if name == b"GET":
            return bulk(store.get(words[1], sync=True, timeout=COMMIT_SECS))
        if name == b"DEL":
            return b":%d\r\n" % store.delete(words[1], sync=True, timeout=COMMIT_SECS)
        if variant == "refuses-many-records" and len(store.records) >= RECORDS_MAX:
            return b"-ERR the store is full\r\n"
        store.set(*words[1:], sync=variant != "reply-before-commit", timeout=COMMIT_SECS)
        return OK
    except SyncObjException as error:
        return f"-ERR not committed: {error.errorCode}\r\n".encode()


if __name__ == "__main__":
    host, own, peers, *variants = sys.argv[1:]
    variant = next(iter(variants), None)
    assert variant in (None, *BUGS, *STYLES), variant
    store = Store(own, [peer for peer in peers.split(",") if peer != own])
    serve(host, execute)
