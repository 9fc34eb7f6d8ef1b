"""The leader's cache of session views, which lets a round read only the sessions that changed.

The store never exceeds a pool's capacity, so a stale view wastes at most one round. Unrecorded changes are picked up by
the next full read, a second later: see `LeaderStore.survey`.
"""

from __future__ import annotations

from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from callboard.core.records import SessionId, SessionView, Survey

KEEP_FROM: Final = 32
"""Minimum sessions for caching. Reading fewer costs a store no more than tracking their changes."""


class CachedSessions(NamedTuple):
    """The leader's cached session views.

    Attributes:
        number: The store's change number for the newest view; 0 forces a full read.
        views: The views by session, oldest first. Their heartbeat counters may be stale.
    """

    number: int = 0
    views: Mapping[SessionId, SessionView] = MappingProxyType({})


def keep(number: int, sessions: Iterable[SessionView]) -> CachedSessions:
    """Build the cache from a full read of the sessions."""
    return CachedSessions(number, {view.session: view for view in sessions})


def merge(kept: CachedSessions, survey: Survey) -> CachedSessions | None:
    """Merge a survey into the cache. Return None if they disagree and a full read is needed."""
    if survey.live is None:
        return keep(survey.number, survey.sessions)
    views = {**kept.views, **{view.session: view for view in sorted(survey.sessions, key=lambda view: view.session)}}
    if len(views) != survey.live:  # some have ended
        return None
    return CachedSessions(survey.number, views)
