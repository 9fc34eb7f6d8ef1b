"""The pools of a survey, as placement sees them."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from callboard.core.records import SessionId

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.records import (
        Assignment,
        NamedAssignment,
        Plan,
        PoolView,
        RerouteAssignment,
        SessionView,
        Survey,
    )

Pool = tuple[SessionId, str]


def with_more_held(sessions: Sequence[SessionView], more: Mapping[Pool, int]) -> tuple[SessionView, ...]:
    """Return the sessions as they will be with so many more jobs in these pools."""
    changed = {session for session, _ in more}
    return tuple(
        view
        if view.session not in changed
        else view._replace(
            pools=tuple(
                pool._replace(held=max(0, pool.held + more.get((view.session, pool.report.name), 0)))
                for pool in view.pools
            )
        )
        for view in sessions
    )


def pool_views(survey: Survey) -> dict[Pool, PoolView]:
    """Return the pools that take jobs."""
    return {
        (view.session, pool.report.name): pool for view in survey.sessions if not view.draining for pool in view.pools
    }


def serves(view: PoolView, queue: str) -> bool:
    """Return whether a pool takes jobs of a queue."""
    return any(share.queue == queue for share in view.report.queues)


def is_isolating(survey: Survey) -> bool:
    """Return whether a job runs alone on a node, or waits to."""
    return bool(survey.isolated) or any(view.isolating for view in survey.sessions)


def without_prefetched(survey: Survey, prefetched: Mapping[Pool, int]) -> Survey:
    """Return a survey in which no pool holds the jobs that wait for a key, since those use none of its capacity."""
    if not prefetched or is_isolating(survey):  # a node that has such jobs is not empty
        return survey
    fewer = {pool: -jobs for pool, jobs in prefetched.items()}
    return survey._replace(sessions=with_more_held(survey.sessions, fewer))


def planned_jobs(plan: Plan) -> Counter[Pool]:
    """Return the number of jobs that a plan gives to each pool."""
    planned = Counter[Pool]()
    requests: list[Assignment | NamedAssignment | RerouteAssignment] = [*plan.named, *plan.assignments, *plan.reroutes]
    for one in requests:
        planned[one.session, one.pool] += one.jobs
    return planned


def with_extra_capacity(plan: Plan, survey: Survey) -> Plan:
    """Allow a plan to exceed the capacities in this survey by just as much as it does."""
    planned = planned_jobs(plan)
    views = pool_views(survey) if planned else {}
    extra = {pool: view.held + planned[pool] - view.report.capacity for pool, view in views.items() if pool in planned}
    return plan._replace(extra_capacity=tuple((*pool, jobs) for pool, jobs in extra.items() if jobs > 0))
