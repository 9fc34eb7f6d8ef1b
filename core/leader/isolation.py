"""Placement of isolated jobs, which must run alone because two nodes died while running them.

A session that serves the job's queue is emptied (it gets no new jobs), and then runs only this job. Each phase lasts at
most `ALONE_S`; after that, other jobs may run beside it. Two isolated jobs never share a node, because one could take
the other down.

So that other work continues, at most half of all sessions, and half of those that serve the queue, are closed at a
time; one is always allowed. After an isolated job, a session gets one round of other work, if any is ready, before it
is emptied again. On a single session the two therefore alternate, and neither starves.
"""

from __future__ import annotations

from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.records import IsolatedAssignment

if TYPE_CHECKING:
    from collections.abc import Container, Mapping

    from callboard.core.records import IsolatedJob, PoolView, SessionId, SessionView, Survey

ALONE_S: Final = 30.0
"""Time limit both for emptying a session and for running a job alone. Queues that only it serves wait meanwhile."""


class Turns(NamedTuple):
    """Isolation state kept between rounds. A new leader starts with an empty one.

    Attributes:
        served: Sessions that got an isolated job and have had no round of other work since.
        emptied_s: The time each session began emptying, including those that timed out and take other work again.
        alone_s: The time each session got its isolated job.
        closed: Sessions that get no other work.
    """

    served: frozenset[SessionId] = frozenset()
    emptied_s: Mapping[SessionId, float] = MappingProxyType({})
    alone_s: Mapping[SessionId, float] = MappingProxyType({})
    closed: frozenset[SessionId] = frozenset()


class Isolation(NamedTuple):
    """One round's isolation decision. The sessions in `turns.closed` get no other work in this round."""

    assignments: tuple[IsolatedAssignment, ...]
    turns: Turns


class _Candidate(NamedTuple):
    """A session, and its pool that serves a queue."""

    view: SessionView
    pool: PoolView

    @property
    def has_room(self) -> bool:
        """True if the pool can take another job."""
        return self.pool.held < self.pool.report.capacity


def isolate(survey: Survey, turns: Turns, *, max_batch: int, now_s: float = 0.0) -> Isolation:
    """Place up to `max_batch` of the survey's isolated jobs, and choose the sessions to keep free for them."""
    sessions = [view for view in survey.sessions if not view.draining]
    draining = {view.session for view in survey.sessions if view.draining}
    resting = {view.session for view in sessions if view.session in turns.served and _has_work(view, survey.ready)}
    alone_s = {view.session: turns.alone_s.get(view.session, now_s) for view in sessions if view.isolating}
    taken = {session for session, since_s in alone_s.items() if now_s - since_s < ALONE_S}
    emptied_s: dict[SessionId, float] = {}
    assignments: list[IsolatedAssignment] = []
    candidates_of: dict[str, list[_Candidate]] = {}
    for job in survey.isolated:
        if len(taken) >= max(1, len(sessions) // 2):
            break
        if job.queue not in candidates_of:
            candidates_of[job.queue] = _candidates(sessions, job)
        candidate = _choose(candidates_of[job.queue], taken, {*alone_s, *emptied_s, *resting}, turns.emptied_s)
        if candidate is None:
            continue
        session = candidate.view.session
        since_s = turns.emptied_s.get(session, now_s)
        late = now_s - since_s >= ALONE_S
        if (candidate.view.held == 0 or (late and candidate.has_room)) and len(assignments) < max_batch:
            assignments.append(IsolatedAssignment(session, candidate.pool.report.name, job))
            alone_s[session] = now_s
        else:
            emptied_s[session] = since_s
            if late and not candidate.has_room:
                continue  # full of long jobs: other pools continue, and this job gets the next vacancy
        taken.add(session)
    # A served session is exempt for the first round in which it is open again.
    served = {part.session for part in assignments}
    served |= {view.session for view in sessions if view.isolating and view.session in turns.served}
    closed = frozenset(draining | taken)
    return Isolation(tuple(assignments), Turns(frozenset(served), emptied_s, alone_s, closed))


def _choose(
    candidates: list[_Candidate], taken: set[SessionId], others: set[SessionId], chosen: Container[SessionId]
) -> _Candidate | None:
    """Choose a session for one job: an empty one, else one already being emptied, else the least loaded."""
    if sum(1 for candidate in candidates if candidate.view.session in taken) >= max(1, len(candidates) // 2):
        return None
    free = [one for one in candidates if one.view.session not in taken and one.view.session not in others]
    return min(
        free,
        key=lambda candidate: (
            candidate.view.held > 0,
            candidate.view.session not in chosen,
            candidate.view.held,
            candidate.view.session,
        ),
        default=None,
    )


def _candidates(sessions: list[SessionView], job: IsolatedJob) -> list[_Candidate]:
    """Return the sessions with a pool that serves the job's queue and has slots."""
    return [
        _Candidate(view, pool)
        for view in sessions
        for pool in view.pools
        if pool.report.capacity > 0 and any(share.queue == job.queue for share in pool.report.queues)
    ]


def _has_work(view: SessionView, ready: Mapping[str, int]) -> bool:
    """Return whether other jobs are ready that this session could run."""
    return any(
        ready.get(share.queue, 0) > 0 for pool in view.pools if pool.report.capacity > 0 for share in pool.report.queues
    )
