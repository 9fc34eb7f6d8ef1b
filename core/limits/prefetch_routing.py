"""Routing of prefetched jobs to the pools where a holder of their key has no prefetched job yet.

The usual plan would choose the least loaded pools, which are the wrong ones. A plan names no jobs, but the store
assigns ready jobs in order, so the leader can predict where newly admitted ones go. If the prediction is wrong, the
prefetched job gets its key from the leader, as fast as any other job.
"""

from __future__ import annotations

from collections import Counter
from itertools import groupby, islice
from operator import attrgetter
from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.limits.handover import PER_HOLDER_MAX
from callboard.core.records import Assignment, SessionId

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence

    from callboard.core.records import Plan, PoolView, SessionView, Survey, Waiter

Pool = tuple[SessionId, str]

_LEVEL_MAX: Final = 1 + PER_HOLDER_MAX
"""Maximum jobs per slot: one running and its prefetched jobs. More would tie a key to a node without slots for it."""


class Admitted(NamedTuple):
    """A job that has just become ready.

    Attributes:
        rank: Its rank in its queue.
        follows: The key for which it is prefetched, if any.
        in_batch: It is one of several jobs of a serial key, which must go to one pool.
    """

    id: str
    queue: str
    rank: int
    follows: str | None
    in_batch: bool = False


class Needs(NamedTuple):
    """The prefetched jobs that pools lack.

    Attributes:
        lacking: Their number, by key.
        reserved: The room for them that a backlog's other jobs must leave free.
        holders: The jobs that they would follow, by key.
    """

    lacking: Mapping[str, Counter[Pool]]
    reserved: Counter[Pool]
    holders: Mapping[str, Counter[Pool]] = MappingProxyType({})


class PrefetchRouting:
    """One leader's in-memory record of the pool that each admitted job probably went to."""

    def __init__(self) -> None:
        self._pools: dict[str, Pool] = {}
        self._slots: dict[Pool, int] = {}  # as of the last plan
        self._left_ready: dict[str, Admitted] = {}

    def left(self, job_id: str) -> None:
        """Forget a job that is no longer admitted."""
        self._pools.pop(job_id, None)
        self._left_ready.pop(job_id, None)

    @property
    def has_left_ready(self) -> bool:
        """True if the last plan had no room for some jobs that are routed."""
        return bool(self._left_ready)

    def take_left_ready(self) -> list[Admitted]:
        """Return and forget the jobs for which the last plan had no room. The next one must route them."""
        jobs, self._left_ready = list(self._left_ready.values()), {}
        return jobs

    def unrouted(self, job_ids: Iterable[str]) -> int:
        """Count the jobs that were left ready. They take the next room in any pool, before later ones."""
        return sum(job_id not in self._pools for job_id in job_ids)

    def lacking(
        self, holders: Iterable[str], prefetched: Iterable[str], per_holder: int = 1, *, ended: int = 0
    ) -> Counter[Pool]:
        """Return by pool how many more prefetched jobs a key's holders need there.

        A pool with more holders than slots needs none, so that the key moves on to pools that can run its jobs.
        `ended` of the holders have handed their keys over, and count only until their ends are reported.
        """
        wanted = {
            pool: min(jobs, self._slots_of(pool)) * per_holder
            for pool, jobs in self.by_pool(holders).items()
            if jobs - ended <= self._slots_of(pool)
        }
        return Counter(wanted) - self.by_pool(prefetched)

    def with_slots(self, holders: Iterable[str], prefetched: Iterable[str]) -> list[str]:
        """Return the prefetched jobs that could hold their key, in this order, without more holders than slots."""
        taken = self.by_pool(holders)
        jobs: list[str] = []
        for job_id in prefetched:
            if (pool := self._pools.get(job_id)) is not None:
                taken[pool] += 1
            if pool is None or taken[pool] <= self._slots_of(pool):
                jobs.append(job_id)
        return jobs

    def by_pool(self, job_ids: Iterable[str]) -> Counter[Pool]:
        """Count jobs by their pools, as far as those are known."""
        return Counter(self._pools[one] for one in job_ids if one in self._pools)

    def _slots_of(self, pool: Pool) -> int:
        """Return at least 1: under a limit of 1, no later job may pass a prefetched one."""
        return max(1, self._slots.get(pool, 0))

    def without_giver(self, holders: Mapping[str, int], prefetched: Mapping[str, int]) -> list[str]:
        """Return the prefetched jobs that cost more than each holder in their pools. Both map ids to costs."""
        highest: dict[Pool | None, int] = {}
        for job_id, cost in holders.items():
            pool = self._pools.get(job_id)
            highest[pool] = max(cost, highest.get(pool, 0))
        return [job_id for job_id, cost in prefetched.items() if cost > highest.get(self._pools.get(job_id), 0)]

    def promotion_order(self, holders: Iterable[str], prefetched: Collection[str]) -> list[str]:
        """Order a key's prefetched jobs, given oldest first, so that those about to get a handover come last.

        A pool hands keys over to its oldest jobs. If it does so before it hears that one was promoted, the promotion is
        wasted. In a busy pool that would happen to the next oldest job again, and the capacity would stay unused. Half
        of a pool's holders are expected to end that soon. A pool with several holders, and several jobs for each, also
        reports its handovers late, so only the last job for each is safe.
        """
        in_line = self.by_pool(prefetched)
        handovers = Counter[Pool]()
        for holders_pool, jobs in self.by_pool(holders).items():
            reports_late = jobs > 1 and in_line[holders_pool] >= 2 * jobs
            handovers[holders_pool] = in_line[holders_pool] - jobs if reports_late else jobs // 2
        others: list[str] = []
        next_in_pool: list[str] = []
        for job_id in prefetched:
            pool = self._pools.get(job_id)
            if pool is not None and handovers[pool]:
                handovers[pool] -= 1
                next_in_pool.append(job_id)
            else:
                others.append(job_id)
        return [*others, *reversed(next_in_pool)]

    def plan(
        self,
        survey: Survey,
        admitted: Sequence[Admitted],
        needs: Needs,
        decide: Callable[[Survey], Plan],
        ready: Mapping[str, Sequence[Waiter]],
    ) -> Plan:
        """Plan with `decide`, but send each key's prefetched jobs to the pools that lack them."""
        self._slots = {
            (view.session, pool.report.name): pool.report.slots for view in survey.sessions for pool in view.pools
        }
        by_queue: dict[str, list[Admitted]] = {}
        for one in sorted(admitted, key=attrgetter("rank")):
            by_queue.setdefault(one.queue, []).append(one)
        by_queue = {queue: jobs for queue, jobs in by_queue.items() if len(jobs) <= survey.ready.get(queue, 0)}
        preferred = dict(
            _preferred_pools(
                survey, [one for jobs in by_queue.values() for one in jobs], needs, has_backlog=bool(ready)
            )
        )
        routed = Counter(preferred.values())
        reserved = needs.reserved - routed
        plan = decide(
            survey._replace(
                sessions=with_more_held(survey.sessions, routed + reserved),
                ready={
                    queue: count - sum(one.id in preferred for one in by_queue.get(queue, ()))
                    for queue, count in survey.ready.items()
                },
            )
        )
        assignments = [one for one in plan.assignments if one.queue not in by_queue]
        for queue, jobs in by_queue.items():
            usual = [(one.session, one.pool) for one in plan.assignments if one.queue == queue for _ in range(one.jobs)]
            older = survey.ready[queue] - len(jobs)
            if queue in ready:
                ids = {one.id for one in jobs}
                older = min(older, sum(one.position <= jobs[0].rank and one.id not in ids for one in ready[queue]))
                # The store assigns these first. If they had no room, neither would the prefetched jobs behind them.
                ahead = older + sum(not one.follows and one.id not in preferred for one in jobs)
                usual += _take_room(reserved, survey, queue, ahead - len(usual))
                usual += _take_preferred(preferred, jobs, ahead - len(usual))
            pools = self._deal(usual, older, jobs, preferred)
            self._left_ready |= {one.id: one for one in jobs if (one.follows or routed) and one.id not in self._pools}
            assignments += [Assignment(*pool, queue, len(list(run))) for pool, run in groupby(pools)]
        return plan._replace(assignments=tuple(assignments))

    def _deal(
        self, usual: Sequence[Pool], older: int, jobs: Sequence[Admitted], preferred: Mapping[str, Pool]
    ) -> list[Pool]:
        """Return a pool for each ready job of a queue, while capacity lasts; `older` jobs precede these."""
        pools, rest = list(usual[:older]), iter(usual[older:])
        for one in jobs if len(pools) == older else ():
            if (pool := preferred.get(one.id) or next(rest, None)) is None:
                break
            pools.append(pool)
            self._pools[one.id] = pool
        return [*pools, *rest]


def _take_room(room: Counter[Pool], survey: Survey, queue: str, jobs: int) -> list[Pool]:
    """Return a pool of the queue for up to `jobs` jobs, and subtract these from `room`."""
    views = pool_views(survey) if jobs > 0 else {}
    pools = [pool for pool in room.elements() if pool in views and _serves(views[pool], queue)][:jobs]
    room.subtract(pools)
    return pools


def _take_preferred(preferred: dict[str, Pool], jobs: Sequence[Admitted], count: int) -> list[Pool]:
    """Remove and return the preferred pools of up to `count` of the last jobs."""
    last = [one.id for one in reversed(jobs) if one.id in preferred][: max(0, count)]
    return [preferred.pop(job_id) for job_id in last]


def spare_room(survey: Survey, admitted: Iterable[Admitted]) -> dict[str, int]:
    """Return by queue the most jobs that one pool prefetches, less the backlog that was there before `admitted`."""
    backlog = Counter(survey.ready) - Counter(one.queue for one in admitted)
    spare: dict[str, int] = {}
    for report in (pool.report for view in survey.sessions if not view.draining for pool in view.pools):
        for queue, _ in report.queues:
            spare[queue] = max(spare.get(queue, 0), report.capacity - report.slots - backlog[queue])
    return spare


def with_more_held(sessions: Sequence[SessionView], more: Mapping[Pool, int]) -> tuple[SessionView, ...]:
    """Return the sessions as they will be with so many more jobs in these pools."""
    changed = {session for session, _ in more}
    return tuple(
        view
        if view.session not in changed
        else view._replace(
            pools=tuple(
                pool._replace(held=pool.held + more.get((view.session, pool.report.name), 0)) for pool in view.pools
            )
        )
        for view in sessions
    )


def pool_views(survey: Survey) -> dict[Pool, PoolView]:
    """Return the pools that take jobs."""
    return {
        (view.session, pool.report.name): pool for view in survey.sessions if not view.draining for pool in view.pools
    }


def _serves(view: PoolView, queue: str) -> bool:
    return any(share.queue == queue for share in view.report.queues)


def is_isolating(survey: Survey) -> bool:
    """Return whether a job runs alone on a node, or waits to."""
    return bool(survey.isolated) or any(view.isolating for view in survey.sessions)


def free_capacity(survey: Survey) -> dict[Pool, int]:
    """Return how many more jobs each pool takes."""
    return {pool: max(0, view.report.capacity - view.held) for pool, view in pool_views(survey).items()}


def _preferred_pools(
    survey: Survey, jobs: Sequence[Admitted], needs: Needs, *, has_backlog: bool
) -> Iterator[tuple[str, Pool]]:
    """Yield jobs' preferred pools; none during isolation, as only the usual plan knows the reserved nodes."""
    if is_isolating(survey):
        return
    views = pool_views(survey)
    room = {pool: min(view.report.capacity, _LEVEL_MAX * view.report.slots) - view.held for pool, view in views.items()}
    if has_backlog:  # other jobs keep every pool above that level
        room = free_capacity(survey)
    # All batches of a queue go to one pool, because the store interleaves the jobs of different keys.
    for queue, batches in groupby((one for one in jobs if one.in_batch), attrgetter("queue")):
        free = {pool: view.report.capacity - view.held for pool, view in views.items() if _serves(view, queue)}
        if free:
            roomiest = max(free, key=free.__getitem__)
            yield from ((one.id, roomiest) for one in islice(batches, max(0, free[roomiest])))
    for one in jobs:
        if one.follows is None or not (lacks := needs.lacking.get(one.follows)):
            continue
        # There may be too few for all, as under a rate. No holder gets a second one while another has none.
        holders = needs.holders.get(one.follows, Counter[Pool]())
        per_holder = {
            pool: prefetched / max(1, holders[pool])
            for pool, prefetched in lacks.items()
            if prefetched and room.get(pool, 0) > 0 and _serves(views[pool], one.queue)
        }
        if per_holder:
            neediest = max(per_holder, key=per_holder.__getitem__)
            lacks[neediest] -= 1
            room[neediest] -= 1
            yield one.id, neediest
