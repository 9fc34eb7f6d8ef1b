"""The sessions' views that a leader keeps from one round to the next, so that it reads only those that changed.

The store never gives a pool more than it has room for, so a view that is out of date wastes a round at most. What a
change has not been noted for is seen with the next look at all sessions, a second later: see `LeaderStore.survey`.
"""

from __future__ import annotations

from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from callboard.core.records import SessionId, SessionView, Survey

KEEP_FROM: Final = 32
"""Sessions. To read fewer costs a store no more than to note each change of theirs."""


class CachedSessions(NamedTuple):
    """What a leader knows of the sessions.

    Attributes:
        number: as the store gave it with the newest of the views; 0: all are to be read again.
        views: by session, the oldest first; their counters may have moved since.
    """

    number: int = 0
    views: Mapping[SessionId, SessionView] = MappingProxyType({})

    def known(self, keep_from: int) -> int | None:
        """What to tell the store with the next survey; with fewer sessions than `keep_from`, all are read."""
        return self.number if len(self.views) >= keep_from else None


def keep(number: int, sessions: Iterable[SessionView]) -> CachedSessions:
    """All sessions were read."""
    return CachedSessions(number, {view.session: view for view in sessions})


def merge(kept: CachedSessions, survey: Survey) -> CachedSessions | None:
    """What to keep after a survey; None: something does not fit, and all sessions are to be read."""
    if survey.live is None:
        return keep(survey.number, survey.sessions)
    views = {**kept.views, **{view.session: view for view in sorted(survey.sessions, key=_session)}}
    if len(views) != survey.live:  # some have ended
        return None
    return CachedSessions(survey.number, views)


def complete(survey: Survey, kept: CachedSessions) -> Survey:
    """The survey with all sessions; `kept`: what `merge` made of it."""
    return survey if survey.live is None else survey._replace(sessions=tuple(kept.views.values()), live=None)


def _session(view: SessionView) -> SessionId:
    return view.session
