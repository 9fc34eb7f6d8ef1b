"""Routing of prefetched jobs to the pools where a holder of their key has no prefetched job yet.

The usual plan would choose the least loaded pools, which are the wrong ones. A plan names no jobs, but the store
assigns ready jobs in order, so the leader can predict where newly admitted ones go. If the prediction is wrong, the
prefetched job gets its key from the leader, as fast as any other job.
"""

from __future__ import annotations

from collections import Counter, deque
from itertools import dropwhile, groupby, islice
from math import inf
from operator import attrgetter, itemgetter
from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.limits.handover import PER_HOLDER_MAX
from callboard.core.records import Assignment, SessionId

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping, Sequence

    from callboard.core.records import Plan, PoolView, RerouteAssignment, SessionView, Survey, Waiter

Pool = tuple[SessionId, str]

_LEFT_READY_MAX: Final = 100
"""The most jobs of a queue, apart from prefetched ones, that each plan tracks until they are assigned."""


class Admitted(NamedTuple):
    """A job that has just become ready.

    Attributes:
        rank: Its rank in its queue.
        follows: The key to whose holders it is sent, if any. Mostly it is prefetched for that key.
        in_batch: It is one of several jobs of a serial key, which must go to one pool.
        needs_slot: It was admitted for a free slot.
        last_pool: The pool that it has come back from. That one may be keeping its slot.
    """

    id: str
    queue: str
    rank: int
    follows: str | None
    in_batch: bool = False
    needs_slot: bool = False
    last_pool: Pool | None = None


class Needs(NamedTuple):
    """The prefetched jobs that pools lack.

    Attributes:
        lacking: Their number, by key.
        room: How many of them each pool takes beyond its capacity.
        holders: The jobs that they would follow, by key.
        offered: The part of that room which jobs that rank before them may take.
    """

    lacking: Mapping[str, Counter[Pool]]
    room: Counter[Pool]
    holders: Mapping[str, Counter[Pool]] = MappingProxyType({})
    offered: Mapping[Pool, int] = MappingProxyType({})


class PrefetchRouting:
    """One leader's in-memory record of the pool that each admitted job probably went to."""

    def __init__(self) -> None:
        self._pools: dict[str, Pool] = {}
        self._queues: dict[str, str] = {}
        self._slots: dict[Pool, int] = {}  # as of the last plan
        self._left_ready: dict[str, Admitted] = {}

    def left(self, job_id: str) -> None:
        """Forget a job that is no longer admitted."""
        self._pools.pop(job_id, None)
        self._queues.pop(job_id, None)
        self._left_ready.pop(job_id, None)

    @property
    def has_left_ready(self) -> bool:
        """True if the last plan had no room for some jobs that are routed."""
        return bool(self._left_ready)

    def take_left_ready(self) -> list[Admitted]:
        """Return and forget the jobs for which the last plan had no room. The next one must route them."""
        jobs, self._left_ready = list(self._left_ready.values()), {}
        return jobs

    def leave_ready(self, job: Admitted) -> None:
        """Record that a job is in no pool, so that the next plan routes it."""
        last_pool = self._pools.get(job.id)
        self.left(job.id)
        self._left_ready[job.id] = job._replace(last_pool=last_pool)

    def any_left_ready(self, job_ids: Iterable[str]) -> bool:
        """Return whether the last plan had no room for one of these jobs."""
        return bool(self._left_ready) and any(job_id in self._left_ready for job_id in job_ids)

    def left_ready_by_key(self) -> Counter[str]:
        """Count by key the prefetched jobs for which the last plan had no room."""
        return Counter(one.follows for one in self._left_ready.values() if one.follows is not None)

    def room(self, survey: Survey, holders: Collection[str], prefetched: Iterable[str]) -> Counter[Pool]:
        """Return how many more prefetched jobs the pools of these holders take.

        A pool takes none while other jobs should get the slots that handovers would keep.
        """
        if is_isolating(survey):
            return Counter()
        views, in_line, room = pool_views(survey), self.by_pool(prefetched), Counter[Pool]()
        queues: dict[Pool, set[str]] = {}
        for job_id in self._pools.keys() & holders:
            queues.setdefault(self._pools[job_id], set()).add(self._queues[job_id])
        for pool, jobs in self.by_pool(holders).items():
            if (view := views.get(pool)) is None or not view.report.capacity:
                continue
            free = view.report.capacity - view.held + in_line[pool]
            if free >= -jobs and _owed_to_other_queues(view, survey, queues[pool]) <= max(0, free):
                room[pool] = PER_HOLDER_MAX * view.report.slots - in_line[pool]
        return +room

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

    def with_free_slots(self, free_slots: Counter[Pool], prefetched: Iterable[str]) -> list[str]:
        """Return the prefetched jobs that would start at once if they got their keys, in this order."""
        free = free_slots.copy()
        jobs: list[str] = []
        for job_id in prefetched:
            if (pool := self._pools.get(job_id)) is not None and free[pool]:
                free[pool] -= 1
                jobs.append(job_id)
        return jobs

    def by_pool(self, job_ids: Iterable[str]) -> Counter[Pool]:
        """Count jobs by their pools, as far as those are known."""
        return Counter(self._pools[one] for one in job_ids if one in self._pools)

    def _slots_of(self, pool: Pool) -> int:
        """Return at least 1, also for a pool that no plan has seen yet."""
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
        preferred = dict(_preferred_pools(survey, [one for jobs in by_queue.values() for one in jobs], needs))
        offered = Counter(needs.offered) - Counter(preferred.values())
        batches = Counter(preferred[one.id] for one in admitted if one.in_batch and one.id in preferred)
        plan = decide(
            survey._replace(
                sessions=with_more_held(survey.sessions, batches),
                ready={
                    queue: count - sum(one.id in preferred for one in by_queue.get(queue, ()))
                    for queue, count in survey.ready.items()
                },
            )
        )
        assignments = [one for one in plan.assignments if one.queue not in by_queue]
        for queue, jobs in by_queue.items():
            usual = [(one.session, one.pool) for one in plan.assignments if one.queue == queue for _ in range(one.jobs)]
            others = survey.ready[queue] - len(jobs)
            if queue in ready or not others:
                line = _in_store_order(jobs, ready.get(queue, ()), others)
                # The store assigns in order. Without room for these, the jobs behind them would have none either.
                ahead = _ahead_of_last_routed(line, preferred)
                usual += _take_room(offered, survey, queue, ahead - len(usual))
                usual += _take_preferred(preferred, jobs, ahead - len(usual))
            else:
                line = [*[None] * others, *jobs]
            pools = self._deal(usual, line, preferred)
            left = (one for one in jobs if one.id not in self._pools)
            self._left_ready |= {one.id: one for at, one in enumerate(left) if one.follows or at < _LEFT_READY_MAX}
            assignments += [Assignment(*pool, queue, len(list(run))) for pool, run in groupby(pools)]
        return plan._replace(assignments=tuple(assignments))

    def _deal(
        self, usual: Sequence[Pool], line: Iterable[Admitted | None], preferred: Mapping[str, Pool]
    ) -> list[Pool]:
        """Return a pool for each ready job of a queue, while capacity lasts."""
        pools, rest = list[Pool](), deque(usual)
        for one in line:
            if one is not None and one.id in preferred:
                pool = preferred[one.id]
            elif one is not None and one.last_pool is not None and one.last_pool in rest:
                rest.remove(pool := one.last_pool)
            elif rest:
                pool = rest.popleft()
            else:
                break
            pools.append(pool)
            if one is not None:
                self._pools[one.id], self._queues[one.id] = pool, one.queue
        return [*pools, *rest]


def _in_store_order(jobs: Sequence[Admitted], first_ready: Sequence[Waiter], others: int) -> list[Admitted | None]:
    """Return a queue's ready jobs as far as their order is known, with None for each of its `others`."""
    unread = {one.id: one for one in jobs}
    ranked = [(head.position, unread.pop(head.id, None)) for head in first_ready]
    is_complete = sum(one is None for _, one in ranked) >= others
    last_rank = inf if is_complete or not ranked else ranked[-1][0]
    ranked += [(one.rank, one) for one in unread.values() if one.rank <= last_rank]
    return [one for _, one in sorted(ranked, key=itemgetter(0))]


def _ahead_of_last_routed(line: Sequence[Admitted | None], preferred: Container[str]) -> int:
    """Count the jobs that need room, up to the last one that was admitted for a pool or for a free slot."""
    ahead = dropwhile(lambda one: one is None or not (one.follows or one.needs_slot), reversed(line))
    return sum(one is None or not (one.follows or one.id in preferred) for one in ahead)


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


def _serves(view: PoolView, queue: str) -> bool:
    return any(share.queue == queue for share in view.report.queues)


def is_isolating(survey: Survey) -> bool:
    """Return whether a job runs alone on a node, or waits to."""
    return bool(survey.isolated) or any(view.isolating for view in survey.sessions)


def _owed_to_other_queues(view: PoolView, survey: Survey, queues: Collection[str]) -> int:
    """Return how many slots a pool's other queues lack of their shares, as far as they have ready jobs."""
    shares = [share for share in view.report.queues if share.queue in queues or survey.ready.get(share.queue)]
    weights = max(1, sum(share.weight for share in shares))
    owed = 0
    for queue, weight in shares:
        if queue not in queues:
            slots = max(1, view.report.slots * weight // weights)
            owed += max(0, min(slots - view.held_by_queue.get(queue, 0), survey.ready[queue]))
    return owed


def with_extra_capacity(plan: Plan, survey: Survey) -> Plan:
    """Allow a plan to exceed the capacities in this survey by just as much as it does."""
    planned = Counter[Pool]()
    requests: list[Assignment | RerouteAssignment] = [*plan.assignments, *plan.reroutes]
    for one in requests:
        planned[one.session, one.pool] += one.jobs
    views = pool_views(survey) if planned else {}
    extra = {pool: view.held + planned[pool] - view.report.capacity for pool, view in views.items() if pool in planned}
    return plan._replace(extra_capacity=tuple((*pool, jobs) for pool, jobs in extra.items() if jobs > 0))


def _preferred_pools(survey: Survey, jobs: Sequence[Admitted], needs: Needs) -> Iterator[tuple[str, Pool]]:
    """Yield jobs' preferred pools; none during isolation, as only the usual plan knows the reserved nodes."""
    if is_isolating(survey):
        return
    views = pool_views(survey)
    room = Counter(needs.room)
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
