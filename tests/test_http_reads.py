"""What reads over HTTP do to a store, and what they tell caches."""

from __future__ import annotations

from contextlib import closing
from http.client import HTTPConnection, HTTPResponse
from pathlib import Path

import pytest
from logged_servers import Server, Servers


def request(connection: HTTPConnection, method: str, path: str, headers: dict[str, str] | None = None) -> HTTPResponse:
    connection.request(method, f"/v1/keys{path}", headers=headers or {})
    response = connection.getresponse()
    response.read()
    return response


def store(server: Server, keys: range, value_bytes: int = 1024) -> int:
    """The number of records that the server takes."""
    with closing(server.connect()) as peer:
        return [peer.ask("SET", key, "v" * value_bytes) for key in keys].count(b"+OK\r\n")


@pytest.mark.full
@pytest.mark.parametrize("engine", ["partitioned", "dashmap"])
@pytest.mark.parametrize("has_disk", [False, True])
def test_reads_take_no_memory_and_their_etags_last(servers: Servers, tmp_path: Path, engine: str, has_disk: bool) -> None:
    def start(name: str) -> Server:
        disk = [f"--data-dir={tmp_path / name}", "--sync=none"] if has_disk else []
        return servers.start("--max-memory=4MiB", "--threads=1", f"--engine={engine}", *disk)

    capacity = store(start("unread"), range(4096))
    assert 2000 < capacity < 4096
    server = start("read")
    store(server, range(2000))
    with closing(server.http()) as connection:
        etags = [request(connection, "GET", f"/{key}").headers["ETag"] for key in range(2000)]
    if has_disk:
        server.kill()
        server = start("read")
    assert 2000 + store(server, range(2000, 4096)) >= capacity
    with closing(server.http()) as connection:
        assert {request(connection, "GET", f"/{key}").status for key in range(2000, capacity)} == {200}
        assert request(connection, "GET", "/7", {"If-None-Match": etags[7]}).status == 304
        assert [request(connection, "DELETE", "/7", {"If-Match": etag}).status for etag in ('"1"', etags[7])] == [412, 204]


@pytest.mark.full
def test_the_holes_of_a_few_reads_take_no_memory_from_other_sizes(servers: Servers) -> None:
    def puts_after_reading(keys: range) -> int:
        server = servers.start("--max-memory=4MiB", "--threads=1")
        store(server, range(3200))
        with closing(server.http()) as connection:
            assert all(request(connection, "GET", f"/{key}").status == 200 for key in keys)
        return store(server, range(3200, 7000), 300)

    assert 3800 > puts_after_reading(range(0, 3200, 40)) >= puts_after_reading(range(0))


def test_no_response_may_be_reused_and_listings_obey_conditions(servers: Servers) -> None:
    server = servers.start()
    store(server, range(1))
    with closing(server.http()) as connection:
        for path, headers, status in [
            ("/0", {}, 200),
            ("/0", {"If-None-Match": "*"}, 304),
            ("/absent", {}, 404),
            ("", {"If-Match": "*"}, 200),
            ("", {"If-Match": '"0"'}, 412),
            ("", {"If-None-Match": '"0"'}, 200),
            ("", {"If-None-Match": "*"}, 304),
        ]:
            response = request(connection, "GET", path, headers)
            assert (response.status, response.headers["Cache-Control"]) == (status, "no-cache"), (path, headers)
