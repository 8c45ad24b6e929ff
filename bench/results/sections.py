"""Pure: the measurements of bench/RESULTS.md."""

from __future__ import annotations

from dataclasses import replace

from bench.launcher.other_stores.known_stores import STORES, Store
from bench.results import client_series, run_series, store_series
from bench.results.bridge import BridgeSeries
from bench.results.bug_search import Checks, PlantedBugs
from bench.results.client_series import ClientSeries
from bench.results.generators import SHORT_PIPELINES, GeneratorSeries, Load
from bench.results.known_delays import KNOWN_DELAYS
from bench.results.peaks import Peaks
from bench.results.pictures import Pictures
from bench.results.redis_commands import CommandSeries
from bench.results.run_series import RunSeries
from bench.results.section import Section
from bench.results.store_series import StoreSeries
from bench.results.testbed import Rehearsal
from plots.units import ops_text

# The programs of others, with the command that installs each.
PROGRAMS = {
    "redis-server": "sudo apt-get install redis-server",
    "redis-benchmark": "sudo apt-get install redis-tools",
    "memtier_benchmark": "build it from https://github.com/RedisLabs/memtier_benchmark",
    "valkey-server": "micromamba install --channel conda-forge valkey-server",
    "memcached": "sudo apt-get install memcached",
    "etcd": "sudo apt-get install etcd-server",
    "go": "sudo apt-get install golang-go",
    "chromium": "sudo apt-get install chromium",
}
SINGLE_STORES = "batchkv batchkv-resp redis valkey memcached"
REPLICATED_STORES = "batchkv-replicated redis-replicated etcd-replicated"
SHORT_RUN = "--records 100000 --secs 3 --warmup-secs 1"

M510 = Rehearsal("m510", "-- --testbed m510")
PEAKS = Peaks("peaks", {1024: "members cache", 2560: "members single lsm"})
SHORT_KEYS = StoreSeries("short-keys", SINGLE_STORES, ("--records 1000000 --secs 10",), store_series.speed)
YCSB_KEYS = StoreSeries("ycsb-keys", SINGLE_STORES, ("--records 1000000 --secs 10 --keys user",), store_series.speed)

ONE_SERVER = RunSeries(
    "one-server",
    "--secs 5 --warmup-secs 1",
    {
        "the default load": "",
        "the standard job": "--tasks 128 --batch-size 8192",
        "small batches": "--tasks 8 --batch-size 64",
        "no batches": "--tasks 8 --batch-size 1",
        "many connections": "--tasks 1024 --batch-size 1024 --connections 1024",
        "half writes": "--workload A",
        "TLS": "--tls",
        "a log on disk": "--data-dir DIR",
        "the same without fsync": "--data-dir DIR --sync none",
        "an LSM tree as the engine": "--data-dir DIR --engine lsm",
        "DashMap as the engine": "--engine dashmap",
    },
    run_series.speed,
)

MEMORY = RunSeries(
    "memory",
    "--secs 3 --warmup-secs 1",
    {
        "small values": "--value-bytes 32",
        "the default": "",
        "large values": "--value-bytes 1024",
        "many records": "--records 10000000",
    },
    run_series.memory,
)

REDIS_BENCHMARK = ClientSeries(
    "redis-benchmark",
    "redis-benchmark -r 100000 -d 128 -c 50",
    # The sets come first, so that the gets find their records.
    {
        "sets, long pipelines": "-t set -P 512 -n 3000000",
        "sets, short pipelines": "-t set -P 16 -n 1000000",
        "sets, no pipelines": "-t set -P 1 -n 150000",
        "gets, long pipelines": "-t get -P 512 -n 4000000",
        "gets, short pipelines": "-t get -P 16 -n 1000000",
        "gets, no pipelines": "-t get -P 1 -n 150000",
    },
    {
        "batchkv": STORES["batchkv-resp"],
        "batchkv, one thread": replace(STORES["batchkv-resp"], flags=STORES["batchkv-resp"].flags.replace("{threads}", "1")),
        "Redis": STORES["redis"],
    },
    client_series.redis_benchmark_rate,
    ops_text,
)

REDIS_BENCHMARK_REPLICATED = replace(
    REDIS_BENCHMARK,
    name="redis-benchmark-replicated",
    loads={
        "sets, long pipelines": "-t set -P 512 -n 1000000",
        "sets, short pipelines": "-t set -P 16 -n 200000",
        "sets, no pipelines": "-t set -P 1 -n 30000",
        "gets, long pipelines": "-t get -P 512 -n 3000000",
        "gets, short pipelines": "-t get -P 16 -n 600000",
        "gets, no pipelines": "-t get -P 1 -n 60000",
    },
    stores={"batchkv": STORES["batchkv-resp-replicated"], "Redis": STORES["redis-replicated-async"]},
)

GENERATORS = GeneratorSeries(
    "generators",
    {
        "redis": (Load(1, 1, 40_000), Load(50, 1, 100_000), SHORT_PIPELINES, Load(32, 512, 2_000_000)),
        "batchkv-resp": (Load(50, 16, 1_200_000), Load(32, 512, 4_000_000)),
        "memcached": (Load(50, 1), Load(50, 16)),
    },
)

REDIS_COMMANDS = CommandSeries(
    "redis-commands",
    "--records 100000 --threads 1 --tasks 32 --connections 32 --batch-size 512 --warmup-secs 0",
    {
        "`GET` and `SET`": "--target redis://HOST",
        "`MGET` and `MSET`": "--target redis://HOST --target-options multi",
        "database 1": "--target redis://HOST/1",
        "a time to live": "--target redis://HOST --ttl 1h",
        "only reads, by TLS": "--target rediss://WRITER@HOST --workload C",
        "the same by a read-only user": "--target rediss://READER@HOST --workload C",
    },
)

LIBRARY = ClientSeries(
    "library",
    "batchkv-bench library-load --secs 2",
    {"batches": "--tasks 32 --batch-size 512", "single operations": "--tasks 1024 --batch-size 1"},
    {"one server": STORES["batchkv"], "three replicas": STORES["batchkv-replicated"]},
    client_series.library_rate,
    ops_text,
)


def _with_flags(store: str, flags: str) -> Store:
    return replace(STORES[store], flags=f"{STORES[store].flags} {flags}")


# Redis 8.8.0 refuses a put if its search for a key to evict finds none. The second load leaves its hash table mostly empty,
# so that happens with 5 or 10 samples, and makes the run INVALID. Each further sample lengthens the search.
FULL_CACHE = ClientSeries(
    "full-cache",
    "batchkv-client --cache --workload C --tasks 4 --in-flight 1024 --rate 250000 --warmup-secs 15 --secs 3",
    {"a full cache": "--key-prefix a", "then other keys with larger values": "--key-prefix b --value-bytes 1000"},
    {
        "batchkv": _with_flags("batchkv", "--max-memory 48MiB --when-full evict"),
        **{
            f"{store.title()}, `{policy}`": _with_flags(store, f"--maxmemory 48mb --maxmemory-policy {policy} --maxmemory-samples 32")
            for store in ("redis", "valkey")
            for policy in ("allkeys-lru", "allkeys-lfu")
        },
    },
    client_series.hit_rate,
    lambda share: f"{100 * share:.1f} %",
    # At a fixed rate each run has the same operations.
    rounds=1,
)

# The small loads have full batches, because Redis is fastest with these and its trials do not vary the tasks.
REPLICATED = StoreSeries(
    "replicated",
    f"{REPLICATED_STORES} batchkv-replicated-4 batchkv-replicated-1",
    (SHORT_RUN, f"{SHORT_RUN} --tasks 2 --batch-size 512", f"{SHORT_RUN} --tasks 1 --batch-size 128"),
    store_series.speed,
    ("large", "medium", "small"),
)

FULL_ROUNDS = RunSeries(
    "full-rounds",
    f"--replicas 3 {SHORT_RUN}",
    {
        "the default load": "--warmup-secs 2",
        "the same with logs on disk": "--warmup-secs 2 --data-dir DIR",
    },
    run_series.speed,
)

FAILOVER = StoreSeries(
    "failover",
    f"{REPLICATED_STORES} --event '3s kill leader' --down-after-ms 500",
    # etcd must sustain this rate on two cores, and load its records within seconds.
    ("--workload A --rate 4000 --records 10000",),
    store_series.failover,
)

EVENTS = RunSeries(
    "events",
    "--replicas 3 --workload A --records 100000 --in-flight 16384 --secs 6 --warmup-secs 1",
    {
        "a leader hangs": "--event '1s pause leader 3s'",
        "a leader is stopped": "--event '1s stop leader'",
        "a server joins": "--event '1s add'",
        "a server is drained": "--servers 4 --event '1s drain 1'",
    },
    run_series.pauses,
)

BRIDGE = BridgeSeries(
    "bridge",
    "--tasks 8 --records 100000 --secs 3",
    {"large batches": "--batch-size 1024", "small batches": "--batch-size 128", "no batches": "--batch-size 1"},
    connections=8,
)

CHECKS = Checks(
    "checks", ("tests/stores/single.toml", "tests/stores/raft.toml", "batchkv-replicated", "etcd-replicated", "redis-replicated-async")
)

PICTURES = Pictures(
    "pictures",
    {
        "./run-cluster.sh --replicas 3 --partitions 4 --records 100000 --rate 200000 --secs 20 --event '5s kill leader' --event '10s restart'": {
            "report.png": "latest/report.html",
            "latency-over-time.png": "latest/latency-over-time.png",
        },
        "./run-study.sh sweep 'batch-size=1..4096*8' engine=dashmap,partitioned -- --tasks 4 --secs 2 --warmup-secs 1": {
            "sweep.png": "sweep/throughput-batch-size.png"
        },
        "./run-study.sh knee --p99 5ms -- --store redis --records 100000 --secs 3": {"knee.png": "knee/knee.png"},
        "./run-study.sh check tests/stores/raft.toml --server-args leader-reads-its-copy": {
            "violation.png": "check/*/latest/violation.png"
        },
    },
)

# The sections that need root come first, because sudo may ask for a password.
SECTIONS: tuple[Section, ...] = (
    M510,
    PEAKS,
    SHORT_KEYS,
    YCSB_KEYS,
    GENERATORS,
    REDIS_BENCHMARK,
    REDIS_COMMANDS,
    ONE_SERVER,
    MEMORY,
    FULL_CACHE,
    LIBRARY,
    REPLICATED,
    REDIS_BENCHMARK_REPLICATED,
    FULL_ROUNDS,
    FAILOVER,
    EVENTS,
    KNOWN_DELAYS,
    BRIDGE,
    CHECKS,
    PlantedBugs("planted-bugs", runs=3),
    PICTURES,
)
