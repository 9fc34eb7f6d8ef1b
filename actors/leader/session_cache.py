"""The leader's cached surveys of sessions; see `core/leader/session_cache.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.leader.session_cache import KEEP_FROM, CachedSessions, keep, merge

if TYPE_CHECKING:
    from callboard.core.ports import JobStore
    from callboard.core.records import (
        Epoch,
        LeaderPoll,
        Survey,
    )


class SessionCache:
    """The cache of session views. Used only by its Dispatcher's thread."""

    def __init__(self, store: JobStore, keep_from: int = KEEP_FROM) -> None:
        """Start empty. With `keep_from` or more sessions, only changed ones are read."""
        self._keep_from = keep_from
        self._store = store
        self._cached = CachedSessions()

    def begin(self) -> None:
        """Clear the cache for a new term."""
        self._cached = CachedSessions()

    def polled(self, poll: LeaderPoll) -> None:
        """Replace the cache with a full read, which also picks up unrecorded changes."""
        self._cached = keep(poll.number, poll.sessions)

    def read(self, epoch: Epoch, ready_limit: int, *, counters: bool) -> Survey:
        """Return `LeaderStore.survey` with all sessions. `counters` forces fresh heartbeat counters."""
        if counters:
            self._cached = self._cached._replace(number=0)
        known = self._cached.number if len(self._cached.views) >= self._keep_from else None
        survey = self._store.survey(epoch, ready_limit, known)
        cached = merge(self._cached, survey)
        if cached is None:
            survey = self._store.survey(epoch, ready_limit, 0)
            cached = keep(survey.number, survey.sessions)
        self._cached = cached
        return survey if survey.live is None else survey._replace(sessions=tuple(cached.views.values()), live=None)
