"""The Redis clients of tests/nemesis.py and the check of their histories, without a cluster."""

from __future__ import annotations

import random
import socket
from collections import Counter
from dataclasses import replace
from itertools import combinations, permutations
from math import inf

import pytest
from nemesis_redis import ANSWERS_MIN, exchange, judge_history
from register_history import Operation, violations


def parse(text: str) -> list[Operation]:
    """Operations as `COMMAND VALUE BEGIN END`, with commas. Neighbours that begin together are a pipeline."""
    return [
        Operation(0, "m", command, "k", None if value == "-" else value, float(begin), float(end))
        for command, value, begin, end in map(str.split, text.split(","))
    ]


INVALID = {
    "lost write": "SET a 0 1, GET - 2 3",
    "stale read": "SET a 0 1, SET b 2 3, GET a 4 5",
    "new, then old": "SET a 0 1, SET b 2 9, GET b 3 4, GET a 5 6",
    "never written": "GET a 0 1",
    "written later": "GET a 0 1, SET a 2 3",
    "unknown write applied twice": "SET a 0 inf, GET a 1 2, SET b 3 4, GET a 5 6",
    "pipeline misses its write": "SET a 0 1, SET b 2 3, GET a 2 4",
    "pipeline reads ahead": "GET a 0 1, SET a 0 2",
    "pipeline swaps writes": "SET a 0 1, SET b 0 2, GET a 3 4",
}
VALID = {
    "unknown write never applied": "SET a 0 inf, GET - 1 2",
    "unknown write applied late": "SET a 0 inf, SET b 0 2, GET a 3 4",
    "pipeline in order": "GET - 0 1, SET a 0 2, GET a 0 3, SET b 0 4, GET b 5 6",
    "write inside a pipeline": "SET b 0 9, SET a 1 2, GET b 1 3",
}


@pytest.mark.parametrize("name", [*INVALID, *VALID])
def test_only_invalid_histories_are_rejected(name: str) -> None:
    assert bool(violations(parse((INVALID | VALID)[name]))) == (name in INVALID)


def test_keys_are_independent() -> None:
    written, missing = parse(INVALID["lost write"])
    assert violations([written, replace(missing, key="other")]) == []


def is_valid_order(order: tuple[Operation, ...]) -> bool:
    value = None
    for operation in order:
        if operation.command == "GET" and operation.value != value:
            return False
        value = operation.value
    return not any(second.end < first.begin for first, second in combinations(order, 2))


def test_the_check_agrees_with_a_search_of_all_orders() -> None:
    draw, outcomes = random.Random(1), Counter[bool]()
    for _ in range(1000):
        history = []
        for client, value in enumerate([*"abc", *draw.choices([None, *"abc"], k=3)]):
            command, begin = ("SET", draw.randrange(6)) if client < 3 else ("GET", draw.randrange(9))
            end = inf if command == "SET" and draw.random() < 0.2 else begin + draw.randrange(5)
            history.append(Operation(client, "m", command, "k", value, begin, end))
        is_valid = any(map(is_valid_order, permutations(history)))
        assert (not violations(history)) == is_valid, history
        outcomes[is_valid] += 1
    assert min(outcomes[True], outcomes[False]) > 100


def test_a_run_needs_a_valid_history_and_answers_of_every_member() -> None:
    history = parse(",".join(f"SET {at} {at} {at}, GET {at} {at} {at}" for at in range(ANSWERS_MIN)))
    assert judge_history(history, ["m"]) == ([], f"{len(history)} Redis operations checked at 1 members, 0 sets unknown")
    assert "silent answered 0 Redis GETs" in judge_history(history, ["m", "silent"])[0][0]
    assert f"{ANSWERS_MIN - 1} Redis SETs" in judge_history([replace(history[0], end=inf), *history[1:]], ["m"])[0][0]
    assert "not linearizable" in judge_history(history + parse("GET 0 5.5 6"), ["m"])[0][0]


@pytest.mark.parametrize(("last", "error"), [(b"$2\r\na", ConnectionError), (b"+OK\r\n", ValueError)])
def test_a_broken_pipeline_keeps_its_answers_and_all_sets(last: bytes, error: type[Exception]) -> None:
    pipeline = parse("GET - 0 inf, SET a 0 inf, SET b 0 inf, GET - 0 inf, GET - 0 inf, GET - 0 inf, SET c 0 inf")
    history: list[Operation] = []
    client, member = socket.socketpair()
    with client, member, client.makefile("rb") as answers:
        member.sendall(b"$-1\r\n+OK\r\n-ERR unknown\r\n-ERR no leader\r\n$1\r\na\r\n" + last)
        member.shutdown(socket.SHUT_WR)
        with pytest.raises(error):
            exchange(client, answers, pipeline, history)
    recorded = [(each.command, each.value, each.is_answered) for each in history]
    assert recorded == [("GET", None, True), ("SET", "a", True), ("SET", "b", False), ("GET", "a", True), ("SET", "c", False)]
