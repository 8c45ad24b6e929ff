"""A description with members: its commands, its events, and the search for its leader."""

from __future__ import annotations

import socketserver
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from bench.launcher.command_line.arguments import Config
from bench.launcher.common.errors import LaunchError, UsageError
from bench.launcher.common.flag_words import flag_value
from bench.launcher.deployments.kinds import choose
from bench.launcher.deployments.replica_set import ReplicaSet
from bench.launcher.faults import events
from bench.launcher.machines.nodes import Node
from bench.launcher.machines.site import Site
from bench.launcher.other_stores import store_description
from bench.launcher.other_stores.known_stores import KNOWN
from bench.launcher.other_stores.store_description import StoreDescription
from bench.launcher.run.plan import make_plan
from bench.launcher.supervision.supervisor import Supervisor

LEADS, FOLLOWS = b"$11\r\nrole:master\r\n", b"$10\r\nrole:slave\r\n"
OK, REFUSAL, UNKNOWN = b"+OK\r\n", b"-READONLY\r\n", b"-ERR unknown command\r\n"
SITES = [
    Site(Node(index, "server" if index < 3 else "client", None), f"10.0.0.{index}", "", "client", peer_port=90 + index)
    for index in range(4)
]
# Gets the replies of each member to INFO and to SET. None: it stays silent.
StartMembers = Callable[..., ReplicaSet]


def described(**keys: object) -> StoreDescription:
    table = {"protocol": "redis", "command": "./server {index} {peers} {hosts}", "members": 3} | keys
    return store_description.parse({key: value for key, value in table.items() if value is not None}, Path("/mine.toml"))


def test_each_member_gets_all_addresses_also_at_a_restart() -> None:
    config = Config(store=described(), events=tuple(events.parse_all("1 kill 2 and 3 restart")))
    plan = make_plan(choose(config), SITES, [80, 81, 82], 7)
    hosts = "10.0.0.0:80,10.0.0.1:81,10.0.0.2:82"
    expected = ("./server", "2", "10.0.0.0:90,10.0.0.1:91,10.0.0.2:92", hosts)
    assert plan.servers[2].store_command == expected
    assert choose(config).server(SITES[:3], plan.hosts, 2, restarts=1).store_command == expected
    client = plan.clients[0].command
    assert (flag_value(client, "--store-members"), flag_value(client, "--fault-secs")) == (hosts, "1.0..1.0,1.0..3.0")
    assert "--stale-members" not in client and "--only-listens" in plan.servers[0].command


def test_of_the_known_stores_only_those_with_redis_replicas_allow_stale_reads() -> None:
    strict = [name for name, store in KNOWN.items() if store.replication and not store.allows_stale_reads]
    assert strict == ["batchkv-resp-replicated", "etcd-replicated"]
    config = Config(store=described(**{"stale-reads": True}))
    assert "--stale-members" in make_plan(choose(config), SITES, [80, 81, 82], 7).clients[0].command


@pytest.mark.parametrize(
    ("keys", "words"),
    [
        ({"members": None}, "add a line like members = 3"),
        ({"members": 0}, "from 1 to 99"),
        ({"members": "3"}, "whole numbers"),
        ({"durable": "yes"}, "true and false"),
    ],
)
def test_a_wrong_key_is_refused(keys: dict, words: str) -> None:
    with pytest.raises(UsageError, match=words):
        described(**keys)


def test_members_take_the_events_that_need_no_cooperation() -> None:
    def refusal(text: str, **keys: object) -> str | None:
        return choose(Config(store=described(**keys))).event_refusal(events.parse(f"1 {text}"))

    assert not any(map(refusal, ("cut leader|rest 2", "restart", "slow 1 1000", "heal", "stop follower", "kill random")))
    assert all(map(refusal, ("add", "transfer", "drain 1", "kill directory", "cut 0|3")))
    assert refusal("kill leader", options=["minimal"]) and not refusal("kill 0", options=["minimal"])


def test_a_fault_lasts_until_its_end_is_planned() -> None:
    planned = events.parse_all("1 pause 0 2 and 4 cut 0|1 and 6 heal and 7 kill 1 and 8 kill 2 and 9 restart 1 and 10 slow 0 1000")
    assert events.spans(planned) == [(1, 3), (4, 6), (6, 6), (7, 7), (8, 8), (7, 9), (10, float("inf"))]


@pytest.fixture
def members(monkeypatch: pytest.MonkeyPatch) -> Iterator[StartMembers]:
    monkeypatch.setattr("bench.launcher.deployments.replica_set.ANSWER_SECS", 60)
    has_ended = threading.Event()
    with ExitStack() as running:
        running.callback(has_ended.set)

        def serve(info: bytes | None, write: bytes | None) -> str:
            class Member(socketserver.BaseRequestHandler):
                def handle(self) -> None:
                    command = self.request.recv(1000)
                    self.request.sendall((info if command.startswith(b"*2\r\n$4\r\nINFO") else write) or b"")
                    has_ended.wait()

            server = running.enter_context(socketserver.ThreadingTCPServer(("127.0.0.1", 0), Member))
            server.daemon_threads = True
            threading.Thread(target=server.serve_forever, args=(0.01,)).start()
            running.callback(server.shutdown)
            return f"127.0.0.1:{server.server_address[1]}"

        yield lambda *replies: ReplicaSet("redis", tuple(serve(*each) for each in replies), ())


def test_of_two_that_claim_to_lead_the_one_that_takes_a_write_leads(members: StartMembers, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("bench.launcher.deployments.replica_set.OTHERS_SECS", 60)
    found = members((LEADS, REFUSAL), (FOLLOWS, REFUSAL), (LEADS, OK))
    assert found.with_roles(["leader", "follower"], [0, 1, 2]) == {"leader": 2, "follower": 1}


def test_a_silent_member_has_no_role(members: StartMembers) -> None:
    found = members((None, None), (LEADS, OK), (FOLLOWS, REFUSAL))
    assert found.with_roles(["leader", "follower"], [0, 1, 2]) == {"leader": 1, "follower": 2}


def test_the_wait_for_a_leader_ends_when_a_store_without_roles_takes_a_write(members: StartMembers, tmp_path: Path) -> None:
    found = members((UNKNOWN, REFUSAL), (UNKNOWN, OK))
    assert found.await_leader(Supervisor(tmp_path), float("inf")) is None
    with pytest.raises(LaunchError, match="no member answers as leader"):
        found.find("leader", [0, 1])


def test_members_that_all_claim_to_lead_have_no_follower(members: StartMembers) -> None:
    assert not members((LEADS, OK), (LEADS, OK)).has_follower()
    assert members((LEADS, OK), (FOLLOWS, OK)).has_follower()
