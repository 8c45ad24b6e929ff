"""Pure: the stores that `stores` knows, with the flags that their documents recommend for speed, and the forms to try."""

from __future__ import annotations

import shlex
from dataclasses import dataclass

from bench.launcher import known_stores
from bench.launcher.known_stores import BATCHKV_RESP, KVROCKS, MEMCACHED, REDIS

# The silence after which sentinels act, in their tutorial.
DOWN_AFTER_MILLIS = 5000
# redis.conf advises against more.
IO_THREADS_MAX = 8


@dataclass(frozen=True)
class Form:
    """One way to run a store. None leaves a setting to the store's or the client's default."""

    threads: int | None = None  # of each member
    joining: str | None = None  # the option of --target-options by which the client joins operations into commands with several keys
    connections: int | None = None
    tasks: int | None = None  # fewer tasks share the operations in flight, so each partition gets larger groups


@dataclass(frozen=True)
class Store:
    """How a store is started, and how the client reaches it.

    The texts have {address}, {port}, {peer}, {host}, {peer_host}, {name} and {dir} of a member, and its {threads}. Of all members
    they have {first}, the address and port of the first, {hosts} and {peers}, and {urls}, their names and peer URLs.
    """

    program: str
    flags: str
    # Of batchkv-client; the leader is the first of all members.
    client: str
    # The start of the name by which the store introduces itself.
    product: str
    why: str
    # The differences from the other stores that no flag removes.
    unequal: str = ""
    options: tuple[str, ...] = ()  # for --target-options
    joinings: tuple[str, ...] = ()  # the values of `Form.joining` that are worth a trial
    members: int = 1
    # Further flags of all members after the first.
    follower: str = ""
    has_sentinels: bool = False

    @property
    def is_batchkv(self) -> bool:
        return self.program == "batchkv-server"

    @property
    def is_running(self) -> bool:
        """Whether the user has started it, and names it by its URL."""
        return not self.program

    @property
    def is_for_disks(self) -> bool:
        """Whether it always writes files, which the stores in memory do not pay for."""
        return self.program in ("kvrocks", "etcd")

    def thread_counts(self, cores: int) -> list[int]:
        """The threads that are worth a trial on a machine with these cores. The first count is the documents' advice."""
        if "{threads}" not in self.flags:
            return []
        if "--io-threads" not in self.flags:
            return list(dict.fromkeys([cores, max(1, cores // 2)]))
        counts = [cores // 2 if cores >= 4 else 1, 1, max(2, cores - 1)]
        return list(dict.fromkeys(min(count, IO_THREADS_MAX) for count in counts))


# Some stores are slower with MSET than with single puts, or lack it.
REDIS_JOININGS = ("multi", "mget")
JOININGS = {"redis": REDIS_JOININGS, "memcached": ("multi",), "etcd": ()}
BATCHKV = "--listen {host} --threads {threads}"
CLUSTER = " --cluster --bootstrap --replicas 3 --join {hosts}"
OWN_CLIENT = "the client speaks its own protocol without translation"
REDIS_CLIENT = "--target redis://{host}"
ONE_THREAD = "one thread executes all commands; a cluster with one process per core was not tried"
# https://redis.io/docs/latest/operate/oss_and_stack/management/replication/ and .../sentinel/
REPLICATED = REDIS + " --repl-diskless-sync-delay 0 --min-replicas-to-write 1 --min-replicas-max-lag 10"
SENTINEL = """\
port {peer}
bind {address}
protected-mode no
dir {dir}
sentinel monitor batchkv {first} 2
sentinel down-after-milliseconds batchkv {down_after_millis}
sentinel failover-timeout batchkv 60000
sentinel parallel-syncs batchkv 1
"""
CONFIRMED = "a batch with writes is answered when a replica has it (WAIT 1)"
UNCONFIRMED = "a write is answered before a replica has it"
ONE_PRIMARY = "one primary serves all reads, and does not confirm its leadership for them"
ROCKSDB = "built for disks: it writes a log and RocksDB files, here to memory"
ETCD = "--name {name} " + known_stores.ETCD + " --initial-cluster {urls}"
ETCD_WHY = "one transaction per frame of the client, and limits that allow it"
GATEWAY = (
    "reached through its JSON gateway, which is slower than its gRPC; "
    "built for disks: it writes a log and a B-tree with old revisions, here to memory"
)
MAJORITY = "a write is answered when two of three replicas have it; reads are linearizable"
STORES = {
    "batchkv": Store("batchkv-server", BATCHKV, "--hosts {host}", "", "the defaults", OWN_CLIENT),
    "batchkv-resp": Store(
        "batchkv-server", BATCHKV_RESP, REDIS_CLIENT, "batchkv",
        "the same server, over the Redis protocol", joinings=REDIS_JOININGS,
    ),
    "redis": Store("redis-server", REDIS, REDIS_CLIENT, "Redis", "writes no files", ONE_THREAD, joinings=REDIS_JOININGS),
    "valkey": Store("valkey-server", REDIS, REDIS_CLIENT, "Valkey", "writes no files", ONE_THREAD, joinings=REDIS_JOININGS),
    "kvrocks": Store("kvrocks", KVROCKS, REDIS_CLIENT, "kvrocks", "the defaults", ROCKSDB, joinings=REDIS_JOININGS),
    "memcached": Store(
        "memcached", MEMCACHED, "--target memcached://{host}", "memcached",
        "-R: by default it yields a pipeline after 20 commands; -m: room for all records", joinings=("multi",),
    ),
    "etcd": Store("etcd", ETCD, "--target etcd://{hosts}", "etcd", ETCD_WHY, GATEWAY, ("txn-ops=8192",)),
    "batchkv-replicated": Store(
        "batchkv-server", BATCHKV + CLUSTER, "--hosts {hosts}", "", "three replicas",
        f"{MAJORITY}; all members lead partitions; {OWN_CLIENT}", members=3,
    ),
    "batchkv-resp-replicated": Store(
        "batchkv-server", BATCHKV + " --resp-listen {peer_host}" + CLUSTER, "--target redis://{peers}", "batchkv",
        "the same cluster, over the Redis protocol", f"{MAJORITY}; one member forwards all commands", joinings=REDIS_JOININGS,
        members=3,
    ),
    **{
        f"{name}-replicated{kind}": Store(
            f"{name}-server", REPLICATED, "--target redis://{peers}", name.title(), "two replicas and three sentinels",
            f"{guarantee}; {ONE_PRIMARY}", options, joinings=REDIS_JOININGS, members=3, follower="--replicaof {first}",
            has_sentinels=True,
        )
        for name in ("redis", "valkey")
        for kind, options, guarantee in (("", ("wait=1",), CONFIRMED), ("-async", (), UNCONFIRMED))
    },
    "kvrocks-replicated": Store(
        "kvrocks", KVROCKS, REDIS_CLIENT, "kvrocks", "two replicas; no WAIT, since it may hang under load",
        f"{UNCONFIRMED}; {ROCKSDB}", joinings=REDIS_JOININGS, members=3, follower="--slaveof '{first}'",
    ),
    "etcd-replicated": Store(
        "etcd", ETCD, "--target etcd://{hosts}", "etcd", ETCD_WHY, f"{MAJORITY}; {GATEWAY}", ("txn-ops=8192",), members=3
    ),
}  # fmt: skip


def find(name: str) -> Store | None:
    """The store of the catalog with this name, or the running one at this URL."""
    scheme, separator, _ = name.partition("://")
    if not separator:
        return STORES.get(name)
    joinings = JOININGS.get(scheme, JOININGS.get(scheme.removesuffix("s")))
    if joinings is None:
        return None
    client = f"--target {shlex.quote(name)}"
    unequal = "it was running already: its machine, settings, replicas and earlier records are the user's"
    return Store("", "", client, "", "", unequal, joinings=joinings)
