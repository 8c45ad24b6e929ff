"""Pure: the events of `stores`, which every replicated store can have."""

from __future__ import annotations

from bench.launcher.deployments.replicated_store import member_event_refusal
from bench.launcher.faults import events
from bench.launcher.faults.events import Event
from bench.launcher.other_stores.store_description import MEMBERS_MAX

# The members of each known replicated store.
MEMBERS = 3
# The events of a run must end before its window does.
MARGIN_SECS = 0.001


def parse_event(text: str) -> list[Event]:
    found = events.parse_all(text)
    check_members(found, MEMBERS_MAX)
    return found


def check_members(planned: list[Event], members: int) -> None:
    events.check_each(planned, lambda event: member_event_refusal(event, members))


def within(event: Event, window_secs: float) -> Event:
    """A longer pause or cut ends with the measured window."""
    left_secs = window_secs - event.at_secs - MARGIN_SECS
    if event.secs and 0 < left_secs < event.secs:
        return events.parse(f"{event.text.rsplit(maxsplit=1)[0]} {left_secs:.3f}s")
    return event
