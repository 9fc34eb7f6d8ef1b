"""Dispatch rules: the leader's decision, made before it waits, on where the next jobs of each queue go.

On an ordinary day most slots are free, and a survey for each job would only tell the leader what it knows. So it
names, for each queue, a few pools and the number of jobs that each may hold. A new job goes to the least loaded of
them, by the store's own counts. The rules therefore stay the same from job to job, on one node or many.

Rules fill free slots and never prefetch. A job that they can't place gets a full round (`core/leader/assignment.py`).
The store checks them like any plan, so a stale rule costs that round and nothing else.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.leader.waterfill import fill
from callboard.core.records import Assignment, DirectDispatch

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

    from callboard.core.records import PoolView, SessionId, Survey

POOLS_MAX: Final = 8
"""The most pools in the rules of one queue. The store counts the jobs of each whenever it applies them."""
RULES_MAX: Final = 1_000
"""The most rules, since all are sent whenever the leader starts to wait. With more queues there are none."""
SEARCHED_QUEUES_MAX: Final = 50
"""The most queues that a store searches for jobs to assign by rules. With more, a survey finds them sooner."""
JOBS_MAX: Final = 100
"""The most jobs that one operation assigns by rules. More are a backlog, which full rounds assign in larger batches."""
ARRIVAL_MARGIN_MS: Final = 1_000
"""The ranks read on each side of the announced ones, so that jobs keep their order if a notification is late."""


class _Candidate(NamedTuple):
    """A pool that may get a rule. Candidates sort by preference."""

    load: float
    is_remote: bool
    session: SessionId
    pool: str
    slots: int


class PoolLoad(NamedTuple):
    """The jobs that a rule's pool holds, and how many more its capacity allows, by the store's counts."""

    held: int
    free: int


def dispatch_rules(survey: Survey, own: SessionId | None, excluded: Collection[str] = ()) -> tuple[DirectDispatch, ...]:
    """Return the rules for all queues. There are none while a job waits to run alone, since a node must empty for it.

    Args:
        survey: The last survey, restricted to sessions that may receive jobs.
        own: The session of the leader's node. It wins ties, since its jobs need no notification.
        excluded: Queues that get no rule, such as those that may close while the leader waits.
    """
    candidates: dict[str, list[_Candidate]] = {}
    for view in survey.sessions:
        if view.draining or view.isolating:
            continue
        for pool in filter(_takes_jobs, view.pools):
            report = pool.report
            candidate = _Candidate(
                pool.held / report.slots, view.session != own, view.session, report.name, report.slots
            )
            for share in report.queues:
                if share.queue not in excluded:
                    candidates.setdefault(share.queue, []).append(candidate)
    if survey.isolated or not 0 < len(candidates) <= RULES_MAX:
        return ()
    pools_max = min(POOLS_MAX, RULES_MAX // len(candidates))
    return tuple(rule for queue, pools in candidates.items() for rule in _rules_of(queue, pools, pools_max))


def sharing_pools_with(survey: Survey, backlogged: Collection[str]) -> set[str]:
    """Return the other queues of the pools that serve these. By a rule, their jobs would take slots out of turn."""
    pools = (pool for view in survey.sessions for pool in view.pools) if backlogged else ()
    served = ({share.queue for share in pool.report.queues} for pool in pools)
    return {queue for queues in served if not queues.isdisjoint(backlogged) for queue in queues}.difference(backlogged)


def _takes_jobs(pool: PoolView) -> bool:
    return pool.report.capacity > 0 and pool.report.slots > 0


def _rules_of(queue: str, candidates: Iterable[_Candidate], pools_max: int) -> list[DirectDispatch]:
    by_load = sorted(candidates)
    # The chosen pools must not fill up while those that were left out stay idle.
    load_max = by_load[pools_max].load if len(by_load) > pools_max else 1.0
    # This order ignores the load, so that unchanged pools give unchanged rules.
    chosen = sorted(by_load[:pools_max], key=lambda pool: (pool.is_remote, pool.session))
    return [
        DirectDispatch(pool.session, pool.pool, queue, min(pool.slots, int(load_max * pool.slots) + 1))
        for pool in chosen
    ]


def by_queue(rules: Iterable[DirectDispatch]) -> dict[str, list[DirectDispatch]]:
    """Group rules by their queue, keeping their order."""
    grouped: dict[str, list[DirectDispatch]] = {}
    for rule in rules:
        grouped.setdefault(rule.queue, []).append(rule)
    return grouped


def spread(jobs: int, rules: Sequence[DirectDispatch], loads: Sequence[PoolLoad]) -> list[Assignment]:
    """Give each of a queue's ready jobs to the least loaded pool of its rules that has room. Ties go to the first."""
    pools = list(zip(rules, loads, strict=True))
    shares = fill(
        jobs,
        rates=[max(1, rule.most) for rule in rules],
        levels=[load.held / max(1, rule.most) for rule, load in pools],
        limits=[max(0, min(load.free, rule.most - load.held)) for rule, load in pools],
    )
    return [
        Assignment(rule.session, rule.pool, rule.queue, share)
        for rule, share in zip(rules, shares, strict=True)
        if share
    ]
