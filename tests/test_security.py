"""Servers with TLS and users: other people's clients, and a running cluster that gets both."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import ssl
import subprocess
import time
from pathlib import Path

import grpc
import pytest
from documents import fenced_block
from restarts import Cluster, judge, load
from support import PACED, PROGRAMS, PROGRAMS_ABSENT, RUN_SECS_MAX, SHORT, programs_absent, run

from bench.launcher.machines.preflight import local_ports

pytestmark = [pytest.mark.full, pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)]

# Each phase of the change restarts three servers.
PHASE_SECS = 20


class Keys:
    """The files of a cluster, as docs/security.md makes them."""

    def __init__(self, directory: Path) -> None:
        self.path = directory
        run("batchkv-admin", "certificates", directory, "--hosts", "kv1")
        for name, roles in (("root", "read,write,admin"), ("reader", "read"), ("prometheus", "metrics")):
            token = run("batchkv-admin", "user", "add", name, roles, "--file", directory / "users")
            (directory / name).touch(mode=0o600)
            (directory / name).write_text(token)

    def token(self, name: str) -> str:
        return (self.path / name).read_text().strip()

    @property
    def server(self) -> list[str]:
        files = {"--tls-cert": "kv1.pem", "--tls-key": "kv1.key", "--tls-ca": "ca.pem", "--auth-file": "users"}
        return [str(word) for flag, name in files.items() for word in (flag, self.path / name)]

    def client(self, name: str) -> list[str]:
        return ["--tls-ca", str(self.path / "ca.pem"), "--token-file", str(self.path / name)]


def output(*words: object, said: str = "") -> str:
    """What a program prints, on both outputs, whatever its exit code."""
    done = subprocess.run(
        [str(word) for word in words],
        input=said,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=RUN_SECS_MAX,
        check=False,
    )
    return done.stdout


def test_the_first_lines_of_the_manual_lock_one_server(tmp_path: Path) -> None:
    *making, serving = fenced_block("docs/security.md", "sh", "batchkv-server").splitlines()
    putting = fenced_block("docs/security.md", "sh", "batchkv-client")
    place = {"cwd": tmp_path, "env": os.environ | {"PATH": f"{PROGRAMS}:{os.environ['PATH']}"}, "text": True}
    subprocess.run(["sh", "-ec", "\n".join(making)], check=True, timeout=RUN_SECS_MAX, **place)
    with subprocess.Popen([*serving.split(), "--listen", "127.0.0.1:0"], stdout=subprocess.PIPE, **place) as server:
        try:
            address = "localhost:" + server.stdout.readline().strip().rpartition(":")[2]
            subprocess.run(putting.replace("localhost:8080", address).split(), check=True, timeout=RUN_SECS_MAX, **place)
            stranger = ("batchkv-client", "--hosts", address, "--tls-ca", tmp_path / "keys/ca.pem", "get", "fruit")
            assert "this server has users" in run(*stranger, code=1)
            assert run(*stranger, "--token-file", tmp_path / "root.token") == "apple"
        finally:
            server.terminate()


@pytest.mark.skipif(not all(map(shutil.which, ("openssl", "redis-cli", "curl"))), reason="needs openssl, redis-cli, curl")
def test_other_clients_get_in_by_tls_and_token(tmp_path: Path) -> None:
    keys = Keys(tmp_path / "keys")
    ports = [f"--{name}-listen=127.0.0.1:0" for name in ("resp", "http", "grpc", "metrics")]
    command = [PROGRAMS / "batchkv-server", "--listen", "127.0.0.1:0", *ports, *keys.server]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        try:
            where = dict(server.stdout.readline().split() for _ in (*ports, "ready"))
            native, redis, http, rpc, metrics = map(where.get, ("ready", "redis", "http", "grpc", "metrics"))
            run("batchkv-client", "--hosts", native, *keys.client("root"), "put", "fruit", "apple")
            refused = run("batchkv-client", "--hosts", native, *keys.client("reader"), "put", "fruit", "pear", code=1)
            assert "role write" in refused

            ca = keys.path / "ca.pem"
            shown = output("openssl", "s_client", "-connect", native, "-CAfile", ca, "-verify_return_error", "-brief")
            assert "TLSv1.3" in shown and "Verification: OK" in shown
            assert "alert" in output("openssl", "s_client", "-connect", native, "-tls1_2")

            port = redis.rpartition(":")[2]
            cli = ("redis-cli", "-h", "127.0.0.1", "-p", port, "--tls", "--cacert", ca)
            login = f"AUTH {keys.token('reader')}\n"
            assert output(*cli, said=f"GET fruit\n{login}GET fruit\nSET fruit pear\n").split("\n")[:4] == [
                "NOAUTH Authentication required.", "", "OK", "apple",
            ]  # fmt: skip
            assert "NOPERM" in output(*cli, said=f"{login}SET fruit pear\n")
            assert "WRONGPASS" in output(*cli, said="AUTH wrong\n")

            curl = ("curl", "--silent", "--show-error", "--cacert", ca)
            url = f"{http}/v1/keys/fruit"
            reader = ("--oauth2-bearer", keys.token("reader"))
            assert output(*curl, *reader, url) == "apple"
            assert "authorization: Bearer" in output(*curl, url)
            assert "role write" in output(*curl, *reader, "-X", "DELETE", url)
            assert "use https" in output("curl", "--silent", url.replace("https", "http"))
            assert "batchkv_server_failed_logins_total 1" in output(*curl, *reader, metrics)
            scraper = ("--oauth2-bearer", keys.token("prometheus"))
            assert "batchkv_server" in output(*curl, *scraper, metrics)
            assert "apple" not in output(*curl, *scraper, url)
            assert output(*cli, said=f"AUTH {keys.token('prometheus')}\nINFO\n").startswith("OK\nNOAUTH")
            assert "batchkv_server" not in output(*curl, metrics)
            assert output(*curl, metrics.replace("metrics", "ready")) == "ready\n"

            trusted = grpc.ssl_channel_credentials(ca.read_bytes())
            with grpc.secure_channel(rpc, trusted) as channel:
                get = channel.unary_unary("/batchkv.v1.RawKV/RawGet")
                bearer = (("authorization", f"Bearer {keys.token('reader')}"),)
                assert b"apple" in get(b"\x12\x05fruit", metadata=bearer)
                with pytest.raises(grpc.RpcError) as error:
                    get(b"\x12\x05fruit")
                assert error.value.code() == grpc.StatusCode.UNAUTHENTICATED
        finally:
            server.terminate()


def test_clients_with_certificates_talk_to_each_other_by_tls(tmp_path: Path) -> None:
    keys = Keys(tmp_path / "keys")
    own = (*keys.client("root"), "--tls-cert", keys.path / "kv1.pem", "--tls-key", keys.path / "kv1.key")
    command = [PROGRAMS / "batchkv-server", "--listen", "127.0.0.1:0", *keys.server]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        try:
            barrier = f"127.0.0.1:{local_ports(1)[0]}"
            words = ("--hosts", server.stdout.readline().split()[1], "--barrier", barrier, *SHORT, *PACED)
            first = [PROGRAMS / "batchkv-client", *words, *own, "--client", "0/2", "--metrics-listen", "127.0.0.1:0"]
            with subprocess.Popen(first, stdout=subprocess.PIPE, text=True) as client:
                refused = run("batchkv-client", *words, *keys.client("root"), "--client", "1/2", code=1)
                assert "give each client one with --tls-cert" in refused
                run("batchkv-client", *words, *own, "--client", "1/2")
                assert "metrics https://" in client.stdout.read()
            assert client.returncode == 0
        finally:
            server.terminate()


def test_members_use_one_authority_for_clients_and_another_for_peers(tmp_path: Path) -> None:
    keys, peers = Keys(tmp_path / "keys"), Keys(tmp_path / "peers").path
    files = {"--tls-peer-cert": "kv1.pem", "--tls-peer-key": "kv1.key", "--tls-peer-ca": "ca.pem"}
    cluster = Cluster(PROGRAMS, tmp_path, 3, [*keys.server, *(f"{flag}={peers / name}" for flag, name in files.items())])
    cluster.access = keys.client("root")
    config = tmp_path / "client.toml"
    config.write_text(f"hosts = {cluster.hosts}\ntls-ca = '{keys.path}/ca.pem'\ntoken-file = '{keys.path}/root'")
    try:
        for number in range(cluster.servers):
            cluster.start(number)
        cluster.wait()
        run("batchkv-client", "--config", config, "put", "fruit", "apple")
        assert run("batchkv-client", "get", "fruit", "--config", config) == "apple"
        status = ("batchkv-admin", "--config", config, "status")
        run(*status, "--tls-cert", peers / "kv1.pem", "--tls-key", peers / "kv1.key")
        run(*status, "--tls-cert", keys.path / "kv1.pem", "--tls-key", keys.path / "kv1.key", code=1)
        assert "absent" in run("batchkv-client", "--config", config, "--token-file", tmp_path / "absent", "--check", code=1)
    finally:
        cluster.kill()


def change(cluster: Cluster, flags: list[str], output: Path) -> str:
    """Restarts the servers with other flags, one after the other and under load."""
    client = load(cluster, output, PHASE_SECS)
    try:
        cluster.flags = flags
        for number in range(cluster.servers):
            cluster.end([number], signal.SIGTERM)
            time.sleep(0.2)
            cluster.start(number)
            cluster.wait()
        return judge(client, output)
    finally:
        client.kill()


@pytest.mark.loaded_cluster
def test_a_running_cluster_gets_tls_and_users_without_a_failed_operation(tmp_path: Path) -> None:
    keys = Keys(tmp_path / "keys")
    cluster = Cluster(PROGRAMS, tmp_path, 3, [])
    try:
        for number in range(cluster.servers):
            cluster.start(number)
        cluster.wait()
        change(cluster, [*keys.server, "--tls-mode", "optional"], tmp_path / "plain")
        cluster.access = keys.client("root")
        change(cluster, keys.server, tmp_path / "tls")
        cluster.admin("verify")
        plain = run("batchkv-admin", "--hosts", cluster.hosts[0], "status", code=1)
        assert "this server speaks TLS only" in plain
    finally:
        cluster.kill()


def encoded(lines: list[str]) -> bytes:
    commands = [line.split() for line in lines]
    return "".join(f"*{len(words)}\r\n" + "".join(f"${len(word)}\r\n{word}\r\n" for word in words) for words in commands).encode()


def test_a_readers_pipeline_has_its_reads_and_none_of_its_writes(tmp_path: Path) -> None:
    keys = Keys(tmp_path / "keys")
    reads = {"GET k": ["$1", "7"], "MGET k none k": ["*3", "$1", "7", "$-1", "$1", "7"], "EXISTS k": [":1"]}
    writes = ["SET k 8", "SET k 8 EX 99", "MSET k 8", "DEL k", "INCR k", "GETDEL k"]
    lines = [line for first in [*reads, *writes] for second in [*reads, *writes] for line in (first, second)]
    stream = encoded([f"AUTH {keys.token('root')}", "SET k 7", f"AUTH {keys.token('reader')}", *lines, "QUIT"])
    expected = [*["+OK"] * 3, *(reply for line in lines for reply in reads.get(line, ["-NOPERM"])), "+OK"]
    command = [PROGRAMS / "batchkv-server", "--listen", "127.0.0.1:0", "--resp-listen", "127.0.0.1:0", *keys.server]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        try:
            host, port = dict(server.stdout.readline().split() for _ in range(2))["redis"].split(":")
            context = ssl.create_default_context(cafile=keys.path / "ca.pem")
            for piece_bytes in (1, 37, len(stream)):
                with context.wrap_socket(socket.create_connection((host, port), timeout=60), server_hostname=host) as tls:
                    for at in range(0, len(stream), piece_bytes):
                        tls.sendall(stream[at : at + piece_bytes])
                    with tls.makefile() as replies:
                        assert [reply.split()[0] for reply in replies] == expected
        finally:
            server.kill()
