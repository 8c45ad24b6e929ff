"""The server's log: its formats and filters, its bounds, and what it must not show."""

from __future__ import annotations

import json
import shutil
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from conformance.deployments import create_credentials
from logged_servers import LONE_MEMBER, Server, Servers, wait_until
from redis import AuthenticationError, Redis, ResponseError
from support import SHORT, Launcher, run


def events(server: Server) -> list[dict]:
    return [json.loads(line) for line in server.log.read_text().split("\n")[:-1]]


@pytest.mark.parametrize(
    ("flags", "variable", "sources"),
    [
        ([], "", {"batchkv"}),
        ([], "error", set()),
        ([], "openraft=info", {"batchkv", "openraft"}),
        (["--log-filter", "off,openraft=info"], "info", {"openraft"}),
        ([], "h2=loud", {"batchkv"}),
    ],
)
def test_the_flag_and_the_variable_choose_the_events(servers: Servers, flags: list[str], variable: str, sources: set[str]) -> None:
    logged = events(servers.start(*LONE_MEMBER, "--log-format=json", *flags, RUST_LOG=variable))
    assert all(event.keys() == {"timestamp", "level", "target", "message"} for event in logged)
    assert {event["target"].replace("::", "_").partition("_")[0] for event in logged} == sources
    assert any("RUST_LOG is ignored" in event["message"] for event in logged) == (variable == "h2=loud")


def test_no_filter_hides_why_a_server_ends(servers: Servers) -> None:
    said = run("batchkv-server", "--listen", servers.start().host, "--log-format=json", "--log-filter=off", code=1)
    assert "cannot listen" in json.loads(said)["message"]


@pytest.mark.skipif(shutil.which("curl") is None, reason="curl is not installed: apt-get install curl")
def test_the_fullest_log_has_no_token_and_no_value(servers: Servers, tmp_path: Path) -> None:
    files = create_credentials(tmp_path / "credentials")
    names = {"tls-cert": "kv1.pem", "tls-key": "kv1.key", "tls-ca": "ca.pem", "auth-file": "users"}
    flags = [f"--{flag}={files / name}" for flag, name in names.items()]
    server = servers.start(*LONE_MEMBER, *flags, RUST_LOG="trace,openraft,rustls,hyper,h2")
    token = (files / "root").read_text().strip()
    url = f"rediss://{server.addresses['redis'].rpartition('/')[2]}?ssl_cert_reqs=none"
    with closing(Redis.from_url(url, username="root", password=token)) as client:
        assert client.set("key", "a-secret")
        with pytest.raises(ResponseError):
            client.eval("error(ARGV[1])", 0, "a-secret")
        with pytest.raises(AuthenticationError):
            client.auth(token, "reader")
    # gRPC shares the code of HTTP/2.
    for version in ("--http1.1", "--http2"):
        put = ["-X", "PUT", "-d", "a-secret", f"https://{server.addresses['http'].rpartition('/')[2]}/v1/keys/key"]
        subprocess.run(["curl", "-fsk", "--noproxy", "*", version, "-H", f"Authorization: Bearer {token}", *put], check=True)
    log = server.log.read_text()
    assert "DEBUG openraft" in log
    for secret in (token, "a-secret"):
        assert all(form not in log for form in (secret, secret.encode().hex(), str(list(secret.encode()))[1:-1]))


@pytest.mark.full
def test_a_dead_member_is_reported_in_our_words(servers: Servers) -> None:
    first, _, dead = servers.three("--log-format=json")
    dead.kill()
    silent = f"({dead.host}) does not answer"
    wait_until("the warning", lambda: any(it["level"] == "WARN" and silent in it["message"] for it in events(first)))
    run("batchkv-admin", "--hosts", first.host, "status", "--wait", 3, code=1)
    rows = [line.split()[1:3] for line in run("batchkv-admin", "--hosts", first.host, "status").splitlines()]
    assert [dead.host, "silent"] in rows
    assert not any(text in first.log.read_text() for text in ("does not run there", "Unreachable"))


@pytest.mark.full
@pytest.mark.loaded_cluster
def test_a_leader_that_hands_its_only_replica_over_logs_no_refused_change(real: Launcher) -> None:
    done = real.run("--replicas", "1", "--servers", "3", "--local", "--no-plots", *SHORT)
    assert done.returncode == 0, done.stdout + done.stderr
    logs = [log.read_text() for log in real.latest.glob("kvsserver-*.log")]
    assert len(logs) == 3
    assert all("was elected leader of" in log for log in logs)
    assert "has to forward request" not in "".join(logs)


def test_at_the_limit_of_connections_the_log_names_their_addresses(servers: Servers) -> None:
    server = servers.start("--max-connections=2")
    with closing(server.connect()) as first, closing(server.connect()) as second:
        assert first.ask("PING") == second.ask("PING") == b"+PONG\r\n"
        assert server.ask("PING").startswith(b"-")
        wait_until("the warning", lambda: "of the open connections, 127.0.0.1 has" in server.log.read_text())
