"""Applications with the settings of docs/redis-clients.md survive a kill, a hang and a cut of their member.

The members listen on all addresses of their network namespaces, and have names, TLS and users.
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest
from documents import fenced_block
from logged_servers import Server, Servers, wait_until
from own_machine import OwnMachine, until
from support import PROGRAMS, PROGRAMS_ABSENT, RUN_SECS_MAX, programs_absent, run
from test_redis_clients import Peer
from test_redis_libraries import NODE_MODULES

from bench.launcher.machines.preflight import local_ports

PAGE = "docs/redis-clients.md"
NAMES = ("kv1", "kv2", "kv3")
NETWORK = """set -eu
ip link add bridge type bridge && ip address add 10.9.0.9/24 dev bridge && ip link set bridge up
cp /etc/hosts /run/hosts && mount --bind /run/hosts /etc/hosts
for n in 1 2 3; do
    echo "10.9.0.$n kv$n" >>/etc/hosts
    ip netns add kv$n
    ip link add kv$n type veth peer name eth0 netns kv$n && ip link set kv$n master bridge up
    ip -n kv$n address add 10.9.0.$n/24 dev eth0 && ip -n kv$n link set eth0 up && ip -n kv$n link set lo up
done"""
# The members lose each other. The applications still reach all of them.
CUT = "ip -n kv1 route {0} blackhole 10.9.0.2/31 && for n in 2 3; do ip -n kv$n route {0} blackhole 10.9.0.1; done"
# Each prints when its acknowledged writes began.
PYTHON_WRITES = """
import time
while True:
    began = time.time()
    try:
        store.set("python", began)
        print(began, flush=True)
    except redis.RedisError:
        pass
    time.sleep(0.02)
"""
NODE_WRITES = """
store.on("error", () => {});
(async () => {
    for (;;) {
        const began = Date.now() / 1000;
        await store.set("node", began).then(() => console.log(String(began)), () => {});
        await new Promise((resolve) => setTimeout(resolve, 20));
    }
})();
"""

pytestmark = [pytest.mark.full, pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)]


class Cluster:
    """Three members on a machine of their own. Its commands run in the directory with the keys."""

    def __init__(self, machine: OwnMachine, keys: Path, *more_flags: str) -> None:
        self.machine, self.keys = machine, keys
        machine.run("sh", "-c", NETWORK)
        run("batchkv-admin", "certificates", keys, "--hosts", ",".join(NAMES))
        self.token = run("batchkv-admin", "user", "add", "alice", "read,write", "--file", keys / "users").strip()
        self.reader_token = run("batchkv-admin", "user", "add", "bob", "read", "--file", keys / "users").strip()
        for name in NAMES:
            files = {"tls-cert": f"{name}.pem", "tls-key": f"{name}.key", "tls-ca": "ca.pem", "auth-file": "users"}
            flags = [f"--{flag}={keys / file}" for flag, file in files.items()]
            flags += ["--cluster", "--join=kv1:8080,kv2:8080,kv3:8080", f"--advertise={name}:8080", "--partitions=4"]
            flags += ["--listen=0.0.0.0:8080", "--resp-listen=0.0.0.0:6379", "--sentinel-listen=0.0.0.0:26379", *more_flags]
            # Detached, because nsenter would stop with its child, and never continue.
            detached = ("setsid", "--fork", "ip", "netns", "exec", name)
            machine.start(keys / f"{name}.log", *detached, PROGRAMS / "batchkv-server", *flags).wait()

    def redis_cli(self, name: str, *words: str) -> list[object]:
        return ["redis-cli", "-h", name, "--tls", "--cacert", self.keys / "ca.pem", "--no-auth-warning", "-a", self.token, *words]

    def ask(self, name: str, command: str) -> list[str]:
        return self.machine.run(*self.redis_cli(name, *command.split())).split()

    def wait_for_all(self) -> None:
        for name in NAMES:
            until(lambda name=name: self.machine.succeeds(*self.redis_cli(name, "PING")), "the Redis port")
            until(lambda name=name: self.ask(name, "SENTINEL SENTINELS batchkv").count("sentinel") == 2, "three serving members")

    def signal_first(self, name: str) -> None:
        self.machine.run("pkill", f"-{name}", "--full", "advertise=kv1")

    @contextmanager
    def running(self, *words: object) -> Iterator[subprocess.Popen[str]]:
        """A program that ends with the first of these blocks that ends, or else after the time limit."""
        command = self.machine.command("env", f"--chdir={self.keys}", f"NODE_PATH={NODE_MODULES}", "timeout", RUN_SECS_MAX, *words)
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            try:
                yield process
            finally:
                self.machine.succeeds("pkill", "--exact", "timeout")

    @contextmanager
    def applications(self) -> Iterator[None]:
        """Both libraries, with either port as their sentinel, write at kv1 before the block, and must write again after it."""
        self.wait_for_all()
        python = f"token = {self.token!r}\n" + fenced_block(PAGE, "python", "Sentinel").replace("{}  # ", "") + PYTHON_WRITES
        node = f"const token = {self.token!r};\n" + fenced_block(PAGE, "js").replace("{}; // ", "") + NODE_WRITES
        with ExitStack() as stack:
            applications = [
                stack.enter_context(self.running(*program, source.replace("26379", port)))
                for *program, source in ((sys.executable, "-c", python), ("node", "--eval", node))
                for port in ("26379", "6379")
            ]
            assert all(application.stdout.readline() for application in applications)
            yield
            since = time.time()
            for application in applications:
                assert any(float(began) > since for began in application.stdout), application.args


@pytest.mark.cgroup_v1
@pytest.mark.skipif(
    not (shutil.which("node") and shutil.which("redis-cli") and (NODE_MODULES / "ioredis").exists()),
    reason="needs redis-cli, Node.js 26, and ioredis from ./test.sh --full",
)
def test_applications_survive_their_member(tmp_path: Path) -> None:
    with OwnMachine("sentinel") as machine:
        cluster = Cluster(machine, tmp_path)
        with cluster.applications():
            assert cluster.ask("kv1", "SENTINEL GET-MASTER-ADDR-BY-NAME batchkv") == ["kv1", "6379"]
            cluster.signal_first("STOP")
        cluster.signal_first("CONT")

        cluster.wait_for_all()
        with cluster.running(*cluster.redis_cli("kv1", "SUBSCRIBE", "+switch-master")) as quiet, cluster.applications():
            assert quiet.stdout.readline() == "subscribe\n"
            machine.run("sh", "-c", CUT.format("add"))
            quiet.stdout.read()
            assert quiet.wait() == 1, "the member has not closed the connection"
            assert cluster.ask("kv1", "SENTINEL GET-MASTER-ADDR-BY-NAME batchkv") == []
            assert "role:master" not in cluster.ask("kv1", "INFO")
        machine.run("sh", "-c", CUT.format("delete"))

        with cluster.applications():
            cluster.signal_first("KILL")


@pytest.mark.loaded_cluster
@pytest.mark.cgroup_v1
@pytest.mark.skipif(not shutil.which("redis-cli"), reason="needs redis-cli")
def test_only_a_writer_flushes_the_scripts_of_other_members(tmp_path: Path) -> None:
    with OwnMachine("scripts") as machine:
        cluster = Cluster(machine, tmp_path)
        cluster.wait_for_all()
        (sha,) = cluster.ask("kv1", "SCRIPT LOAD return")
        for token, exists in ((cluster.reader_token, "1"), (cluster.token, "0")):
            assert cluster.ask("kv2", f"-a {token} SCRIPT FLUSH") == ["OK"]
            assert cluster.ask("kv1", f"SCRIPT EXISTS {sha}") == [exists]


def subscriber(member: Server) -> Peer:
    wait_until("the other members", lambda: member.ask("SENTINEL", "SENTINELS", "batchkv").count(b"runid") >= 2)
    peer = member.connect()
    assert peer.ask("SUBSCRIBE", "+switch-master").endswith(b":1\r\n")
    return peer


def test_members_tell_subscribers_of_a_death(servers: Servers) -> None:
    first, second, _ = servers.three("--partitions", 1)
    with closing(subscriber(second)) as peer:
        first.kill()
        addresses = " ".join(member.addresses["redis"].replace(":", " ") for member in (first, second))
        assert any(f"batchkv {addresses}".encode() in message for message in iter(peer.reply, b""))
        assert peer.ask("PING") == b"*2\r\n$4\r\npong\r\n$0\r\n\r\n"


def test_a_draining_member_names_another_and_lets_a_transaction_end(servers: Servers) -> None:
    first = servers.start("--cluster", "--bootstrap", "--replicas", 1, "--partitions", 2)
    second = servers.start("--cluster", "--join", first.host)
    first.wait_for_whole_cluster()
    run("batchkv-admin", "--hosts", first.host, "pause-moves")

    def primary() -> str:
        return b":".join(first.ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "batchkv").split()[2::2]).decode()

    wait_until("the first member", lambda: primary() == first.addresses["redis"])
    with closing(first.connect()) as idle, closing(first.connect()) as busy:
        assert idle.ask("PING") == b"+PONG\r\n" and busy.ask("MULTI") == b"+OK\r\n"
        with subprocess.Popen([PROGRAMS / "batchkv-admin", "--hosts", second.host, "drain", first.host]) as drain:
            try:
                assert idle.reply() == b""
                assert [busy.ask("INCR", "k"), busy.ask("EXEC"), busy.reply()] == [b"+QUEUED\r\n", b"*1\r\n:1\r\n", b""]
                wait_until("the second member", lambda: primary() == second.addresses["redis"])
                assert b"slave" in first.ask("ROLE") and first.ask("GET", "k") == b"$1\r\n1\r\n"
            finally:
                drain.kill()


@pytest.mark.skipif(not shutil.which("haproxy", path=f"{os.environ['PATH']}:/usr/sbin"), reason="needs haproxy")
def test_the_load_balancer_of_the_page_follows_a_hang_and_a_kill(servers: Servers, tmp_path: Path) -> None:
    members = servers.three("--partitions", 4)
    (port,) = local_ports(1)
    settings = fenced_block(PAGE, "haproxy").replace(":7379", f":{port}")
    (tmp_path / "haproxy.cfg").write_text(re.sub(r"kv(\d):6379", lambda it: members[int(it[1]) - 1].addresses["redis"], settings))

    def writes_at(member: Server) -> bool:
        try:
            with closing(Peer(("127.0.0.1", port))) as peer:
                return peer.ask("SET", "k", 1) == b"+OK\r\n" and b"process_id:%d\r" % member.process.pid in peer.ask("INFO")
        except ConnectionError:
            return False

    with ExitStack() as running:
        command = ["haproxy", "-f", tmp_path / "haproxy.cfg"]
        proxy = running.enter_context(subprocess.Popen(command, env={"PATH": f"{os.environ['PATH']}:/usr/sbin"}))
        running.callback(proxy.kill)
        for fault in (signal.SIGSTOP, signal.SIGKILL):
            wait_until("the first member", lambda: writes_at(members[0]))
            members[0].process.send_signal(fault)
            wait_until("another member", lambda: any(map(writes_at, members[1:])))
            members[0].process.send_signal(signal.SIGCONT)
