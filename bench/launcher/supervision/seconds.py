"""Pure: adds up the lines that several clients print for each second.

    load        2 s       1,000,000 records
    measured    3 s       1,307,665 ops/s   p99     2.1 ms   0 errors<tab>HISTOGRAM

Percentiles cannot be added, so the p99 comes from the sum of the histograms.
"""

from __future__ import annotations

import re
from collections import Counter, deque
from collections.abc import Iterable
from dataclasses import dataclass

from bench.launcher.machines.nodes import Node
from plots import hdr_log

LOAD, WARM_UP, MEASURED = STAGES = ("load", "warm-up", "measured")
LINE = re.compile(r"(load|warm-up|measured) +(\d+) s +([\d,]+) (?:records|ops/s)(?: +p99 .* ([\d,]+) errors\t(\S+))?")
# A second waits for a silent client until another one has reported this many further seconds.
LATE_SECS_MAX = 2


@dataclass(frozen=True)
class Second:
    """A second of one client."""

    stage: str
    number: int
    count: int  # operations; in the load all records so far
    errors: int
    histogram: str  # empty in the load, on Kubernetes, and in a line that was cut off

    @property
    def position(self) -> tuple[int, int]:
        return STAGES.index(self.stage), self.number


def parse(line: str) -> Second | None:
    found = LINE.match(line)
    if not found:
        return None
    count, errors = (int(text.replace(",", "")) for text in (found[3], found[4] or "0"))
    return Second(found[1], int(found[2]), count, errors, found[5] or "")


def without_histogram(raw: bytes) -> bytes:
    return re.sub(rb"(?<= errors)\t\S+", b"", raw)


class Totals:
    """`add` and `end` return the lines of the seconds that they complete, in order."""

    def __init__(self, clients: Iterable[Node]) -> None:
        self._waiting: dict[Node, deque[Second]] = {client: deque() for client in clients}
        self._running = set(self._waiting)
        self._shown = (0, 0)

    def add(self, client: Node, second: Second) -> list[str]:
        if second.position > self._shown:
            self._waiting[client].append(second)
        return self._take()

    def end(self, client: Node) -> list[str]:
        self._running.discard(client)
        return self._take()

    def _take(self) -> list[str]:
        lines = []
        while queues := [queue for queue in self._waiting.values() if queue]:
            is_complete = all(self._waiting[client] for client in self._running)
            if not is_complete and max(map(len, queues)) <= LATE_SECS_MAX:
                break
            self._shown = min(queue[0].position for queue in queues)
            parts = [queue.popleft() for queue in queues if queue[0].position == self._shown]
            if len(parts) == len(self._waiting):
                lines.append(_line(parts))
            elif parts[0].stage == MEASURED:  # the clients end the other stages at different seconds
                lines.append(f"{_line(parts)}   (only {len(parts)} of {len(self._waiting)} clients)")
        return lines


def _line(parts: list[Second]) -> str:
    """In the format of a single client."""
    first = parts[0]
    unit = "records" if first.stage == LOAD else "ops/s"
    line = f"{first.stage:<8} {first.number:>4} s  {sum(part.count for part in parts):>14,} {unit}"
    if not all(part.histogram for part in parts):
        return line
    return f"{line}   p99 {_p99_text(parts):>7} ms   {sum(part.errors for part in parts):,} errors"


def _p99_text(parts: list[Second]) -> str:
    counts: Counter[int] = Counter()
    try:
        for part in parts:
            counts.update(hdr_log.decode_histogram(part.histogram))
    except hdr_log.LogError:  # a client that dies may cut its line off
        return "?"
    if not counts:
        return "-"
    millis = hdr_log.value_at(counts, 0.99) / 1e6
    if millis < 1:
        return f"{millis:.3f}"
    return f"{millis:.1f}" if millis < 100 else f"{millis:,.0f}"
