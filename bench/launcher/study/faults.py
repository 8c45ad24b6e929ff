"""Kills and pauses members of a store while it is measured."""

from __future__ import annotations

import threading

from bench.launcher import events
from bench.launcher.errors import LaunchError, UsageError
from bench.launcher.events import Event
from bench.launcher.study.servers import Server

SIGNALS = {"kill": "KILL", "stop": "TERM", "pause": "STOP"}


def parse_event(text: str) -> list[Event]:
    found = events.parse_all(text)
    for event in found:
        if event.action not in SIGNALS or event.target not in ("leader", "follower", "0", "1", "2"):
            raise UsageError(f"--event {text!r}: here {', '.join(SIGNALS)} are possible, of leader, follower, 0, 1 or 2")
    return found


class Faults:
    """Applies events to the members of a store, from the start of the measured window."""

    def __init__(self, server: Server, planned: list[Event]) -> None:
        self._server = server
        self._timers = [threading.Timer(event.at_secs, self._act, (event,)) for event in planned]
        self._left = len(planned)
        self._paused: dict[int, Event] = {}  # the event that pauses each member, by its port

    def begin(self) -> None:
        # An event that is due at once may add a timer of its own.
        for timer in list(self._timers):
            timer.start()

    def _act(self, event: Event) -> None:
        members, target = self._server.members, str(event.target)
        leader = self._server.leader()
        found = [port for port in members if (port == leader) == (target == "leader")]
        port = list(members)[int(target)] if target.isdigit() else found[0]
        # The first pause to end would end both.
        if event.secs and self._paused.setdefault(port, event) is not event:
            return
        members[port].signal(SIGNALS[event.action])
        self._left -= 1
        if event.secs:
            self._timers.append(resume := threading.Timer(event.secs, self._resume, (port,)))
            resume.start()

    def _resume(self, port: int) -> None:
        self._server.members[port].signal("CONT")
        del self._paused[port]

    def cancel(self) -> None:
        for timer in self._timers:
            timer.cancel()

    def check(self) -> None:
        """Raises a LaunchError if an event found no member, or came too late."""
        if self._left:
            raise LaunchError("the run was over before all events, there was no such member, or an earlier event still paused it")
