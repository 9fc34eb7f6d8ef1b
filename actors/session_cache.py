"""The leader's view of the sessions: kept from one round to the next, see `core/leader/session_cache.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.leader.session_cache import KEEP_FROM, CachedSessions, complete, keep, merge

if TYPE_CHECKING:
    from callboard.core.ports import JobStore
    from callboard.core.records import Epoch, LeaderPoll, Survey


class SessionCache:
    """Of one Dispatcher, by its own thread only."""

    def __init__(self, store: JobStore, keep_from: int = KEEP_FROM) -> None:
        """Know nothing. From `keep_from` sessions on, only those that changed are read."""
        self._keep_from = keep_from
        self._store = store
        self._kept = CachedSessions()

    def begin(self) -> None:
        """A new term: what was seen before counts no more."""
        self._kept = CachedSessions()

    def looked(self, look: LeaderPoll) -> None:
        """All sessions were read: that also mends what no change was noted for."""
        self._kept = keep(look.number, look.sessions)

    def read(self, epoch: Epoch, ready_limit: int, *, counters: bool) -> Survey:
        """As `LeaderStore.survey`, with all sessions; `counters`: theirs are wanted as they are now."""
        if counters:
            self._kept = self._kept._replace(number=0)
        survey = self._store.survey(epoch, ready_limit, self._kept.known(self._keep_from))
        kept = merge(self._kept, survey)
        if kept is None:
            survey = self._store.survey(epoch, ready_limit, 0)
            kept = keep(survey.number, survey.sessions)
        self._kept = kept
        return complete(survey, kept)
