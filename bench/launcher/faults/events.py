"""Pure: the events of a run, `--event 'TIME WHAT'`: parses and checks them, finds their targets, and formats the
outcomes.

    10s kill leader        SIGKILL                       TIME counts from the start of the measured
    12s restart            restarts the last ended one   window: 10s, 500ms, or bare seconds
    15s stop 2             SIGTERM: transfers its leaderships first
    20s pause follower 3s  SIGSTOP, SIGCONT 3 s later
    25s transfer           moves a leadership from the server with the most to the one with the fewest
    26s add                one more server joins, under load
    28s drain 1            its partitions move to other servers, then it ends
    30s cut 0|1,2 5s       no packets pass between them, for 5 s or until `heal`; `0>1`: one way only;
                           `leader|rest`: between it and all other servers; `0,client1|rest`: a client
                           is cut off with it
    40s slow 1 1000000     limits it to this many sent bytes a second, until `heal`
    50s heal               undoes cuts and slow links

One text may contain several events, joined by `and`.
"""

from __future__ import annotations

import csv
import io
import math
import random
import re
from collections.abc import Callable, Collection, Iterator
from dataclasses import astuple, dataclass, fields
from itertools import combinations, permutations

from bench.launcher.common.errors import LaunchError, UsageError

FORMS = (
    "kill T, stop T, restart [T], pause T SECS, transfer, add, drain T, cut A|B [SECS], cut A>B [SECS], "
    "slow T BYTES_PER_SEC, heal"
)
# Events that are possible only in a cluster.
OF_CLUSTERS = ("transfer", "add", "drain")
# Events that change the links between nodes.
OF_LINKS = ("cut", "slow", "heal")
# The fewest and the most words after each action.
WORDS = {
    "kill": (1, 1), "stop": (1, 1), "restart": (0, 1), "pause": (2, 2), "transfer": (0, 0),
    "add": (0, 0), "drain": (1, 1), "cut": (1, 2), "slow": (2, 2), "heal": (0, 0),
}  # fmt: skip
RATE_MIN = 1000
# Restarts and drains wait for earlier events. Any other event is late after this time.
DELAY_SECS_MAX = 1.0
# Targets other than a server's number, and whether only a cluster has them.
ROLES = {"leader": True, "follower": True, "directory": True, "random": False}
FORMS_OF_TARGETS = f"a server's number, {', '.join(ROLES)}"
# A side of a cut: all servers that are not on the other side.
REST = "rest"
# The start of a client's name, which only cuts may contain.
CLIENT = "client"
# From a sender to a receiver. Servers have the first numbers, then clients.
Link = tuple[int, int]


@dataclass(frozen=True)
class Event:
    """A fault or a change that a run applies to its servers."""

    text: str  # as the user wrote it
    at_secs: float  # of the measured window
    action: str
    target: str | None = None  # a server's number or one of ROLES; None: the action finds it
    secs: float | None = None  # how long it lasts
    # Of a cut: the targets on both sides, and whether only packets from the first side are dropped.
    sides: tuple[tuple[str, ...], tuple[str, ...]] | None = None
    one_way: bool = False
    bytes_per_sec: int | None = None

    @property
    def targets(self) -> tuple[str, ...]:
        """All targets that the event names."""
        names = (*sum(self.sides or (), ()), *([self.target] if self.target else []))
        return tuple(name for name in names if name != REST)

    @property
    def has_role(self) -> bool:
        """Whether it names a target that only replicated servers have."""
        return any(ROLES.get(target, False) for target in self.targets)


def client_number(target: str) -> int | None:
    """The number of the client that a target of a cut stands for; None if it is a server."""
    number = target.removeprefix(CLIENT)
    return int(number) if number != target else None


@dataclass(frozen=True)
class Effect:
    """The clients' view from an event until the next one; unknown values are null. See `event_impact`."""

    before_ops_per_sec: float | None = None  # median
    least_ops_per_sec: float | None = None  # of the worst second after it
    recovery_secs: float | None = None  # until 95 % of the earlier throughput was back
    longest_pause_secs: float | None = None  # of an operation
    failed_ops: int | None = None
    unknown_ops: int | None = None
    resent: int | None = None  # groups of operations that clients resent
    redirected: int | None = None
    stale_ops: int | None = None
    outage_secs: float | None = None  # the longest time in which a client has waited without a successful answer
    silence_limit_secs: float | None = None  # after which the client has left a silent member; a part of the outage


@dataclass
class Outcome:
    """The outcome of an event; times are seconds of the measured window, by a monotonic clock."""

    event: Event
    server: int | None = None  # the server that it affected
    begin_secs: float | None = None
    end_secs: float | None = None  # when its effect was complete, or had ended
    took: bool = False  # its effect was observed
    detail: str = ""
    effect: Effect = Effect()  # once the clients' seconds are known

    def delay(self) -> str | None:
        """A warning if a fault came much later than it was planned, as when a paused server holds up the search for a role."""
        if self.event.action in ("restart", "drain") or (self.begin_secs or 0) <= self.event.at_secs + DELAY_SECS_MAX:
            return None
        return f"the event {self.event.text!r} began only at {self.begin_secs:.1f} s: name its server by number, or plan it later"


def parse_all(text: str) -> list[Event]:
    """Parses `TIME WHAT and TIME WHAT`; raises UsageError."""
    return [parse(part.strip()) for part in text.split(" and ")]


def parse(text: str) -> Event:
    """Parses `TIME WHAT`; raises UsageError."""
    words = text.split()
    if len(words) < 2:
        raise _wrong(text, f"it is TIME WHAT, where WHAT is {FORMS}")
    at_secs = _seconds(text, words[0])
    action, *rest = words[1:]
    if action not in WORDS:
        raise _wrong(text, f"{action!r} is not known; allowed are {FORMS}")
    least, most = WORDS[action]
    if not least <= len(rest) <= most:
        raise _wrong(text, f"allowed are {FORMS}")
    if action == "cut":
        return _cut(text, at_secs, *rest)
    target = _target(text, rest[0]) if rest else None
    if action == "slow":
        return Event(text, at_secs, action, target, bytes_per_sec=_rate(text, rest[1]))
    secs = _lasting(text, rest[1]) if len(rest) == 2 else None
    return Event(text, at_secs, action, target, secs)


def _cut(text: str, at_secs: float, sides: str, secs: str | None = None) -> Event:
    names = [tuple(side.split(",")) for side in re.split(r"[|>]", sides)]
    if len(names) != 2:
        raise _wrong(text, "a cut is between two sides, like 0|1,2, or one way, like 0>1")
    first, second = (side if side == (REST,) else tuple(_end(text, name) for name in side) for side in names)
    if set(first) & set(second):
        raise _wrong(text, "a server cannot be on both sides of a cut")
    lasts = None if secs is None else _lasting(text, secs)
    return Event(text, at_secs, "cut", None, lasts, (first, second), ">" in sides)


def _end(text: str, word: str) -> str:
    return word if re.fullmatch(rf"{CLIENT}\d{{1,4}}", word, re.ASCII) else _target(text, word)


def _rate(text: str, word: str) -> int:
    if not (word.isascii() and word.isdigit()) or int(word) < RATE_MIN:
        raise _wrong(text, f"{word!r} is no rate; allowed are {RATE_MIN} bytes a second and more")
    return int(word)


def _lasting(text: str, word: str) -> float:
    secs = _seconds(text, word)
    if secs == 0:
        raise _wrong(text, "the duration must be longer than 0 s")
    return secs


def _seconds(text: str, word: str) -> float:
    match = re.fullmatch(r"(\d+(?:\.\d+)?)(s|ms)?", word, re.ASCII)
    if match is None:
        raise _wrong(text, f"{word!r} is no time; allowed are times like 10s, 500ms or 2.5")
    return float(match[1]) / (1000 if match[2] == "ms" else 1)


def _target(text: str, word: str) -> str:
    if word not in ROLES and not re.fullmatch(r"\d{1,4}", word, re.ASCII):
        raise _wrong(text, f"{word!r} is no target; allowed are {FORMS_OF_TARGETS}")
    return word


def _wrong(text: str, what: str) -> UsageError:
    return UsageError(f"--event {text!r}: {what}")


def check_each(events: Collection[Event], refusal: Callable[[Event], str | None]) -> None:
    """Raises a UsageError about the first event for which `refusal` has a reason."""
    for event in sorted(events, key=lambda event: event.at_secs):
        if reason := refusal(event):
            raise _wrong(event.text, reason)


def check_window(events: Collection[Event], window_secs: float) -> None:
    """Raises a UsageError about the first event that does not end within the measured window."""

    def refusal(event: Event) -> str | None:
        end_secs = event.at_secs + (event.secs or 0)
        lasts = f"it would end at {end_secs:g} s, and " if event.secs else ""
        return f"{lasts}the measured window is over after {window_secs:g} s" if end_secs >= window_secs else None

    check_each(events, refusal)


def check_nodes(events: Collection[Event], servers: int, clients: int, links_change: bool) -> None:
    """Raises a UsageError about the first event that these nodes cannot have. `servers` leaves added ones out."""
    check_pauses(events)
    ended = False
    for event in sorted(events, key=lambda event: event.at_secs):
        if event.action in OF_LINKS and not links_change:
            raise _wrong(event.text, "changing links on one machine needs network namespaces: add --isolate")
        if any(target.isdigit() and int(target) >= servers for target in event.targets):
            raise _wrong(event.text, f"there are the servers 0 to {servers - 1}")
        if any((client_number(target) or 0) >= clients for target in event.targets):
            raise _wrong(event.text, f"there are the clients 0 to {clients - 1}")
        if event.action == "restart":
            if not ended:
                raise _wrong(event.text, "no event before it ends a server")
            if event.target in ROLES:
                raise _wrong(event.text, "restart takes a server's number, or no target")
        ended = ended or event.action in ("kill", "stop", "drain")
        servers += event.action == "add"


def restarted_servers(events: Collection[Event], servers: int) -> list[int]:
    """The servers that these events may restart, outside a cluster."""
    down: list[str] = []
    restarted: set[int] = set()
    for event in sorted(events, key=lambda event: event.at_secs):
        if event.action in ("kill", "stop"):
            down.append(event.target or "")
        elif event.action == "restart" and down:
            target = event.target or down[-1]
            restarted.update([int(target)] if target.isdigit() else range(servers))
            if target in down:
                down.remove(target)
    return sorted(restarted)


def spans(events: Collection[Event]) -> list[tuple[float, float]]:
    """Begin and end of each planned disturbance. The span of a restart begins at its kill or stop."""
    ordered = sorted(events, key=lambda event: event.at_secs)
    down: list[Event] = []
    found = []
    for place, event in enumerate(ordered):
        begin, end = event.at_secs, event.at_secs + (event.secs or 0)
        if event.action in ("cut", "slow") and event.secs is None:
            end = next((later.at_secs for later in ordered[place:] if later.action == "heal"), math.inf)
        elif event.action in ("kill", "stop"):
            down.append(event)
        elif event.action == "restart" and down:
            ended = next((earlier for earlier in down if earlier.target == event.target), down[-1])
            down.remove(ended)
            begin = ended.at_secs
        found.append((begin, end))
    return found


def check_pauses(events: Collection[Event]) -> None:
    """Raises a UsageError if a server is paused twice at a time: the first pause to end would end both."""
    pauses = sorted((event for event in events if event.action == "pause"), key=lambda event: event.at_secs)
    for first, second in combinations(pauses, 2):
        # A role may stand for another server the second time.
        is_same = first.target == second.target and first.target not in ROLES
        if is_same and second.at_secs <= first.at_secs + (first.secs or 0):
            raise _wrong(second.text, f"{first.text!r} still pauses that server: give one longer pause, or begin this one later")


def cut_clients(events: Collection[Event]) -> bool:
    """Whether events also cut links of clients."""
    return any(client_number(target) is not None for event in events for target in event.targets)


def added(events: Collection[Event]) -> int:
    """The number of servers that join during the run."""
    return sum(event.action == "add" for event in events)


def find_target(
    target: str,
    status: dict | None,
    hosts: tuple[str, ...],
    up: Collection[int],
    draw: random.Random,
) -> int:
    """The number of the server that a target stands for; raises a LaunchError if there is none.

    `status` is the cluster's status, None outside a cluster. `hosts` are the servers' addresses, and `up` the numbers
    of the running servers. `draw` picks a random one of them.
    """
    if target.isdigit():
        return int(target)
    if target == "random":
        return draw.choice(_some(sorted(up), "server runs"))
    if status is None:
        raise LaunchError("the cluster's status is not known")
    number_of = {
        server["id"]: hosts.index(server["address"])
        for server in status["servers"]
        if server["address"] in hosts and server["state"] != "gone"
    }
    if target == "directory":
        leader = number_of.get(status["directory"]["leader"])
        return _some([number for number in up if number == leader], "leader of the directory runs")[0]
    leads = {number_of[id]: count for id, count in led(status).items() if id in number_of}
    running = _some([number for number in leads if number in up], "server holds a partition")
    # If several servers lead equally many partitions, the busiest of them counts as the leader.
    ops = {number_of[s["id"]]: s["ops_per_sec"] for s in status["servers"] if s["id"] in number_of}
    ranked = sorted(running, key=lambda number: (-leads[number], -ops[number], number))
    return ranked[0] if target == "leader" else ranked[-1]


def links(event: Event, found: dict[str, int], servers: int) -> list[Link]:
    """The links that a cut drops, each from a sender to a receiver; `found` maps targets to nodes."""
    rest = [number for number in range(servers) if number not in found.values()]
    sides = event.sides or ((), ())
    first, second = (rest if side == (REST,) else [found[name] for name in side] for side in sides)
    there = [(a, b) for a in first for b in second if a != b]
    return there if event.one_way else there + [(b, a) for a, b in there]


def possible_links(event: Event, servers: int) -> Iterator[list[Link]]:
    """The links that a cut drops, for each choice of different servers for its roles."""
    roles = [name for name in event.targets if name in ROLES]
    fixed = {name: int(name) for name in event.targets if name.isdigit()}
    fixed |= {name: servers + client for name in event.targets if (client := client_number(name)) is not None}
    for chosen in permutations(set(range(servers)) - set(fixed.values()), len(roles)):
        yield links(event, fixed | dict(zip(roles, chosen)), servers)


def link_name(link: Link, servers: int) -> str:
    """A link in messages: `0 to client1`."""
    return " to ".join(str(node) if node < servers else f"{CLIENT}{node - servers}" for node in link)


def _some(found: list[int], what: str) -> list[int]:
    if not found:
        raise LaunchError(f"no {what}")
    return found


def led(status: dict) -> dict[int, int]:
    """The number of partitions that each server leads, by its id, for servers that are a member of any."""
    leads = {member["id"]: 0 for each in status["partitions"] for member in each["members"]}
    for partition in status["partitions"]:
        if partition["leader"] is not None:
            leads[partition["leader"]] = leads.get(partition["leader"], 0) + 1
    return leads


def find_transfer(status: dict) -> tuple[int, int]:
    """A partition of the server that leads the most, and the id of its voter that leads the fewest."""
    leads = led(status)
    busiest = max(leads, key=lambda id: (leads[id], -id), default=None)
    for partition in status["partitions"]:
        if partition["leader"] == busiest:
            others = [m["id"] for m in partition["members"] if m["voter"] and m["id"] != busiest]
            if others:
                return partition["number"], min(others, key=lambda id: (leads[id], id))
    raise LaunchError("no partition has a leader and another replica that could lead")


COLUMNS = (
    "event", "action", "target", "server", "asked_secs", "begin_secs", "end_secs", "took", "detail",
    *(field.name for field in fields(Effect)),
)  # fmt: skip


def row(outcome: Outcome) -> dict[str, object]:
    """An outcome in the form of run.json and events.csv; unknown values are null."""
    event = outcome.event
    values = (
        event.text, event.action, event.target, outcome.server, event.at_secs,
        outcome.begin_secs, outcome.end_secs, outcome.took, outcome.detail,
        *astuple(outcome.effect),
    )  # fmt: skip
    return dict(zip(COLUMNS, values, strict=True))


def table(outcomes: list[Outcome]) -> str:
    """The content of events.csv: one row per event, in the order in which they began."""
    written = io.StringIO()
    rows = csv.DictWriter(written, COLUMNS, lineterminator="\n")
    rows.writeheader()
    rows.writerows(row(outcome) for outcome in outcomes)
    return written.getvalue()
