"""A description with a bridge: its checks, and the commands of a run."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from bench.launcher.command_line.arguments import Config
from bench.launcher.common.errors import UsageError
from bench.launcher.common.flag_words import flag_value
from bench.launcher.deployments.kinds import choose
from bench.launcher.faults import events
from bench.launcher.machines.nodes import Node
from bench.launcher.machines.site import Site
from bench.launcher.other_stores import store_description, store_files
from bench.launcher.other_stores.store_description import StoreDescription
from bench.launcher.run.plan import make_plan

SITES = [
    Site(Node(index, "server" if index < 2 else "client", None), f"10.0.0.{index}", "", "client", bridge_port=70 + index)
    for index in range(4)
]
HOSTS = "10.0.0.0:80,10.0.0.1:81"


def described(**keys: object) -> StoreDescription:
    table = {"protocol": "redis", "command": "./server {port}", "bridge": "./bridge {host} {hosts} {index}"} | keys
    return store_description.parse(table, Path("/mine.toml"))


@pytest.mark.parametrize("keys", [{}, {"members": 2}], ids=["shards", "members"])
def test_each_client_connects_only_to_its_own_bridge(keys: dict) -> None:
    plan = make_plan(choose(Config(store=described(**keys))), SITES, [80, 81], 7)
    assert [bridge.store_command for bridge in plan.bridges] == [
        ("./bridge", "127.0.0.1:72", HOSTS, "0"),
        ("./bridge", "127.0.0.1:73", HOSTS, "1"),
    ]
    assert [flag_value(client.command, "--target") for client in plan.clients] == ["redis://127.0.0.1:72", "redis://127.0.0.1:73"]
    assert not {"--shards", "--store-members"} & set(plan.clients[0].command)
    assert all("--only-listens" in server.command for server in plan.servers)


def test_members_behind_a_bridge_are_named_by_number() -> None:
    deployment = choose(Config(store=described(members=3)))
    by_role, by_number, beyond = events.parse_all("1 kill leader and 2 kill 2 and 3 kill 3")
    assert "behind a bridge" in deployment.event_refusal(by_role)
    assert deployment.event_refusal(by_number) is None
    assert "members 0 to 2" in deployment.event_refusal(beyond)


@pytest.mark.parametrize(
    ("bridge", "words"),
    [
        ("./bridge {hosts}", "where to listen"),
        ("./bridge {host}", "add {hosts}"),
        ("./bridge {host} {hosts} {peer}", "{peer} is no placeholder of the bridge"),
        ("", "bridge is missing or empty"),
        (True, "bridge is True"),
        ("../bridge {host} {hosts}", "outside the description's directory"),
    ],
)
def test_a_wrong_bridge_is_refused_with_its_cure(bridge: object, words: str) -> None:
    with pytest.raises(UsageError) as refused:
        described(bridge=bridge)
    assert words in str(refused.value)


@pytest.mark.parametrize(("came", "is_advised"), [("HTTP/1.1 400", True), ("nothing for 1.5 s", True), ("$0", False), ("-ERR", False)])
def test_silence_or_a_reply_in_another_protocol_leads_to_the_advice_to_add_a_bridge(came: str, is_advised: bool) -> None:
    breach = f"The store must reply that a missing key has no value.\n  sent   *2\n  due    $-1\n  came   {came}"
    advice = list(store_files.advice(replace(described(), bridge=()), Path(), breach))
    assert advice == [store_description.NEEDS_BRIDGE] * is_advised


@pytest.mark.parametrize(
    ("cause", "is_advised"),
    [("it does not answer as it must.", True), ("it listens on no port; make it", True), ("it listens on [::1]:9 instead; make it", False)],
)
def test_the_advice_for_a_silent_bridge_names_the_store_unless_the_address_is_wrong(cause: str, is_advised: bool) -> None:
    failure = f"batchkv: the bridge did not answer at redis://127.0.0.1:72 within 30 s (ready-secs): {cause}"
    assert list(store_files.advice(described(), Path(), failure)) == [store_files.BRIDGE_MAY_WAIT] * is_advised


def test_the_bridge_and_its_files_belong_to_the_build(tmp_path: Path) -> None:
    for name in ("server", "bridge.py"):
        (tmp_path / name).touch()
    (tmp_path / "mine.toml").write_text('protocol = "redis"\ncommand = "./server {port}"\nbridge = "python3 bridge.py {host} {hosts}"\n')
    store = store_description.read(tmp_path / "mine.toml")
    assert store.files == ("server", "bridge.py")
    assert store_files.digest(store, tmp_path) != store_files.digest(replace(store, bridge=(*store.bridge, "-fast")), tmp_path)
