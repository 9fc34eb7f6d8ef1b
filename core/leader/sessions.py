"""Session expiry: the leader ends a session whose heartbeat counter has stalled.

Only the time between two successful store reads counts, by the leader's own boot clock. No node can send heartbeats
during a store outage, so an outage must not expire sessions. A new term starts from an empty `Watch`.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Final, NamedTuple

from callboard.core.records import SessionId

GAP_MAX_S: Final = 2.0
"""Default cap on the time counted between two reads."""


class Reading(NamedTuple):
    """A session's heartbeat counter and TTL, as read from the store."""

    counter: int
    ttl_s: float


class SameNameSession(NamedTuple):
    """A session with the same name as a starting node, which waits for it to end.

    Attributes:
        session: The session's id.
        counter: Its heartbeat counter when first seen.
        since_s: The boot clock at that time.
        moved: The counter has moved since, or another session has taken the name.
    """

    session: SessionId
    counter: int
    since_s: float
    moved: bool = False


def wait_for(
    namesake: SameNameSession | None, session: SessionId, counter: int, now_s: float, patience_s: float
) -> tuple[SameNameSession, bool]:
    """Check a same-name session. Return the new state, and whether its node is alive, so waiting is futile.

    A stalled session is awaited for as long as it takes a leader to expire it. A live one may be shutting down, so it
    is awaited for `patience_s`.
    """
    if namesake is None:
        return SameNameSession(session, counter, now_s), False
    moved = namesake.moved or (session, counter) != (namesake.session, namesake.counter)
    return namesake._replace(moved=moved), moved and now_s - namesake.since_s > patience_s


class StalledSession(NamedTuple):
    """A heartbeat counter, the counted seconds since it last moved, and whether it has moved in this term."""

    counter: int
    still_s: float
    moved: bool = False


class Watch(NamedTuple):
    """The leader's heartbeat observations in this term.

    Attributes:
        gap_max_s: The cap on the time counted between two successful reads, as a paused or disconnected leader observes
            nothing. Well below the session TTL, and above the read interval.
        read_s: The boot clock after the last read, if it succeeded.
        seen: The sessions of the last successful read.
    """

    gap_max_s: float = GAP_MAX_S
    read_s: float | None = None
    seen: Mapping[SessionId, StalledSession] = MappingProxyType({})


def observe(
    watch: Watch, readings: Mapping[SessionId, Reading], now_s: float, *, ok: bool, took_s: float = 0.0
) -> tuple[Watch, tuple[SessionId, ...]]:
    """Process one read of the heartbeat counters.

    Args:
        watch: The previous state; `Watch()` at the start of a term.
        readings: Every live session; ignored if the read failed.
        now_s: The boot clock before the read.
        ok: The read succeeded. The intervals before and after a failed read are not counted.
        took_s: The read's duration, which is not counted because nothing was observed meanwhile.

    Returns:
        The new state, and the expired sessions, oldest first. They are returned again for as long as the store shows
        them unchanged.
    """
    if not ok:
        return Watch(watch.gap_max_s, None, watch.seen), ()
    gap_s = 0.0 if watch.read_s is None else min(max(now_s - watch.read_s, 0.0), watch.gap_max_s)
    seen: dict[SessionId, StalledSession] = {}
    for session, reading in readings.items():
        before = watch.seen.get(session)
        if before is None:
            seen[session] = StalledSession(reading.counter, 0.0)
        elif before.counter != reading.counter:
            seen[session] = StalledSession(reading.counter, 0.0, moved=True)
        else:
            seen[session] = before._replace(still_s=before.still_s + gap_s)
    ended = tuple(sorted(session for session, still in seen.items() if still.still_s >= readings[session].ttl_s))
    return Watch(watch.gap_max_s, now_s + took_s, seen), ended
