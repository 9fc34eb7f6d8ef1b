"""Placement: which pool gets which of a round's ready jobs.

Most jobs can run in any pool of their queue. For those a plan has only numbers, which go to the least loaded pools
(`assignment.py`), and the store picks the jobs by rank. A pool's load is its jobs for each slot, and pools with equal
loads take turns. Tenants and keys decide when a job becomes ready (`core/limits/admission.py`), and mostly not where.

A job that needs a certain pool is assigned by name:

| job | its pool | why |
|---|---|---|
| a trial | one that was ejected for its failures | only a run shows whether it has recovered (`outliers.py`) |
| a batch under a serial key | the one with the most free capacity | each job starts where the one before it ends |
| a job that is prefetched for a key | one that runs a holder of that key | it takes the key over there |
| a retry | any but the one in which it failed | the node may have been the cause |
| a job that two nodes died of | one whose node has no other job | it may take down a third (`isolation.py`) |

A job of the first four kinds that finds no such pool goes by its rank, like any other. Only a retry may first wait
briefly for one. Retries are known from the reports of outlier detection, and only in short queues
(`retry_placement.py`).
"""

from __future__ import annotations

from collections import Counter
from itertools import groupby
from operator import attrgetter
from types import MappingProxyType
from typing import TYPE_CHECKING, NamedTuple

from callboard.core.leader import assignment
from callboard.core.leader.pools import (
    Pool,
    is_isolating,
    planned_jobs,
    pool_views,
    serves,
    with_extra_capacity,
    with_more_held,
    without_prefetched,
)
from callboard.core.records import Assignment, NamedAssignment

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence

    from callboard.core.records import Plan, PoolView, Survey


class Admitted(NamedTuple):
    """A job that becomes ready by this round's write.

    Attributes:
        rank: Its rank in its queue.
        awaited_key: The key for which it is prefetched, if any.
        batch_key: Its serial key, if it is one of several that are admitted for it.
    """

    id: str
    queue: str
    rank: int
    awaited_key: str | None = None
    batch_key: str | None = None


class KeyAffinity(NamedTuple):
    """Where the holders of keys run, and how many prefetched jobs can wait there; see `core/limits/prefetch.py`.

    Attributes:
        prefetched: The jobs that already wait for keys, by pool.
        holders: Each key's holders, by pool.
        lacking: How many more prefetched jobs those holders need.
        room: How many more each pool takes, of all keys together.
    """

    prefetched: Mapping[Pool, int] = MappingProxyType({})
    holders: Mapping[str, Counter[Pool]] = MappingProxyType({})
    lacking: Mapping[str, Counter[Pool]] = MappingProxyType({})
    room: Mapping[Pool, int] = MappingProxyType({})


class ReadyRetry(NamedTuple):
    """A ready job whose last attempt has failed.

    Attributes:
        jobs_ahead: The ready jobs of its queue that rank before it.
        may_wait: It had better wait for another pool than run in the one that failed it. That holds up its queue.
    """

    id: str
    jobs_ahead: int
    failed_in: Pool
    may_wait: bool


class Constraints(NamedTuple):
    """What placement knows beyond the survey.

    Attributes:
        awaited: The queues whose jobs wait in admission for slots. They keep their share of a pool.
        retries: By queue, in the order of their ranks.
    """

    admitted: Sequence[Admitted] = ()
    keys: KeyAffinity = KeyAffinity()
    awaited: Collection[str] = ()
    trials: Sequence[NamedAssignment] = ()
    retries: Mapping[str, Sequence[ReadyRetry]] = MappingProxyType({})


def place(
    survey: Survey, constraints: Constraints, state: assignment.Credits, *, max_batch: int, now_s: float = 0.0
) -> tuple[Plan, assignment.Credits]:
    """Return a round's assignments, and the state for the next round.

    The survey has only the pools that may get jobs, and counts the admitted jobs as ready.
    """
    seen = without_prefetched(survey, constraints.keys.prefetched)

    # While a job must run alone, only `assignment.plan` knows which nodes are kept free for it.
    admitted = [job for job in constraints.admitted if job.queue in survey.ready]
    pools = pool_views(seen) if admitted and not is_isolating(survey) else {}
    within_capacity = [*constraints.trials, *_place_batches(admitted, pools)]
    prefetched = _place_prefetched(admitted, constraints.keys, pools)
    named = (*within_capacity, *prefetched)

    if named:
        seen = seen._replace(
            sessions=with_more_held(seen.sessions, Counter((job.session, job.pool) for job in within_capacity)),
            ready=Counter(seen.ready) - Counter(job.queue for job in named),
        )
    plan, state = assignment.plan(seen, state, max_batch=max_batch, now_s=now_s, awaited=constraints.awaited)

    # Retries are named last, out of their queues' numbers. Otherwise they would get slots before their turn.
    for queue, retries in constraints.retries.items():
        open_sessions = tuple(view for view in seen.sessions if view.session not in state.turns.closed)
        plan = _place_retries(plan, queue, retries, pool_views(seen._replace(sessions=open_sessions)))

    plan = plan._replace(named=named + plan.named)
    if prefetched or constraints.keys.prefetched:
        plan = with_extra_capacity(plan, survey)  # the store counts them among a pool's jobs
    return plan, state


def _place_batches(admitted: Iterable[Admitted], pools: Mapping[Pool, PoolView]) -> list[NamedAssignment]:
    """Give each serial key's batch to the pool with the most free capacity, as far as it fits.

    Admission makes a batch only while its queue has spare capacity, so it takes no slot from an earlier job.
    """
    named: list[NamedAssignment] = []
    free = {pool: view.report.capacity - view.held for pool, view in pools.items()}
    for (_, queue), batch in groupby((job for job in admitted if job.batch_key), attrgetter("batch_key", "queue")):
        candidates = [pool for pool, view in pools.items() if free[pool] > 0 and serves(view, queue)]
        if candidates:
            emptiest = max(candidates, key=free.__getitem__)
            jobs = list(batch)[: free[emptiest]]
            free[emptiest] -= len(jobs)
            named += [NamedAssignment(*emptiest, queue, job.id) for job in jobs]
    return named


def _place_prefetched(
    admitted: Iterable[Admitted], keys: KeyAffinity, pools: Mapping[Pool, PoolView]
) -> list[NamedAssignment]:
    """Give each prefetched job to the pool that has the fewest of them for each holder of its key."""
    named: list[NamedAssignment] = []
    lacking = {key: jobs.copy() for key, jobs in keys.lacking.items()}
    room = Counter(keys.room)
    for job in admitted:
        if (key := job.awaited_key) is None or key not in lacking:
            continue
        # There may be too few for all, as under a rate. No holder gets a second one while another has none.
        per_holder = {
            pool: jobs / keys.holders[key][pool]
            for pool, jobs in lacking[key].items()
            if jobs and room[pool] and pool in pools and serves(pools[pool], job.queue)
        }
        if per_holder:
            neediest = max(per_holder, key=per_holder.__getitem__)
            lacking[key][neediest] -= 1
            room[neediest] -= 1
            named.append(NamedAssignment(*neediest, job.queue, job.id))
    return sorted(named, key=attrgetter("session", "queue"))  # a store writes neighbours together


def _place_retries(plan: Plan, queue: str, retries: Iterable[ReadyRetry], pools: Mapping[Pool, PoolView]) -> Plan:
    """Name each retry that might get the pool in which it failed, for a slot that is planned or free in another."""
    targets = [(one.session, one.pool) for one in plan.assignments if one.queue == queue for _ in range(one.jobs)]
    free = _slots_left(plan, queue, pools)
    named: list[NamedAssignment] = []
    for retry in retries:
        unnamed_ahead = retry.jobs_ahead - len(named)
        if unnamed_ahead >= len(targets) or retry.failed_in not in targets:
            continue  # it gets no slot yet, or a good one anyway
        planned = next((pool for pool in targets if pool != retry.failed_in), None)
        emptiest = max((pool for pool in free if pool != retry.failed_in), key=free.__getitem__, default=None)
        if planned is not None:  # it changes places with another job
            targets.remove(planned)
            named.append(NamedAssignment(*planned, queue, retry.id))
        elif emptiest is not None and free[emptiest] > 0:  # the plan has only its own pool, which gets one job less
            targets.pop()
            free.update({emptiest: -1, retry.failed_in: 1})
            named.append(NamedAssignment(*emptiest, queue, retry.id))
        elif emptiest is not None and retry.may_wait:  # the store goes by rank, so the jobs behind it must wait too
            del targets[unnamed_ahead:]
    of_others = [one for one in plan.assignments if one.queue != queue]
    of_queue = [Assignment(*pool, queue, len(list(jobs))) for pool, jobs in groupby(targets)]
    return plan._replace(named=(*plan.named, *named), assignments=(*of_others, *of_queue))


def _slots_left(plan: Plan, queue: str, pools: Mapping[Pool, PoolView]) -> Counter[Pool]:
    """Return the slots that stay free after a plan, in each pool of a queue."""
    planned = planned_jobs(plan)
    return Counter(
        {
            pool: min(view.report.slots, view.report.capacity) - view.held - planned[pool]
            for pool, view in pools.items()
            if view.report.slots and serves(view, queue)
        }
    )
