"""Decides from the servers' statuses when a cluster is complete and balanced."""

from __future__ import annotations

from bench.launcher.deployments.cluster_admin import differing, missing, uneven


def status(*partitions: tuple[int | None, str], servers: int = 3) -> dict:
    """A status whose partitions have a leader and voters, like (1, "123"); learners follow a +."""
    return {
        "servers": [{"id": number + 1, "state": "up"} for number in range(servers)],
        "directory": {"leader": 1},
        "partitions": [
            {
                "number": number,
                "leader": leader,
                "term": 1,
                "members": [
                    {"id": int(server), "voter": index == 0}
                    for index, ids in enumerate(members.split("+"))
                    for server in ids
                ],
            }
            for number, (leader, members) in enumerate(partitions)
        ],
    }


def test_a_whole_cluster_lacks_nothing() -> None:
    seen = status((1, "123"), (2, "123"), (3, "123"))
    assert missing(seen, 3, 3) == []
    assert uneven(seen) is None
    assert differing([seen, seen]) is None


def test_what_is_missing_is_named() -> None:
    seen = status((1, "12"), (None, "123"), (1, "1+2"))
    assert missing(seen, 3, 3) == [
        "partition 1 has no leader",
        "partition 0 has 2 of 3 replicas",
        "partition 2 has 1 of 3 replicas",
    ]
    seen = status(servers=2)
    seen["directory"]["leader"] = None
    assert missing(seen, 3, 1) == ["2 of 3 servers are up", "the directory has no leader"]


def test_many_faults_of_a_kind_are_counted() -> None:
    faults = missing(status(*[(None, "123")] * 16), 3, 3)
    assert faults[2:] == ["partition 2 has no leader", "and 13 similar faults"]


def test_fewer_servers_than_replicas_hold_what_they_can() -> None:
    seen = status((1, "12"), (2, "12"), servers=2)
    assert missing(seen, 2, 3) == []
    assert uneven(seen) is None


def test_what_still_moves_is_named() -> None:
    assert uneven(status((1, "123"), (1, "123"), (2, "123"))) == "the servers lead 2, 1, 0 partitions"
    assert uneven(status((1, "1"), (1, "1"), servers=2)) == "the servers hold 2, 0 partitions"
    assert uneven(status((1, "12+3"))) == "partition 0 is being copied"


def test_servers_that_know_different_leaders_are_told() -> None:
    seen = [status((1, "123"), (leader, "123")) for leader in (2, 2, 3)]
    assert differing(seen) == "the servers disagree on the leader of partition 1"
