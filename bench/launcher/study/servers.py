"""The stores that `stores` starts on this machine, each as its documents recommend for speed. All keep their data in memory."""

from __future__ import annotations

import os
import shlex
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from bench.launcher.errors import LaunchError
from bench.launcher.preflight import local_ports
from bench.launcher.study.members import BatchkvMembers, EtcdMembers, Members, RedisMembers

START_SECS = 30
# The silence after which sentinels act, in their tutorial.
DOWN_AFTER_MILLIS = 5000


@dataclass(frozen=True)
class Store:
    """How a store is started, and how the client reaches it.

    The texts have {port} and {peer}, the ports of a member, {first}, the port of the first one, {hosts} and {peers}, the addresses
    of all, {urls}, the names and peer URLs of all, and {name}, {dir}, {cores} and {threads}.
    """

    program: str
    flags: str
    # Of batchkv-client; the leader is the first of all members.
    client: str
    why: str
    members: int = 1
    # Further flags of all members after the first.
    follower: str = ""
    has_sentinels: bool = False


REDIS = "--bind 127.0.0.1 --port {port} --dir {dir} --save '' --appendonly no --io-threads {threads}"
REDIS_CLIENT = "--target redis://127.0.0.1:{port}"
NO_FILES = "writes no files; I/O threads as redis.conf advises: none below four cores"
# https://redis.io/docs/latest/operate/oss_and_stack/management/replication/ and .../sentinel/
REPLICATED = REDIS + " --repl-diskless-sync-delay 0 --min-replicas-to-write 1 --min-replicas-max-lag 10"
FOLLOWER = "--replicaof 127.0.0.1 {first}"
SENTINEL = """\
port {peer}
bind 127.0.0.1
dir {dir}
sentinel monitor batchkv 127.0.0.1 {first} 2
sentinel down-after-milliseconds batchkv {down_after_millis}
sentinel failover-timeout batchkv 60000
sentinel parallel-syncs batchkv 1
"""
CONFIRMED = "a batch with writes is answered when a replica has it (WAIT 1)"
UNCONFIRMED = "a write is answered before a replica has it"
KVROCKS = "--bind 127.0.0.1 --port {port} --dir {dir} --workers {cores}"
KVROCKS_WHY = "a worker for each core; its files are in memory, too"
CLUSTER = "--cluster --bootstrap --replicas 3 --join {hosts}"
ETCD = (
    "--name {name} --data-dir {dir} --max-txn-ops 8192 --max-request-bytes 16777216 "
    "--listen-client-urls http://127.0.0.1:{port} --advertise-client-urls http://127.0.0.1:{port} "
    "--listen-peer-urls http://127.0.0.1:{peer} --initial-advertise-peer-urls http://127.0.0.1:{peer} "
    "--initial-cluster {urls}"
)
ETCD_CLIENT = "--target etcd://{hosts} --target-options txn-ops=8192 --tasks 8"
ETCD_WHY = "a transaction for each frame of the client, and limits that allow it; eight batches in flight, since more only add latency"
STORES = {
    "batchkv": Store("batchkv-server", "--listen 127.0.0.1:{port}", "--hosts 127.0.0.1:{port}", "the defaults"),
    "batchkv-resp": Store(
        "batchkv-server", "--listen 127.0.0.1:{peer} --resp-listen 127.0.0.1:{port}", REDIS_CLIENT,
        "the same server, over the Redis protocol",
    ),
    "redis": Store("redis-server", REDIS, REDIS_CLIENT, NO_FILES),
    "valkey": Store("valkey-server", REDIS, REDIS_CLIENT, NO_FILES),
    "kvrocks": Store("kvrocks", KVROCKS, REDIS_CLIENT, KVROCKS_WHY),
    "memcached": Store(
        "memcached", "-l 127.0.0.1 -p {port} -m 4096 -t {cores} -R 1000 -u nobody", "--target memcached://127.0.0.1:{port}",
        "-R: by default it yields a pipeline after 20 commands; -m: room for all records",
    ),
    "etcd": Store("etcd", ETCD, ETCD_CLIENT, ETCD_WHY),
    "batchkv-replicated": Store(
        "batchkv-server", "--listen 127.0.0.1:{port} " + CLUSTER, "--hosts {hosts}",
        "three replicas; a write is answered when two of them have it", 3,
    ),
    "batchkv-resp-replicated": Store(
        "batchkv-server", "--listen 127.0.0.1:{port} --resp-listen 127.0.0.1:{peer} " + CLUSTER, "--target redis://{peers}",
        "the same cluster, over the Redis protocol at one member", 3,
    ),
    **{
        f"{name}-replicated{kind}": Store(
            f"{name}-server", REPLICATED, f"--target redis://{{peers}}{options}", f"two replicas and three sentinels; {why}", 3,
            FOLLOWER, has_sentinels=True,
        )
        for name in ("redis", "valkey")
        for kind, options, why in (
            ("", " --target-options wait=1", CONFIRMED),
            ("-async", "", UNCONFIRMED),
        )
    },
    "kvrocks-replicated": Store(
        "kvrocks", KVROCKS, REDIS_CLIENT, f"two replicas; {UNCONFIRMED}, since its WAIT may hang under load; {KVROCKS_WHY}", 3,
        "--slaveof '127.0.0.1 {first}'",
    ),
    "etcd-replicated": Store("etcd", ETCD, ETCD_CLIENT, f"three members; {ETCD_WHY}", 3),
}  # fmt: skip
MEMBERS: dict[str, type[Members]] = {"batchkv-server": BatchkvMembers, "etcd": EtcdMembers}


@dataclass(frozen=True)
class Server:
    """A store that runs."""

    words: list[str]  # flags of batchkv-client
    members: dict[int, subprocess.Popen[bytes]]  # by port
    leader: Callable[[], int | None]  # its port


def installed(name: str) -> bool:
    return STORES[name].program == "batchkv-server" or shutil.which(STORES[name].program) is not None


def described(name: str) -> tuple[str, str]:
    """The command line of a store, and the client's flags, with words in capitals for ports, addresses and files."""
    store, names = STORES[name], ("port", "peer", "hosts", "peers", "urls", "name", "dir")
    values = _common([0], [0]) | {word: word.upper() for word in names}
    return f"{store.program} {store.flags}".format(**values), store.client.format(**values)


@contextmanager
def running(name: str, programs: Path, down_after_millis: int = DOWN_AFTER_MILLIS) -> Iterator[Server]:
    """Starts a store, and ends it after the block."""
    store = STORES[name]
    path = str(programs / store.program if store.program == "batchkv-server" else store.program)
    free = local_ports(2 * store.members)
    ports, peers = free[: store.members], free[store.members :]
    kind: type[Members] = MEMBERS.get(store.program, RedisMembers)
    members = kind(ports, peers if store.has_sentinels else [], programs)
    common = _common(ports, peers) | {"down_after_millis": down_after_millis}
    # In memory, as the other stores' data.
    with tempfile.TemporaryDirectory(prefix="batchkv-store-", dir="/dev/shm") as directory, Processes(directory) as started:
        for port, peer in zip(ports, peers):
            files = Path(directory) / str(port)
            files.mkdir()
            values = common | {"port": port, "peer": peer, "name": f"m{peer}", "dir": files}
            flags = f"{store.flags} {store.follower if started else ''}".format(**values)
            started.start(port, [path, *shlex.split(flags)])
            if store.has_sentinels:
                file = Path(directory) / f"{peer}.conf"
                file.write_text(SENTINEL.format(**values))
                started.start(peer, [path, str(file), "--sentinel"])
        started.wait(lambda: all(map(_listens, ports)))
        if store.members > 1 or store.program == "etcd":
            started.wait(members.are_complete)
        leader = members.leader() if store.members > 1 else ports[0]
        ordered = sorted(ports, key=lambda port: port != leader)
        client = store.client.format(port=ordered[0], **_common(ordered, peers))
        yield Server(client.split(), {port: started[port] for port in ports}, members.leader)


class Processes(dict[int, "subprocess.Popen[bytes]"]):
    """Processes by their ports, which end with the block."""

    def __init__(self, directory: str) -> None:
        super().__init__()
        self._log = Path(directory) / "log"

    def start(self, port: int, command: list[str]) -> None:
        with self._log.open("ab") as output:
            # A session of its own ends with the processes that it forks.
            self[port] = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True
            )

    def wait(self, is_so: Callable[[], bool]) -> None:
        """Returns when a condition holds; raises a LaunchError if it does not come true, or if a process ends."""
        deadline = time.monotonic() + START_SECS
        while time.monotonic() < deadline and all(process.poll() is None for process in self.values()):
            with suppress(OSError, ValueError, LaunchError):
                if is_so():
                    return
            time.sleep(0.05)
        command, said = next(iter(self.values())).args, self._log.read_text(errors="replace")
        raise LaunchError(f"{command!r} does not start:\n{said[-1000:]}")

    def __enter__(self) -> Processes:
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.values():
            end(process, signal.SIGKILL)
            process.wait()


def _common(ports: list[int], peers: list[int]) -> dict[str, object]:
    """The values in the flags of all members."""
    cores = len(os.sched_getaffinity(0))
    hosts, others = (",".join(f"127.0.0.1:{port}" for port in listed) for listed in (ports, peers))
    return {
        "first": ports[0],
        "hosts": hosts,
        "peers": others,
        "urls": ",".join(f"m{peer}=http://127.0.0.1:{peer}" for peer in peers),
        "cores": cores,
        "threads": cores // 2 if cores >= 4 else 1,
    }


def end(process: subprocess.Popen[bytes], number: signal.Signals) -> None:
    """Sends a signal to a member and to the processes that it has forked."""
    with suppress(ProcessLookupError):
        os.killpg(process.pid, number)


def _listens(port: int) -> bool:
    socket.create_connection(("127.0.0.1", port), 1).close()
    return True
