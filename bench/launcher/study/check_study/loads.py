"""Pure: the loads of `check`. Each is one run, on a new start of the store."""

from __future__ import annotations

import math
from dataclasses import dataclass, replace

# Every value is compared with the whole history of its key, and every write is read back.
CHECKED = "--warmup-secs 0 --audit --check-linearizability 1"
# Each task has a connection of its own, and its small batches overlap with those of the others.
RACING = "--tasks 8 --connections 8 --batch-size 2 --window 1"
# A lost insert stays lost until the audit, while a lost update is soon overwritten.
# The rate bounds the history of a fast store.
UNDER_FAULTS = f"--mix read=0.5,update=0.3,insert=0.2 --records 8 --rate 500 {RACING}"
# A follower that takes over shows the deletes that it has missed.
# With deletes, the readers of members ignore gets that find nothing. So cuts and kills of a minority have no deletes.
WITH_DELETES = f"--mix read=0.45,update=0.25,insert=0.2,delete=0.1 --records 8 --rate 500 {RACING}"
# At this rate a store is idle at most instants. So it is often killed after an acknowledgement, and before the next write.
NEARLY_IDLE = "--mix read=0.1,insert=0.9 --records 8 --rate 100 --tasks 2 --connections 2 --batch-size 1 --window 1"
KEY_PREFIX = "a-long-key-" * 9
# The first fault's time, and the time after the last one.
QUIET_SECS = 2
# These are longer than the usual election, so that a new leader acknowledges writes while the old one is away.
PAUSE_SECS, CUT_SECS = 4, 6
# The time in which a member catches up before the next fault.
GAP_SECS = 4


@dataclass(frozen=True)
class Subject:
    """The facts about a store that decide its loads."""

    members: int
    is_durable: bool
    tells_roles: bool = False
    cut_obstacle: str | None = None  # why its links cannot be cut
    protocol: str = ""  # of another store
    has_bridge: bool = False
    has_deletes: bool = False
    refuses_lengths: bool = False  # whether it has refused values of the load CHANGING_LENGTHS

    @property
    def minority(self) -> int:
        return (self.members - 1) // 2


@dataclass(frozen=True)
class Load:
    name: str
    flags: str  # of run-cluster.sh
    secs: int
    events: tuple[str, ...] = ()
    obstacle: str | None = None  # why it cannot be tried
    remark: str = ""  # limits the meaning of a pass
    hint: str = ""  # printed below a bug

    @property
    def words(self) -> list[str]:
        events = ["--event", " and ".join(self.events)] if self.events else []
        return [*CHECKED.split(), *self.flags.split(), "--secs", str(self.secs), *events]

    @property
    def cuts_links(self) -> bool:
        return any(" cut " in event for event in self.events)


CONTRACT = Load("contract", "--workload A --records 64 --tasks 2 --connections 2 --batch-size 32", 2)
GROWTH = Load("growth", "--mix read=0.3,insert=0.7 --records 64 --tasks 8 --connections 8 --batch-size 16 --operations 300k", 5)
CHANGING_LENGTHS = Load("changing-lengths", f"--workload A --records 8 --value-bytes 24..1000 {RACING}", 3)
DELETES = Load("deletes", f"--mix read=0.5,update=0.3,delete=0.2 --records 16 {RACING}", 3)
WITHOUT_FAULTS = (
    CONTRACT,
    Load("races", f"--workload A --records 4 {RACING}", 4),
    GROWTH,
    Load("long-keys", f"--workload A --records 64 --keys user --key-prefix {KEY_PREFIX} {RACING}", 2),
    CHANGING_LENGTHS,
    Load("long-values", f"--workload A --records 8 --value-bytes 24..100000 {RACING}", 2),
    DELETES,
)  # fmt: skip
EXPIRY = Load(
    "expiry",
    f"--mix read=0.9,update=0.1 --records 64 --ttl 600ms --rate 1000 {RACING}",
    4,
    hint="in this load, each put sets its key's time to live to 0.6 s",
)


def loads(subject: Subject) -> list[Load]:
    found = list(WITHOUT_FAULTS)
    found.append(replace(EXPIRY, obstacle="the client has no expiry for etcd") if subject.protocol == "etcd" else EXPIRY)
    if subject.members > 1:
        found += _of_minority(subject)
    obstacle = None if subject.is_durable else "only a store with durable = true is restarted"
    mix = "read=0.5,update=0.3,delete=0.2" if subject.has_deletes else "read=0.5,update=0.5"
    lengths = "" if subject.refuses_lengths else "--value-bytes 24..1000"
    under_load = f"--mix {mix} --records 16 {lengths} --rate 5000 {RACING}"
    remark = "all values had one length, because changing-lengths got errors" if subject.refuses_lengths else ""
    return [
        *found,
        _kill_all("kill-all-idle", NEARLY_IDLE, subject.members, obstacle),
        replace(_kill_all("kill-all-busy", under_load, subject.members, obstacle), remark=remark),
    ]


def _of_minority(subject: Subject) -> list[Load]:
    if not subject.minority:
        return [Load(name, "", 0, obstacle="two members have no minority") for name in ("pause", "cut", "kill")]
    minorities = _minorities(subject)
    pauses, pause_secs = _in_phases([[f"pause {it} {PAUSE_SECS}s" for it in minority] for minority in minorities], PAUSE_SECS)
    # The leader may change between two phases, so that no member named by its number is the leader. One more phase makes that rare.
    cut_minorities = [*minorities, minorities[0]]
    cuts, cut_secs = _in_phases([[f"cut {','.join(minority)}|rest {CUT_SECS}s"] for minority in cut_minorities], CUT_SECS)
    return [
        Load("pause", WITH_DELETES if subject.has_deletes else UNDER_FAULTS, pause_secs, pauses),
        Load("cut", UNDER_FAULTS, cut_secs, cuts, subject.cut_obstacle),
        _kill_minority(subject, minorities),
    ]


def _minorities(subject: Subject) -> list[list[str]]:
    """The minorities that are disturbed one after the other. Together they have the leader and a follower."""
    if subject.tells_roles:
        return [["leader", "follower"][: subject.minority], ["follower"]]
    size = subject.minority
    firsts = range(0, size * math.ceil(subject.members / size), size)
    return [[str((first + place) % subject.members) for place in range(size)] for first in firsts]


def _in_phases(phases: list[list[str]], lasting_secs: int, delay_secs: int = 0) -> tuple[tuple[str, ...], int]:
    """The events with their times, and the length of their window."""
    period = lasting_secs + GAP_SECS
    first = QUIET_SECS + delay_secs
    events = [f"{first + number * period}s {what}" for number, phase in enumerate(phases) for what in phase]
    return tuple(events), QUIET_SECS + len(phases) * period


def _kill_minority(subject: Subject, minorities: list[list[str]]) -> Load:
    """A member that has lost its state must stay down: it might vote twice, or against a write that it has confirmed."""
    if not subject.is_durable:
        events, secs = _in_phases([[f"kill {target}" for target in minorities[0]]], PAUSE_SECS)
        remark = "" if subject.tells_roles else "the members tell no roles, so the leader may have been spared"
        return Load("kill", UNDER_FAULTS, secs, events, remark=remark)
    kills, secs = _in_phases([[f"kill {target}" for target in minority] for minority in minorities], PAUSE_SECS)
    restarts, _ = _in_phases([["restart"] * len(minority) for minority in minorities], PAUSE_SECS, delay_secs=PAUSE_SECS)
    return Load("kill", UNDER_FAULTS, secs, (*kills, *restarts))


def _kill_all(name: str, flags: str, members: int, obstacle: str | None) -> Load:
    """Twice, because a store may damage its files only while it recovers."""
    period = 4 if members == 1 else 9
    events = [
        f"{QUIET_SECS + phase * period + later}s {action} {member}"
        for phase in range(2)
        for later, action in enumerate(("kill", "restart"))
        for member in range(members)
    ]
    return Load(name, flags, QUIET_SECS + period + 1 + QUIET_SECS, tuple(events), obstacle)
