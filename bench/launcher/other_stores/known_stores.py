"""Pure: the stores that --store and the study `stores` take by name, with the flags that their documents recommend for speed."""

from __future__ import annotations

import shlex
from dataclasses import dataclass, replace

from bench.launcher.other_stores.store_description import Replication, StoreDescription, placeholders

# The name of the launcher's own servers, which need no description.
BATCHKV = "batchkv"
# The silence after which sentinels act, in their tutorial.
DOWN_AFTER_MILLIS = 5000
# redis.conf advises against more.
IO_THREADS_MAX = 8
# memcached warns of more threads, and kvrocks refuses them.
THREADS_MAX = {"memcached": 64, "kvrocks": 256}
# $0 and $1 are two names of a program.
START_EITHER = 'program=$(command -v "$0" || echo "$1"); shift; exec "$program" "$@"'


@dataclass(frozen=True)
class Store:
    """How a store is started, and how it differs from the others. Its flags have the placeholders of a description,
    and {memory_mib} and {open_files} for the most that it may take of its node.
    """

    program: str
    flags: str
    # The flag by which batchkv-client reaches it, which shows its protocol.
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
    name: str = ""  # as --store takes it
    partitions: int | None = None  # of a native cluster, in place of the default
    other_program: str = ""  # the program's name in another package

    @property
    def programs(self) -> tuple[str, ...]:
        """One of these must be installed."""
        return (self.program, self.other_program) if self.other_program else (self.program,)

    @property
    def is_batchkv(self) -> bool:
        return self.program == "batchkv-server"

    @property
    def is_native(self) -> bool:
        """Whether the launcher's own servers are measured by their own protocol."""
        return self.client == NATIVE_CLIENT

    @property
    def is_running(self) -> bool:
        """Whether the user has started it, and names it by its URL."""
        return not self.program

    @property
    def is_for_disks(self) -> bool:
        """Whether it always writes files, which the stores in memory do not pay for."""
        return self.name in STORES and self.program in ("kvrocks", "etcd")

    def thread_counts(self, cores: int) -> list[int]:
        """The threads that are worth a trial on a machine with these cores. The first count is the documents' advice."""
        if "threads" not in placeholders([self.flags]):
            return []
        if "--io-threads" not in self.flags:
            most = min(cores, THREADS_MAX.get(self.program, cores))
            return list(dict.fromkeys([most, max(1, most // 2)]))
        counts = [cores // 2 if cores >= 4 else 1, 1, max(2, cores - 1)]
        return list(dict.fromkeys(min(count, IO_THREADS_MAX) for count in counts))

    def description(self) -> StoreDescription | None:
        """None for the launcher's own servers."""
        if self.is_native:
            return None
        program = f"./{self.program}" if self.is_batchkv else self.program
        start = ("sh", "-c", START_EITHER, *self.programs) if self.other_program else (program,)
        replication = Replication(self.members, tuple(shlex.split(self.follower)), self.has_sentinels)
        return StoreDescription(
            name=self.name,
            protocol=self.client.removeprefix("--target ").partition(":")[0],
            command=(*start, *shlex.split(self.flags)),
            files=(self.program,) if self.is_batchkv else (),
            threads=1 if "--io-threads" in self.flags else None,
            options=self.options,
            has_files_in_memory=self.is_for_disks,
            replication=replication if self.members > 1 else None,
            threads_max=THREADS_MAX.get(self.program),
            is_durable=self.program == "etcd",
            allows_stale_reads=bool(self.follower),
            system_program_names=() if self.is_batchkv else self.programs,
        )


# Some stores are slower with MSET than with single puts, or lack it.
REDIS_JOININGS = ("multi", "mget")
JOININGS = {"redis": REDIS_JOININGS, "memcached": ("multi",), "etcd": ()}
NATIVE = "--threads {threads}"
NATIVE_CLIENT = "--hosts {hosts}"
BATCHKV_RESP = "--listen {peer_host} --resp-listen {host} --threads {threads}"
CLUSTER = " --cluster --bootstrap --replicas 3 --join {peers}"
REDIS = "--bind {address} --port {port} --protected-mode no --dir {dir} --save '' --appendonly no --io-threads {threads}"
KVROCKS = "--bind {address} --port {port} --dir {dir} --workers {threads}"
# By default kvrocks keeps 16 GiB of old logs for its replicas, and here they would be in memory.
NO_OLD_LOGS = " --rocksdb.wal_ttl_seconds 0 --rocksdb.wal_size_limit_mb 0"
# A replica that is further behind needs a full copy. RocksDB looks for expired logs twice in this time.
FEW_OLD_LOGS = " --rocksdb.wal_ttl_seconds 10"
GARNET = "--bind {address} --port {port}"
MEMCACHED = "-l {address} -p {port} -m {memory_mib} -c {open_files} -t {threads} -R 1000 -u nobody"
OWN_CLIENT = "the client speaks its own protocol without translation"
REDIS_CLIENT = "--target redis://{hosts}"
ONE_THREAD = "one thread executes all commands; a cluster with one process per core was not tried"
# https://redis.io/docs/latest/operate/oss_and_stack/management/replication/ and .../sentinel/
REPLICATED = REDIS + " --repl-diskless-sync-delay 0 --min-replicas-to-write 1 --min-replicas-max-lag 10"
# Without the announced addresses, the others would take a node's source address, at which nothing may listen.
REPLICATED += " --replica-announce-ip {address}"
SENTINEL = """\
port {peer}
bind {address}
protected-mode no
dir {dir}
sentinel announce-ip {address}
sentinel monitor batchkv {first_address} {first_port} 2
sentinel down-after-milliseconds batchkv {down_after_millis}
sentinel failover-timeout batchkv 60000
sentinel parallel-syncs batchkv 1
"""
CONFIRMED = "a batch with writes is answered when a replica has it (WAIT 1)"
UNCONFIRMED = "a write is answered before a replica has it"
ONE_PRIMARY = "one primary serves all reads, and does not confirm its leadership for them"
ROCKSDB = "built for disks: it writes a log and RocksDB files, here to memory"
ETCD = (
    "--data-dir {dir} --max-txn-ops 8192 --max-request-bytes 16777216 --quota-backend-bytes 8589934592 --auto-compaction-retention 1m "
    "--listen-client-urls http://{host} --advertise-client-urls http://{host} "
    "--listen-peer-urls http://{peer_host} --initial-advertise-peer-urls http://{peer_host} --name m{index} --initial-cluster {urls}"
)
ETCD_WHY = "one transaction per frame of the client, and limits that allow it"
GATEWAY = (
    "reached through its JSON gateway, which is slower than its gRPC; "
    "built for disks: it writes a log and a B-tree with old revisions, here to memory"
)
MAJORITY = "a write is answered when two of three replicas have it; reads are linearizable"
_UNNAMED = {
    "batchkv": Store("batchkv-server", NATIVE, NATIVE_CLIENT, "", "the defaults", OWN_CLIENT),
    "batchkv-resp": Store(
        "batchkv-server", BATCHKV_RESP, REDIS_CLIENT, "batchkv",
        "the same server, over the Redis protocol", joinings=REDIS_JOININGS,
    ),
    "redis": Store("redis-server", REDIS, REDIS_CLIENT, "Redis", "writes no files", ONE_THREAD, joinings=REDIS_JOININGS),
    "valkey": Store("valkey-server", REDIS, REDIS_CLIENT, "Valkey", "writes no files", ONE_THREAD, joinings=REDIS_JOININGS),
    "kvrocks": Store(
        "kvrocks", KVROCKS + NO_OLD_LOGS, REDIS_CLIENT, "kvrocks", "keeps no old logs", ROCKSDB, joinings=REDIS_JOININGS
    ),
    "garnet": Store(
        "GarnetServer", GARNET, REDIS_CLIENT, "Garnet", "the defaults", joinings=REDIS_JOININGS,
        other_program="garnet-server",
    ),
    "memcached": Store(
        "memcached", MEMCACHED, "--target memcached://{hosts}", "memcached",
        "-R: by default it yields a pipeline after 20 commands; -m and -c: most of the node's memory and open files",
        joinings=("multi",),
    ),
    "etcd": Store("etcd", ETCD, "--target etcd://{hosts}", "etcd", ETCD_WHY, GATEWAY, ("txn-ops=8192",)),
    "batchkv-replicated": Store(
        "batchkv-server", NATIVE, NATIVE_CLIENT, "", "three replicas",
        f"{MAJORITY}; all members lead partitions; {OWN_CLIENT}", members=3,
    ),
    **{
        f"batchkv-replicated-{partitions}": Store(
            "batchkv-server", f"{NATIVE} --partitions {partitions}", NATIVE_CLIENT, "", "three replicas, fewer rounds of consensus",
            f"{MAJORITY}; {OWN_CLIENT}", members=3, partitions=partitions,
        )
        for partitions in (4, 1)
    },
    "batchkv-resp-replicated": Store(
        "batchkv-server", BATCHKV_RESP + CLUSTER, REDIS_CLIENT, "batchkv",
        "the same cluster, over the Redis protocol", f"{MAJORITY}; one member forwards all commands", joinings=REDIS_JOININGS,
        members=3,
    ),
    **{
        f"{name}-replicated{kind}": Store(
            f"{name}-server", REPLICATED, REDIS_CLIENT, name.title(), "two replicas and three sentinels",
            f"{guarantee}; {ONE_PRIMARY}", options, joinings=REDIS_JOININGS, members=3,
            follower="--replicaof {first_address} {first_port}", has_sentinels=True,
        )
        for name in ("redis", "valkey")
        for kind, options, guarantee in (("", ("wait=1",), CONFIRMED), ("-async", (), UNCONFIRMED))
    },
    "kvrocks-replicated": Store(
        "kvrocks", KVROCKS + FEW_OLD_LOGS, REDIS_CLIENT, "kvrocks",
        "two replicas; no WAIT, since it may hang under load",
        f"{UNCONFIRMED}; {ROCKSDB}", joinings=REDIS_JOININGS, members=3, follower="--slaveof '{first_address} {first_port}'",
    ),
    "etcd-replicated": Store(
        "etcd", ETCD, "--target etcd://{hosts}", "etcd", ETCD_WHY, f"{MAJORITY}; {GATEWAY}", ("txn-ops=8192",), members=3
    ),
}  # fmt: skip
STORES = {name: replace(store, name=name) for name, store in _UNNAMED.items()}
KNOWN = {name: description for name, store in STORES.items() if (description := store.description())}
