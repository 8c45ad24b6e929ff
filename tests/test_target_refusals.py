"""Real stores as people run them: with limits, logins and certificates from `openssl`."""

from __future__ import annotations

import json
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from own_machine import until
from support import ANSWERS, PROGRAMS, PROGRAMS_ABSENT, RUN_SECS_MAX, programs_absent

from bench.launcher.machines.preflight import local_ports

pytestmark = [pytest.mark.full, pytest.mark.skipif(programs_absent(), reason=PROGRAMS_ABSENT)]
SHORT = f"--records 2000 --tasks 4 --batch-size 64 {' '.join(ANSWERS)}"
MEMCACHED = "memcached -l 127.0.0.1 -p {port} -u root"
REDIS = "redis-server --bind 127.0.0.1 --port {port}"
ETCD = (
    "etcd --listen-client-urls http://127.0.0.1:{port} --advertise-client-urls http://127.0.0.1:{port} "
    "--listen-peer-urls http://127.0.0.1:{peer}"
)


@contextmanager
def store(command: str, directory: Path, port: int | None = None) -> Iterator[str]:
    """Runs a store in a directory, and yields its address."""
    free, peer = local_ports(2)
    port = port or free
    words = command.format(port=port, peer=peer).split()
    if not shutil.which(words[0]):
        pytest.skip(f"{words[0]} is not installed")

    def listens() -> bool:
        with socket.socket() as connection:
            return connection.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen(words, cwd=directory, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
        try:
            until(listens, words[0])
            yield f"127.0.0.1:{port}"
        finally:
            server.kill()


def client(line: str, code: int | None = 0, stdin: str = "") -> str:
    """All that the client prints. No test's password may be in it."""
    command = [str(PROGRAMS / "batchkv-client"), *line.split()]
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=RUN_SECS_MAX, check=False)
    said = done.stdout + done.stderr
    assert code in (None, done.returncode), said
    assert "sesame" not in said
    return said


@pytest.mark.parametrize(
    "words",
    [
        "--target mongo://me:sesame@kv1",
        "--target redis://:sesame%@kv1",
        "--target redis://:sesame",
        "--target redis://:open sesame@kv1",
        "--target redis://kv1/0?password=sesame",
        "--hosts redis://:sesame,a@kv1:1",
        "--hosts me:sesame@kv1:1",
        "--targt=redis://:sesame@kv1",
        "redis://:a/sesame@kv1",
        "--target redis://kv1 --target-options redis://:sesame@kv1",
    ],
)
def test_a_usage_error_has_no_password(words: str) -> None:
    client(f"--check {words}", code=2)


@pytest.mark.parametrize("command", [MEMCACHED, REDIS])
def test_joined_gets_pass_all_checks(command: str, tmp_path: Path) -> None:
    with store(command, tmp_path) as address:
        target = f"--target {command.split()[0].removesuffix('-server')}://{address} --target-options multi"
        client(f"{SHORT} {target} --workload A --audit --check-linearizability 1 --output {tmp_path}/a")
        client(f"{SHORT} {target} --mix read=0.5,update=0.3,insert=0.1,delete=0.1 --chooser latest")
    assert json.loads((tmp_path / "a/summary.json").read_text())["flags"]["target-options"] == "multi"


def test_memcached_has_a_login_and_keeps_a_record_after_an_oversized_put(tmp_path: Path) -> None:
    (tmp_path / "users").write_text("me:sesame\n")
    with store(f"{MEMCACHED} -Y users", tmp_path) as address:
        assert "unauthenticated" in client(f"get k --target memcached://{address}", 1)
        complaint = client(f"{SHORT} --target memcached://{address}", 1)
        assert "USER:PASSWORD" in complaint and "The store must" not in complaint
        assert "authentication failure" in client(f"get k --target memcached://me:sesame2@{address}", 1)
        target, longest = f"--target memcached://me:sesame@{address}", "v" * (2**20 - 60)
        client(f"put k - {target}", stdin=longest)
        assert "raise its -I" in client(f"put k - {target}", 1, longest + "v")
        assert len(client(f"get k {target}")) == len(longest)


@pytest.mark.parametrize(("flags", "reason"), [("--maxmemory 1", "OOM command"), ("--replicaof 127.0.0.1 0", "READONLY")])
def test_redis_says_why_it_refuses(flags: str, reason: str, tmp_path: Path) -> None:
    with store(f"{REDIS} --requirepass sesame {flags}", tmp_path) as address:
        target = f"--target redis://:sesame@{address}"
        assert f'refused: it answers "{reason}' in client(f"put k v {target}", 1)
        assert reason in client(f"{SHORT} {target} --output {tmp_path}/run", 1)
    assert not [file for file in (tmp_path / "run").iterdir() if b"sesame" in file.read_bytes()]


def test_a_wrong_address_is_not_blamed_on_the_store(tmp_path: Path) -> None:
    with store(REDIS, tmp_path) as primary:
        monitors = [f"sentinel monitor {name} {primary.replace(':', ' ')} 1\n" for name in "ab"]
        (tmp_path / "sentinel.conf").write_text("".join(monitors))
        with store("redis-server sentinel.conf --sentinel --bind 127.0.0.1 --port {port}", tmp_path) as address:
            for scheme, cure in (("redis", "name one of them"), ("rediss", "--tls-ca FILE")):
                complaint = client(f"{SHORT} --target {scheme}://{address}", 1)
                assert cure in complaint and "The store must" not in complaint


def test_etcd_says_that_a_transaction_is_too_long(tmp_path: Path) -> None:
    # On a busy machine the records load in smaller batches, and would fill a small quota before any batch is too long.
    with store(ETCD, tmp_path) as address:
        target = f"--target etcd://{address}"
        until(lambda: "there is no key" in client(f"get k {target}", None), "etcd's leader")
        too_long = f"{SHORT} {target} --target-options txn-ops=200 --batch-size 200 --value-bytes 32"
        assert "too many operations" in client(too_long, 1)
        # A store that has a record is read first, and that fails in the same way.
        client(f"put k v {target}")
        assert "too many operations" in client(too_long, 2)


def test_etcd_warns_of_its_quota_and_says_that_it_is_full(tmp_path: Path) -> None:
    with store(f"{ETCD} --quota-backend-bytes 104858", tmp_path) as address:
        target = f"--target etcd://{address}"
        until(lambda: "there is no key" in client(f"get k {target}", None), "etcd's leader")
        said = client(f"{SHORT} {target} --records 20000", 1)
        assert "its quota is 0.1 MiB" in said
        assert "database space exceeded" in said
        # etcd may apply a transaction before it answers with this error.
        assert "it is unknown whether" in client(f"put k v {target}", 1)


@pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is not installed")
@pytest.mark.parametrize("protocol", ["TLSv1.2", "TLSv1.3"])
@pytest.mark.parametrize("certificate", ["ca", "signed"])
def test_a_certificate_with_only_a_common_name(protocol: str, certificate: str, tmp_path: Path) -> None:
    new = "req -newkey rsa:2048 -nodes -subj /CN=kv1"
    for line in (
        f"{new} -x509 -keyout ca.key -out ca.pem",
        f"{new} -x509 -keyout other.key -out other.pem",
        f"{new}/O=servers -keyout signed.key -out request",
        "x509 -req -in request -CA ca.pem -CAkey ca.key -CAcreateserial -out signed.pem",
    ):
        subprocess.run(["openssl", *line.split()], cwd=tmp_path, capture_output=True, check=True)
    files = f"--tls-cert-file {certificate}.pem --tls-key-file {certificate}.key --tls-protocols {protocol}"
    with store(f"{REDIS} --port 0 --tls-port {{port}} --tls-auth-clients no {files}", tmp_path) as address:
        put = f"put k v --target rediss://{address} --tls-ca {tmp_path}"
        assert 'its common name is "kv1"' in client(f"{put}/ca.pem", 1)
        assert "does not list kv2" in client(f"{put}/ca.pem --target-options tls-name=kv2", 1)
        assert "not signed by the authority" in client(f"{put}/other.pem --target-options tls-name=kv1", 1)
        client(f"{put}/ca.pem --target-options tls-name=kv1")


@pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is not installed")
@pytest.mark.parametrize("options", ["tls-name=kv1", "tls-name=kv1,multi"])
def test_memcached_answers_pipelines_of_several_tls_records(options: str, tmp_path: Path) -> None:
    line = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=kv1 -keyout key -out pem"
    subprocess.run(line.split(), cwd=tmp_path, capture_output=True, check=True)
    with store(f"{MEMCACHED} -Z -o ssl_chain_cert=pem,ssl_key=key", tmp_path) as address:
        target = f"--target memcacheds://{address} --tls-ca {tmp_path}/pem --target-options {options}"
        client(f"{SHORT} {target} --records 20000 --batch-size 512 --workload A")


@pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is not installed")
@pytest.mark.parametrize(
    ("words", "is_self_signed", "refusal"),
    [
        ("-multivalue-rdn -subj /O=x+CN=kv1", True, None),
        ("-subj /CN=kv1 -addext extendedKeyUsage=serverAuth", True, None),
        ("-subj /CN=kv1 -addext extendedKeyUsage=clientAuth", True, "lacks the extended key usage serverAuth"),
        ("-subj /CN=kv1 -addext 1.2.3.4=critical,DER:05:00", True, "CriticalExtension"),
        ("-subj /CN=kv1 -sha512", True, "ECDSA and SHA-512"),
        ("-subj /CN=kv1 -sha512 -addext basicConstraints=CA:false", False, "ECDSA and SHA-512"),
    ],
)
def test_a_certificate_is_refused_for_its_true_reason(words: str, is_self_signed: bool, refusal: str | None, tmp_path: Path) -> None:
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    signer = "" if is_self_signed else "-CA ca.pem -CAkey ca.key"
    for line in (f"{new} -subj /CN=ca -keyout ca.key -out ca.pem", f"{new} {words} {signer} -keyout key -out pem"):
        subprocess.run(line.split(), cwd=tmp_path, capture_output=True, check=True)
    with store(f"{REDIS} --port 0 --tls-port {{port}} --tls-auth-clients no --tls-cert-file pem --tls-key-file key", tmp_path) as address:
        authority = tmp_path / ("pem" if is_self_signed else "ca.pem")
        said = client(f"put k v --target rediss://{address} --tls-ca {authority} --target-options tls-name=kv1", int(bool(refusal)))
    assert (refusal or "") in said


@pytest.mark.parametrize("options", ["", "--target-options multi"])
@pytest.mark.parametrize(("scheme", "command"), [("redis", REDIS), ("memcached", MEMCACHED)])
def test_stores_behind_a_proxy_are_measured(scheme: str, command: str, options: str, tmp_path: Path) -> None:
    port, statistics = local_ports(2)
    with store(command, tmp_path) as first, store(command, tmp_path) as second:
        pool = f"pool:\n  listen: 127.0.0.1:{port}\n  redis: {str(scheme == 'redis').lower()}\n"
        (tmp_path / "pool.yml").write_text(f"{pool}  servers:\n   - {first}:1\n   - {second}:1\n")
        with store(f"nutcracker -c pool.yml -a 127.0.0.1 -s {statistics}", tmp_path, port) as proxy:
            said = client(f"{SHORT} --target {scheme}://{proxy} {options} --workload A --audit --check-linearizability 1 --details")
            client(f"{SHORT} --target {scheme}://{proxy} {options} --mix read=0.5,cas=0.5")
            if scheme == "redis":
                assert "needs the command WAIT" in client(f"{SHORT} --target redis://{proxy} --target-options wait=1", 1)
    assert "Not checked: evictions" in said
    assert "does not take" not in said


def test_the_properties_of_a_binding_name_the_store(tmp_path: Path) -> None:
    with store(f"{REDIS} --requirepass sesame@", tmp_path) as address:
        binding = f"-p redis.host=127.0.0.1 -p redis.port={address.partition(':')[2]} -p redis.password=sesame@"
        said = client(f"{binding} -p recordcount=100 -p operationcount=100 -threads 4 -s")
    assert f"connected to redis://{address}" in said
    assert "at most 4 in flight" in said


@pytest.mark.parametrize(
    ("server_flags", "flags", "words"),
    [
        ("--maxclients 12", "--connections 20", "max number of clients reached"),
        ("--rename-command EVAL GONE", "--mix read=0.5,cas=0.5", "cas needs the command EVAL"),
        ("--user default on nopass allkeys +@all -@scripting", "--mix read=0.5,cas=0.5", "cas needs the command EVAL"),
        ("--rename-command DEL GONE", "--mix read=0.5,delete=0.5", "delete needs the command DEL"),
    ],
)
def test_an_impossible_run_is_refused_before_the_load(server_flags: str, flags: str, words: str, tmp_path: Path) -> None:
    with store(f"{REDIS} {server_flags}", tmp_path) as address:
        said = client(f"{SHORT} --target redis://{address} {flags}", 1)
    assert words in said and "batchkv server" not in said and "loaded" not in said


def test_a_scan_of_another_store_is_refused() -> None:
    assert "without --ttl" in client("scan a --target redis://127.0.0.1:1", 1)
