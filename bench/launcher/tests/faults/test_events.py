"""The events of a run: parsing, checks before the start, targets, and outcomes."""

from __future__ import annotations

from random import Random

import pytest
from test_cluster_health import status

from bench.launcher.command_line.arguments import parse as parse_line
from bench.launcher.command_line.flags import client_seed, window_secs
from bench.launcher.common.errors import LaunchError, UsageError
from bench.launcher.deployments.kinds import choose
from bench.launcher.faults.events import (
    COLUMNS,
    Event,
    Outcome,
    check_each,
    check_nodes,
    check_window,
    find_target,
    find_transfer,
    links,
    parse,
    table,
)

HOSTS = ("a:1", "b:1", "c:1")


def check(planned: list[Event], servers: int, is_cluster: bool, window_secs: float, links_change: bool = False) -> None:
    check_window(planned, window_secs)
    check_each(planned, choose(parse_line(["--replicas=1"] * is_cluster)).event_refusal)
    check_nodes(planned, servers, 1, links_change)


@pytest.mark.parametrize(
    ("text", "event"),
    [
        ("10s kill leader", (10.0, "kill", "leader", None)),
        ("500ms  stop 2", (0.5, "stop", "2", None)),
        ("2.5 restart", (2.5, "restart", None, None)),
        ("3 restart 0", (3.0, "restart", "0", None)),
        ("0 pause follower 1500ms", (0.0, "pause", "follower", 1.5)),
        ("7s transfer", (7.0, "transfer", None, None)),
        ("8s add", (8.0, "add", None, None)),
        ("9s drain 1", (9.0, "drain", "1", None)),
    ],
)
def test_events_are_read(text: str, event: tuple) -> None:
    assert parse(text) == Event(text, *event)


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("10s", "it is TIME WHAT, where WHAT is kill T, stop T"),
        ("-1 kill 0", "'-1' is no time; allowed are times like 10s, 500ms or 2.5"),
        ("1m kill 0", "'1m' is no time"),
        ("1 murder 0", "'murder' is not known; allowed are kill T"),
        ("1 kill", "allowed are kill T, stop T"),
        ("1 pause 0", "allowed are kill T, stop T"),
        ("1 pause 0 0s", "the duration must be longer than 0 s"),
        ("1 cut 0", "a cut is between two sides, like 0|1,2, or one way, like 0>1"),
        ("1 cut 0|1|2", "a cut is between two sides"),
        ("1 cut 0|", "'' is no target"),
        ("1 cut 0,1|1", "a server cannot be on both sides of a cut"),
        ("1 cut rest|rest", "a server cannot be on both sides of a cut"),
        ("1 kill rest", "'rest' is no target"),
        ("1 kill client0", "'client0' is no target"),
        ("1 cut client|0", "'client' is no target"),
        ("1 slow 0 999", "'999' is no rate; allowed are 1000 bytes a second and more"),
        ("1 transfer 0", "allowed are kill T"),
        ("1 kill boss", "'boss' is no target; allowed are a server's number, leader, follower"),
    ],
)
def test_invalid_events_are_named(text: str, complaint: str) -> None:
    with pytest.raises(UsageError) as error:
        parse(text)
    assert str(error.value).startswith(f"--event {text!r}: ") and complaint in str(error.value)


@pytest.mark.parametrize(
    ("texts", "is_cluster", "complaint"),
    [
        (["10s kill 0"], True, "the measured window is over after 10 s"),
        (["8s pause 0 3s"], True, "it would end at 11 s, and the measured window is over after 10 s"),
        (["1s pause 0 3s", "2s pause 0 3s"], False, "'1s pause 0 3s' still pauses that server"),
        (["1s kill 3"], True, "there are the servers 0 to 2"),
        (["1s cut 0|3"], True, "there are the servers 0 to 2"),
        (["1s cut 0,client1|rest"], True, "there are the clients 0 to 0"),
        (["1s kill leader"], False, "only a cluster has leaders: add --replicas"),
        (["1s transfer"], False, "only a cluster's partitions move: add --replicas"),
        (["1s add"], False, "only a cluster's partitions move: add --replicas"),
        (["1s drain 3", "2s add"], True, "there are the servers 0 to 2"),
        (["1s restart", "2s kill 0"], True, "no event before it ends a server"),
        (["1s stop 0", "2s restart leader"], True, "restart takes a server's number"),
    ],
)
def test_impossible_events_are_reported(texts: list[str], is_cluster: bool, complaint: str) -> None:
    with pytest.raises(UsageError, match=complaint):
        check([parse(text) for text in texts], 3, is_cluster, 10, links_change=True)


@pytest.mark.parametrize("text", ["1s cut 0|1", "1s slow 0 1000", "1s heal"])
def test_links_are_changed_in_namespaces_alone(text: str) -> None:
    with pytest.raises(UsageError, match="add --isolate"):
        check([parse(text)], 2, False, 10)
    check([parse(text)], 2, False, 10, links_change=True)


def test_a_cut_is_of_links() -> None:
    found = {"0": 0, "1": 1, "leader": 2}
    both, one_way = parse("1 cut leader|0,1 5s"), parse("1 cut 0>leader")
    assert both.secs == 5 and both.targets == ("leader", "0", "1")
    assert links(both, found, 3) == [(2, 0), (2, 1), (0, 2), (1, 2)]
    assert links(one_way, found, 3) == [(0, 2)]
    # A role may resolve to a server on the other side.
    assert links(parse("1 cut 0|leader"), {"0": 0, "leader": 0}, 3) == []
    alone = parse("1 cut leader>rest")
    assert alone.targets == ("leader",) and links(alone, {"leader": 1}, 3) == [(1, 0), (1, 2)]
    # Clients have numbers after the servers, and `rest` does not include them.
    with_client = parse("1 cut 0,client1>rest")
    assert links(with_client, {"0": 0, "client1": 4}, 3) == [(0, 1), (0, 2), (4, 1), (4, 2)]


def test_possible_events_are_accepted() -> None:
    static = ["1s kill 0", "2s restart", "3s pause random 1s", "3s stop 2", "4s restart 2"]
    check([parse(text) for text in static], 3, False, 10)
    check([parse(f"1s kill {who}") for who in ("leader", "follower", "directory")], 3, True, 10)


def cluster() -> dict:
    """Servers 1, 2 and 3, which lead 1, 3 and 2 partitions; 3 leads the directory."""
    seen = status(*[(leader, "123") for leader in (1, 2, 2, 2, 3, 3)])
    for server, address in zip(seen["servers"], HOSTS):
        server |= {"address": address, "ops_per_sec": 0}
    seen["directory"]["leader"] = 3
    return seen


def target(who: str, seen: dict | None = None, up: tuple[int, ...] = (0, 1, 2), seed: int = 1) -> int:
    return find_target(who, seen or cluster(), HOSTS, up, Random(seed))


def test_targets_are_found_by_what_the_cluster_tells() -> None:
    assert [target(who) for who in ("leader", "follower", "directory")] == [1, 0, 2]
    # Only running servers count.
    assert target("leader", up=(0, 2)) == 2
    assert target("follower", up=(1, 2)) == 2
    with pytest.raises(LaunchError, match="no leader of the directory runs"):
        target("directory", up=(0, 1))
    with pytest.raises(LaunchError, match="no server holds a partition"):
        target("leader", up=())


def test_of_equal_leaders_the_busiest_is_meant() -> None:
    seen = status(*[(leader, "123") for leader in (1, 2, 3)])
    for server, address, ops in zip(seen["servers"], HOSTS, (5, 9, 1)):
        server |= {"address": address, "ops_per_sec": ops}
    assert (target("leader", seen), target("follower", seen)) == (1, 2)


def test_a_server_that_came_back_is_meant_by_its_new_id() -> None:
    seen = cluster()
    seen["servers"].append(seen["servers"][1] | {"id": 4})
    seen["servers"][1]["state"] = "gone"
    for partition in seen["partitions"][1:4]:
        partition["leader"] = 4
        partition["members"][1]["id"] = 4
    assert target("leader", seen) == 1


def test_random_is_the_seeds() -> None:
    drawn = [target("random", seed=seed) for seed in range(20)]
    assert drawn == [target("random", seed=seed) for seed in range(20)]
    assert set(drawn) == {0, 1, 2}
    assert {target("random", up=(2,), seed=seed) for seed in range(9)} == {2}


def test_leadership_moves_from_the_server_with_most_to_the_one_with_fewest() -> None:
    assert find_transfer(cluster()) == (1, 1)
    with pytest.raises(LaunchError, match="no partition has a leader and another replica"):
        find_transfer(status((1, "1"), (None, "123")))


def test_the_window_and_the_seed_are_the_clients() -> None:
    config = parse_line(["--secs", "5", "--client-args", "-seed=7 --secs 3"])
    assert (window_secs(config), client_seed(config)) == (5, 7)
    assert (window_secs(parse_line([])), client_seed(parse_line([]))) == (30, 1)
    assert window_secs(parse_line(["--secs", "soon"])) == float("inf")


def test_the_table_has_a_row_an_event() -> None:
    done = Outcome(parse("1s kill leader"), 2, 1.01, 1.02, True, "exit code 137")
    rest = Outcome(parse("2s restart"), detail="the run ended first")
    assert table([done, rest]).splitlines() == [
        ",".join(COLUMNS),
        "1s kill leader,kill,leader,2,1.0,1.01,1.02,True,exit code 137,,,,,,,,,,,",
        "2s restart,restart,,,2.0,,,False,the run ended first,,,,,,,,,,,",
    ]


def test_a_fault_that_comes_late_is_named() -> None:
    assert "began only at 3.0 s" in Outcome(parse("1s pause leader 2s"), begin_secs=3.0).delay()
    assert Outcome(parse("1s pause leader 2s"), begin_secs=1.2).delay() is None
    assert Outcome(parse("1s restart"), begin_secs=3.0).delay() is None
