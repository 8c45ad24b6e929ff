"""With their defaults, the programs give nobody more access than the operator gives them."""

from __future__ import annotations

import os
import re
import socket
import ssl
import stat
import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from logged_servers import LONE_MEMBER, Servers, wait_until
from support import CHECKOUT, PROGRAMS, RUN_SECS_MAX, Launcher, run
from test_security import Keys
from test_target_refusals import REDIS, store

pytestmark = pytest.mark.full
OPEN_UMASK = ("sh", "-c", 'umask 022 && exec "$0" "$@"')


def open_to_others(directory: Path) -> list[Path]:
    return [path for path in (directory, *directory.rglob("*")) if path.stat().st_mode & 0o077]


@pytest.mark.parametrize("flags", [(), ("--engine", "lsm"), LONE_MEMBER], ids=["single", "lsm", "member"])
def test_a_new_data_directory_is_private(servers: Servers, tmp_path: Path, flags: tuple) -> None:
    server = servers.start("--data-dir", tmp_path / "data", "--stats-file", tmp_path / "stats.csv", *flags, wrapper=OPEN_UMASK)
    assert server.ask("SET", "key", "secret") == b"+OK\r\n"
    server.kill()
    assert open_to_others(tmp_path / "data") == []
    assert stat.S_IMODE((tmp_path / "stats.csv").stat().st_mode) == 0o644


@pytest.mark.parametrize(
    ("archive", "flags"), [("static", ()), ("lsm", ("--engine", "lsm")), ("assigned", ("--servers", 2)), ("member", ("--cluster",))]
)
def test_an_existing_data_directory_becomes_private(servers: Servers, tmp_path: Path, archive: str, flags: tuple) -> None:
    with tarfile.open(CHECKOUT / f"server/tests/data/ba81260d-{archive}-killed.tar.gz") as files:
        files.extractall(tmp_path / "data", filter="data")
    data = min(tmp_path.rglob("LOCK")).parent
    subprocess.run(["chmod", "-R", "go+rX", data], check=True)
    # The server may refuse the directory for other reasons, such as its assignment.
    command = [PROGRAMS / "batchkv-server", "--listen=127.0.0.1:0", "--data-dir", data, *map(str, flags)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as server:
        server.stdout.readline()
        server.kill()
    assert open_to_others(data) == []


def test_a_directory_with_other_files_keeps_its_mode_and_so_do_they(servers: Servers, tmp_path: Path) -> None:
    shared = tmp_path / "shared"
    shared.mkdir(mode=0o755)
    (shared / "notes.txt").touch(mode=0o644)
    servers.start("--data-dir", shared, wrapper=OPEN_UMASK).kill()
    assert open_to_others(shared) == [shared, shared / "notes.txt"]


def test_links_below_a_data_directory_are_not_followed(servers: Servers, tmp_path: Path) -> None:
    outside = tmp_path / "outside"
    outside.mkdir(mode=0o755)
    (tmp_path / "data/lsm").mkdir(parents=True)
    (tmp_path / "data/lsm/link").symlink_to(outside)
    servers.start("--data-dir", tmp_path / "data").kill()
    assert open_to_others(outside) == [outside]


@pytest.mark.parametrize("flag", ["--stats-file", "--resources-file"])
def test_a_server_replaces_only_its_own_tables(servers: Servers, tmp_path: Path, flag: str) -> None:
    table = tmp_path / "table.csv"
    for _ in range(2):
        servers.start(flag, table).kill()
    mine = "unix_time,temperature\n1,20\n"
    table.write_text(mine)
    command = ["timeout", "60", PROGRAMS / "batchkv-server", "--listen=127.0.0.1:0", flag, table]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (done.returncode, table.read_text()) == (1, mine) and str(table) in done.stderr


@pytest.fixture
def company(tmp_path: Path) -> Path:
    """The files of `Keys`, but a company's CA has signed the server's certificate, and also a stranger's."""
    keys = Keys(tmp_path / "keys").path
    new = "openssl req -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -x509"
    leaf = "-CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
    (keys / "ca.pem").rename(keys / "ours.pem")
    for line in ("-subj /CN=company -keyout ca.key -out ca.pem", *(f"{leaf} -subj /CN={it} -keyout {it}.key -out {it}.pem" for it in ("kv1", "stranger"))):
        subprocess.run(f"{new} {line}".split(), cwd=keys, check=True, capture_output=True)
    return keys


def server_flags(keys: Path) -> list[str]:
    return [f"--tls-cert={keys}/kv1.pem", f"--tls-key={keys}/kv1.key", f"--tls-ca={keys}/ca.pem", f"--auth-file={keys}/users"]


def certificate_flags(keys: Path, name: str) -> list[str]:
    return [f"--tls-ca={keys}/ca.pem", f"--tls-cert={keys}/{name}.pem", f"--tls-key={keys}/{name}.key"]


def test_a_certificate_of_a_company_grants_nothing(servers: Servers, company: Path) -> None:
    put = ("batchkv-client", "put", "key", "value", *certificate_flags(company, "stranger"), "--hosts")
    server = servers.start(*server_flags(company))
    assert "this server has users" in run(*put, server.host, code=1)
    run(*put, server.host, "--token-file", company / "root")
    run(*put, servers.start(*server_flags(company), "--tls-peer-ca", company / "ca.pem").host)


def test_a_member_with_users_needs_a_ca_for_its_peers(servers: Servers, company: Path) -> None:
    member = (*map(str, LONE_MEMBER), *server_flags(company))
    assert "--tls-peer-ca" in run("batchkv-server", "--check", *member, code=1)
    servers.start(*member, "--tls-peer-ca", company / "ca.pem")
    servers.start(*member[:-1])


def test_a_cluster_with_users_takes_no_server_without_them(servers: Servers, tmp_path: Path) -> None:
    keys = Keys(tmp_path / "keys")
    joining = ("--cluster", "--join", servers.start(*LONE_MEMBER, *keys.server).host)
    assert "add --auth-file" in run("batchkv-server", "--listen=127.0.0.1:0", *joining, *keys.server[:-2], code=1)
    servers.start(*joining, *keys.server)
    changing = servers.start(*LONE_MEMBER, *keys.server, "--tls-mode=optional")
    servers.start("--cluster", "--join", changing.host)


@pytest.mark.parametrize("flags", [(), LONE_MEMBER], ids=["single", "member"])
def test_a_restart_does_not_forget_the_users(servers: Servers, tmp_path: Path, flags: tuple) -> None:
    keys = Keys(tmp_path / "keys")
    data = ("--data-dir", tmp_path / "data", *flags)
    for _ in range(2):
        servers.start(*data, *keys.server).kill()
    for forgetful in (keys.server[:-2], (), ("--check",)):
        said = run("batchkv-server", "--listen=127.0.0.1:0", *data, *forgetful, code=1)
        assert "add --auth-file" in said
    Path(said.split()[-1]).unlink()
    servers.start(*data)


def test_a_backup_remembers_the_users(servers: Servers, tmp_path: Path) -> None:
    keys = Keys(tmp_path / "keys")
    servers.start("--data-dir", tmp_path / "data", *keys.server)
    run("batchkv-admin", "backup", tmp_path / "data", tmp_path / "copy")
    assert "add --auth-file" in run("batchkv-server", "--listen=127.0.0.1:0", "--data-dir", tmp_path / "copy", code=1)
    servers.start("--data-dir", tmp_path / "copy", *keys.server)


def test_a_cluster_with_users_takes_no_member_back_without_them(servers: Servers, tmp_path: Path) -> None:
    """A directory of 0.1.3 has no file that remembers the users."""
    keys = Keys(tmp_path / "keys")
    joining = ("--cluster", "--join", servers.start(*LONE_MEMBER, *keys.server).host, "--data-dir", tmp_path / "data")
    servers.start(*joining, *keys.server).kill()
    (tmp_path / "data" / "NEEDS-USERS").unlink()
    assert "the cluster has users" in run("batchkv-server", "--listen=127.0.0.1:0", *joining, *keys.server[:-2], code=1)
    servers.start(*joining, *keys.server)


def test_a_server_with_users_does_not_start_beside_a_member_without_them(servers: Servers, tmp_path: Path) -> None:
    keys = Keys(tmp_path / "keys")
    founder = servers.start(*LONE_MEMBER, *keys.server[:-2])
    joining = ("--cluster", "--join", founder.host)
    refused = ("batchkv-server", "--listen=127.0.0.1:0", *joining, "--data-dir", tmp_path / "data", *keys.server)
    assert "that member has no users" in run(*refused, code=1)
    # These two are half way through the manual's steps, which the founder has missed.
    servers.start(*joining, *keys.server, "--tls-mode", "optional")
    servers.start(*joining, "--data-dir", tmp_path / "data", *keys.server, "--tls-mode", "optional").kill()
    assert "that member has no users" in run(*refused, code=1)


def test_a_member_without_users_learns_that_a_cluster_with_users_is_not_its_own(servers: Servers, tmp_path: Path) -> None:
    keys = Keys(tmp_path / "keys")
    peer = servers.start(*LONE_MEMBER, *keys.server[:-2])
    joining = ("--cluster", "--data-dir", tmp_path / "data", *keys.server[:-2], "--join")
    servers.start(*joining, peer.host).kill()
    stranger = servers.start(*LONE_MEMBER, *keys.server)
    peer.kill()
    assert "belongs to cluster" in run("batchkv-server", "--listen=127.0.0.1:0", *joining, stranger.host, code=1)


def test_an_error_does_not_repeat_a_token_in_the_place_of_its_file(tmp_path: Path) -> None:
    keys = Keys(tmp_path / "keys")
    for tls in (("--tls-ca", keys.path / "ca.pem"), ()):
        command = [PROGRAMS / "batchkv-admin", "--hosts=127.0.0.1:1", *tls, "--token-file", keys.token("root"), "status"]
        said = subprocess.run(command, capture_output=True, text=True, check=False).stderr
        assert "this is a token" in said and keys.token("root") not in said


@pytest.mark.parametrize("mode", [0o644, 0o640])
def test_a_token_makes_its_file_private(tmp_path: Path, mode: int) -> None:
    add = (PROGRAMS / "batchkv-admin", "user", "add", "alice", "read", "--file", tmp_path / "users")
    with (tmp_path / "token").open("w") as token:
        os.chmod(token.fileno(), mode)
        subprocess.run(add, stdout=token, check=True)
    assert open_to_others(tmp_path) == [] and (tmp_path / "token").read_text()


def test_only_our_ca_grants_rights_in_a_file_with_several(servers: Servers, company: Path, tmp_path: Path) -> None:
    ours = Keys(tmp_path / "ours").path
    with (company / "ca.pem").open("a") as bundle:
        bundle.write((ours / "ca.pem").read_text())
    put = ("batchkv-client", "put", "key", "value", "--hosts", servers.start(*server_flags(company)).host)
    run(*put, *certificate_flags(company, "stranger"), code=1)
    run(*put, *certificate_flags(ours, "kv1"), "--tls-ca", company / "ca.pem")


@contextmanager
def logged_in(address: str, keys: Keys, user: str) -> Iterator[ssl.SSLSocket]:
    host, _, port = address.rpartition(":")
    plain = socket.create_connection((host, int(port)), timeout=RUN_SECS_MAX)
    with ssl.create_default_context(cafile=keys.path / "ca.pem").wrap_socket(plain, server_hostname="kv1") as connection:
        connection.sendall(f"AUTH {keys.token(user)}\r\n".encode())
        assert connection.recv(100) == b"+OK\r\n"
        yield connection


@pytest.mark.parametrize("flags", [(), LONE_MEMBER], ids=["single", "member"])
def test_a_reload_closes_the_connections_of_users_who_have_lost_rights(servers: Servers, tmp_path: Path, flags: tuple) -> None:
    keys = Keys(tmp_path / "keys")
    users = keys.path / "users"
    names = ("removed", "lowered", "renewed", "raised", "native")
    for name in names:
        (keys.path / name).touch(mode=0o600)
        (keys.path / name).write_text(run("batchkv-admin", "user", "add", name, "read,write", "--file", users))
    server = servers.start(*keys.server, *flags)
    connections = {name: servers.enter_context(logged_in(server.addresses["redis"], keys, name)) for name in (*names[:-1], "root")}
    load = ("--hosts", server.host, *keys.client("native"), "--records", "100", "--rate", "100", "--warmup-secs", "0", "--secs", "120")
    client = servers.enter_context(subprocess.Popen([PROGRAMS / "batchkv-client", *load], stdout=subprocess.PIPE, text=True))
    servers.callback(client.kill)
    assert any(line.startswith("measuring") for line in client.stdout)

    lines = {line.split()[0]: line.split() for line in users.read_text().splitlines() if not line.startswith("#")}
    del lines["removed"], lines["native"]
    lines["lowered"][2], lines["renewed"][1], lines["raised"][2] = "read", "0" * 64, "read,write,admin"
    (keys.path / "new").write_text("".join(" ".join(line) + "\n" for line in lines.values()))
    (keys.path / "new").replace(users)
    for name in ("removed", "lowered", "renewed"):
        connections[name].settimeout(120)
        assert connections[name].recv(100) == b"", name
    for name in ("raised", "root"):
        connections[name].sendall(b"SET key value\r\n")
        assert connections[name].recv(100) == b"+OK\r\n"
    # A single server's client ends at once. A member's client goes on, and counts the operations that fail.
    assert any(re.search(r" [1-9]\d* errors", line) for line in client.stdout) or client.wait() == 1


def command_lines() -> bytes:
    return subprocess.check_output(["ps", "-e", "-ww", "-o", "args"])


def test_a_password_in_a_configuration_file_is_in_no_command_line(real: Launcher, tmp_path: Path) -> None:
    password = os.urandom(8).hex()
    (tmp_path / "redis.conf").write_text(f"requirepass {password}\n")
    with store(REDIS.replace("redis-server", "redis-server redis.conf"), tmp_path) as address:
        (tmp_path / "run.toml").write_text(f'target = "redis://:{password}@{address}"\n')
        words = ("--config", str(tmp_path / "run.toml"), "--local", "--no-plots", "--records", "100", "--rate", "100", "--warmup-secs", "0")
        with real.running(*words, "--secs", "600", until="measuring"):
            wait_until("the client", real.processes)
            assert password.encode() not in command_lines()
    assert not [path for path in real.logs.rglob("*") if path.is_file() and password.encode() in path.read_bytes()]


@pytest.mark.skipif(os.geteuid() != 0, reason="a node with a public address needs a network namespace, and that needs root")
@pytest.mark.parametrize(
    ("bind", "flags", "address", "code"),
    [
        ("0.0.0.0", "", "11.0.0.1", 1),
        ("0.0.0.0", "--allow-public", "11.0.0.1", 0),
        ("{address}", "", "11.0.0.1", 0),
        ("0.0.0.0", "", "10.0.0.1", 0),
        ("late", "", "11.0.0.1", 1),
    ],
)
def test_a_store_that_strangers_could_reach_gets_no_load(real: Launcher, tmp_path: Path, bind: str, flags: str, address: str, code: int) -> None:
    """The address only exists in the test's own namespace, and nothing connects to it."""
    start = f"redis-server --bind {bind} --port {{port}} --dir {{dir}}"
    if bind == "late":
        second = "until redis-cli -p {port} PING; do :; done; sleep 0.1; redis-server --bind 0.0.0.0 --port {peer} --dir {dir}"
        start = f"sh -c '({second}) & {start.replace(bind, '{address}')}'"
    (tmp_path / "store.toml").write_text(f'protocol = "redis"\ncommand = "{start}"\n')
    words = ("--store", str(tmp_path / "store.toml"), "--local", "--no-plots", "--records", "100", "--operations", "100", "--warmup-secs", "0")
    script = f'ip link set lo up && ip address add {address}/32 dev lo && exec "$@"'
    command = ["unshare", "--net", "sh", "-c", script, "sh", *real.command(*words, *flags.split())]
    done = subprocess.run(command, capture_output=True, text=True, timeout=RUN_SECS_MAX, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    assert ("--allow-public" in done.stderr and "loaded" not in done.stdout) == bool(code)
