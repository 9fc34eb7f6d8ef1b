"""Which session runs a job that must be alone on its node, because two nodes died under it.

The rule: a session that serves the job's queue is emptied (it gets nothing new), then it gets this one job, and
nothing else until that has ended. Each of the two lasts `ALONE_S` at most: what still runs then does so beside the
job, and others may join it. But never two such jobs on one node, for one of them would take the other with it.
At most half of the sessions, and at most half of those that serve the queue, are closed so at a time (but always one),
so that the other work goes on. A session that has had its isolated job first gets one round of other work, if any is
ready for it, before it is emptied again: where there is one session only, one filling of it and one isolated job
alternate, and neither starves.
"""

from __future__ import annotations

from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.records import IsolatedAssignment

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.records import IsolatedJob, PoolView, SessionId, SessionView, Survey

ALONE_S: Final = 30.0
"""So long at most a session is emptied for a job, and so long at most it has nothing else beside it: other queues wait
meanwhile, if no other node serves them."""


class Turns(NamedTuple):
    """What isolation remembers between rounds; a new leader starts with an empty one.

    Attributes:
        emptying: sessions that get nothing new because an isolated job waits for them to be empty, or for the next
            round.
        served: sessions that were given an isolated job and have had no round of other work since.
        emptied_s: since when sessions are emptied, also those that take other work again as that took too long.
        alone_s: since when sessions have an isolated job.
        closed: sessions that get no other work.
    """

    emptying: frozenset[SessionId] = frozenset()
    served: frozenset[SessionId] = frozenset()
    emptied_s: Mapping[SessionId, float] = MappingProxyType({})
    alone_s: Mapping[SessionId, float] = MappingProxyType({})
    closed: frozenset[SessionId] = frozenset()


class Isolation(NamedTuple):
    """What is decided about isolated jobs; the turns' `closed` sessions get no other work in this round."""

    assignments: tuple[IsolatedAssignment, ...]
    turns: Turns


class _Place(NamedTuple):
    """A session that serves a queue, and by which pool."""

    view: SessionView
    pool: PoolView

    @property
    def has_room(self) -> bool:
        """The pool may take one more."""
        return self.pool.held < self.pool.report.capacity


def isolate(survey: Survey, turns: Turns, *, max_batch: int, now_s: float = 0.0) -> Isolation:
    """Decide where the survey's isolated jobs go, max_batch at most, and which sessions are kept free for them."""
    sessions = [view for view in survey.sessions if not view.draining]
    draining = {view.session for view in survey.sessions if view.draining}
    resting = {view.session for view in sessions if view.session in turns.served and _has_work(view, survey.ready)}
    alone_s = {view.session: turns.alone_s.get(view.session, now_s) for view in sessions if view.isolating}
    taken = {session for session, since_s in alone_s.items() if now_s - since_s < ALONE_S}
    emptied_s: dict[SessionId, float] = {}
    chosen = turns.emptying | turns.emptied_s.keys()
    assignments: list[IsolatedAssignment] = []
    emptying: set[SessionId] = set()
    places_of: dict[str, list[_Place]] = {}
    for job in survey.isolated:
        if len(taken) >= max(1, len(sessions) // 2):
            break
        if job.queue not in places_of:
            places_of[job.queue] = _places(sessions, job)
        place = _choose(places_of[job.queue], taken, {*alone_s, *emptied_s, *resting}, chosen)
        if place is None:
            continue
        session = place.view.session
        since_s = turns.emptied_s.get(session, now_s)
        late = now_s - since_s >= ALONE_S
        if (place.view.held == 0 or (late and place.has_room)) and len(assignments) < max_batch:
            assignments.append(IsolatedAssignment(session, place.pool.report.name, job))
            alone_s[session] = now_s
        else:
            emptied_s[session] = since_s
            if late and not place.has_room:
                continue  # its pool is full of long ones: the others go on, and its next free place is this job's
            emptying.add(session)
        taken.add(session)
    # A served session rests for the one round in which it is open again; then it may be chosen anew.
    served = {part.session for part in assignments}
    served |= {view.session for view in sessions if view.isolating and view.session in turns.served}
    closed = frozenset(draining | taken)
    return Isolation(tuple(assignments), Turns(frozenset(emptying), frozenset(served), emptied_s, alone_s, closed))


def _choose(
    places: list[_Place], taken: set[SessionId], others: set[SessionId], chosen: frozenset[SessionId]
) -> _Place | None:
    """The place for one job: an empty one, else one that is being emptied already, else the one that holds least."""
    if sum(1 for place in places if place.view.session in taken) >= max(1, len(places) // 2):
        return None
    free = [place for place in places if place.view.session not in taken and place.view.session not in others]
    return min(
        free,
        key=lambda place: (place.view.held > 0, place.view.session not in chosen, place.view.held,
                           place.view.session),
        default=None,
    )


def _places(sessions: list[SessionView], job: IsolatedJob) -> list[_Place]:
    """The sessions with a pool that serves the job's queue and has slots."""
    return [
        _Place(view, pool)
        for view in sessions
        for pool in view.pools
        if pool.report.capacity > 0 and any(share.queue == job.queue for share in pool.report.queues)
    ]


def _has_work(view: SessionView, ready: Mapping[str, int]) -> bool:
    """Other work is ready that this session could do."""
    return any(
        ready.get(share.queue, 0) > 0
        for pool in view.pools
        if pool.report.capacity > 0
        for share in pool.report.queues
    )
