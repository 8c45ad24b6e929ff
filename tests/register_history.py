"""Checks histories of gets and sets for linearizability, key by key. Each set must have a value of its own.

In a valid order, a set and the gets of its value are adjacent. So a history is linearizable unless a get precedes its
set, or two values each have an operation that precedes one of the other. This is Gibbons and Korach's zone test.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import pairwise


@dataclass(frozen=True)
class Operation:
    """A set, or an answered get. The operations of a pipeline have the same `client` and `begin`."""

    client: int
    member: str
    command: str  # GET or SET
    key: str
    value: str | None  # None: the key is absent
    begin: float  # in seconds of one monotonic clock
    end: float  # infinite for a set of unknown outcome, which may take effect at any later time, or never

    @property
    def is_answered(self) -> bool:
        return self.end < math.inf

    def __str__(self) -> str:
        return f"{self.command} {self.value} at {self.member} ({self.begin:.6f} to {self.end:.6f} s)"


@dataclass(frozen=True)
class Zone:
    """The two operations of a value that bound its place in the order."""

    first_ended: Operation
    last_begun: Operation

    def precedes(self, other: Zone) -> bool:
        return self.first_ended.end < other.last_begun.begin

    def evidence(self, other: Zone) -> str:
        return f"{self.first_ended} precedes {other.last_begun}"


def violations(history: Iterable[Operation]) -> list[str]:
    """One sentence for each key without a valid order. Keys start absent. `history` has each client's operations in order."""
    by_key = defaultdict(list)
    for operation in history:
        by_key[operation.key].append(operation)
    return [f"{key}: {found}" for key in sorted(by_key) if (found := next(_of_key(key, by_key[key]), None))]


def _of_key(key: str, history: list[Operation]) -> Iterator[str]:
    initial = Operation(-1, "the start", "SET", key, None, -math.inf, -math.inf)
    by_value = {each.value: [each] for each in (initial, *history) if each.command == "SET"}
    for get in (each for each in history if each.command == "GET"):
        if get.value not in by_value or get.end < by_value[get.value][0].begin:
            yield f"{get} returned a value that no client had sent for this key"
            return
        by_value[get.value].append(get)
    zones = {
        value: Zone(min(same, key=lambda each: each.end), max(same, key=lambda each: each.begin))
        for value, same in by_value.items()
    }
    yield from _overlaps(zones.values())
    yield from _reordered(history, zones)


def _overlaps(zones: Iterable[Zone]) -> Iterator[str]:
    open_zones: list[Zone] = []
    for zone in sorted(zones, key=lambda each: each.first_ended.end):
        open_zones = [earlier for earlier in open_zones if zone.precedes(earlier)]
        for earlier in open_zones:
            if earlier.precedes(zone):
                yield f"{earlier.evidence(zone)}, but {zone.evidence(earlier)}"
        open_zones.append(zone)


def _reordered(history: list[Operation], zones: dict[str | None, Zone]) -> Iterator[str]:
    """Neighbours in a pipeline that took effect in reverse. Cycles through several such pairs are not found."""
    answered = sorted((each for each in history if each.is_answered), key=lambda each: each.client)
    for first, second in pairwise(answered):
        if (first.client, first.begin) != (second.client, second.begin):
            continue
        if first.value == second.value:
            if second.command == "SET":
                yield f"{first} returned the value of a later SET of its pipeline"
        elif zones[second.value].precedes(zones[first.value]):
            yield f"a pipeline has {first} before {second}, but {zones[second.value].evidence(zones[first.value])}"
