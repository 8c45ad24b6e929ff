"""Pure: the descriptions that --store takes by name, with the flags that the stores' documents recommend for speed."""

from __future__ import annotations

import shlex
from dataclasses import replace

from bench.launcher.store_description import StoreDescription

# The name of the launcher's own servers, which need no description.
BATCHKV = "batchkv"
BATCHKV_RESP = "--listen {peer_host} --resp-listen {host} --threads {threads}"
REDIS = "--bind {address} --port {port} --protected-mode no --dir {dir} --save '' --appendonly no --io-threads {threads}"
KVROCKS = "--bind {address} --port {port} --dir {dir} --workers {threads}"
GARNET = "--bind {address} --port {port}"
MEMCACHED = "-l {address} -p {port} -m 4096 -t {threads} -R 1000 -u nobody"
ETCD = (
    "--data-dir {dir} --max-txn-ops 8192 --max-request-bytes 16777216 --quota-backend-bytes 8589934592 --auto-compaction-retention 1m "
    "--listen-client-urls http://{host} --advertise-client-urls http://{host} "
    "--listen-peer-urls http://{peer_host} --initial-advertise-peer-urls http://{peer_host}"
)


def _described(name: str, protocol: str, program: str, flags: str) -> StoreDescription:
    return StoreDescription(name, protocol, (program, *shlex.split(flags)))


KNOWN = {
    store.name: store
    for store in (
        replace(_described("batchkv-resp", "redis", "./batchkv-server", BATCHKV_RESP), files=("batchkv-server",)),
        replace(_described("redis", "redis", "redis-server", REDIS), threads=1),
        replace(_described("valkey", "redis", "valkey-server", REDIS), threads=1),
        _described("kvrocks", "redis", "kvrocks", KVROCKS),
        _described("garnet", "redis", "GarnetServer", GARNET),
        _described("memcached", "memcached", "memcached", MEMCACHED),
        _described("etcd", "etcd", "etcd", ETCD + " --initial-cluster default=http://{peer_host}"),
    )
}
