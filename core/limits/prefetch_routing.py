"""The pools of admitted jobs, and what follows from them for prefetching under a key (`prefetch.py`).

A key is handed over only within a pool. So its prefetched jobs belong where its holders run.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from callboard.core.leader.pools import Pool, is_isolating, pool_views
from callboard.core.limits.handover import PER_HOLDER_MAX

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping

    from callboard.core.records import NamedAssignment, PoolView, Survey


class PrefetchRouting:
    """One leader's record of where the store has assigned admitted jobs. It lacks those of earlier leaders."""

    def __init__(self) -> None:
        self._pools: dict[str, Pool] = {}
        self._queues: dict[str, str] = {}
        self._slots: dict[Pool, int] = {}

    def surveyed(self, survey: Survey) -> None:
        """Record the pools' slots."""
        self._slots = {pool: view.report.slots for pool, view in pool_views(survey).items()}

    def placed(self, job: NamedAssignment) -> None:
        """Record an assignment."""
        self._pools[job.job_id] = job.session, job.pool
        self._queues[job.job_id] = job.queue

    def left(self, job_id: str) -> None:
        """Forget a job that is no longer admitted."""
        self._pools.pop(job_id, None)
        self._queues.pop(job_id, None)

    def limits(self, survey: Survey, holders: Collection[str], prefetched: Iterable[str]) -> Counter[Pool]:
        """Return how many more prefetched jobs the pools of these holders take.

        A pool takes none while other jobs should get the slots that handovers would keep.
        """
        if is_isolating(survey):
            return Counter()
        views = pool_views(survey)
        in_line = self.by_pool(prefetched)
        limits = Counter[Pool]()
        queues: dict[Pool, set[str]] = {}
        for job_id in self._pools.keys() & holders:
            queues.setdefault(self._pools[job_id], set()).add(self._queues[job_id])
        for pool, jobs in self.by_pool(holders).items():
            if (view := views.get(pool)) is None or not view.report.capacity:
                continue
            free = view.report.capacity - view.held + in_line[pool]
            if free >= -jobs and _owed_to_other_queues(view, survey, queues[pool]) <= max(0, free):
                limits[pool] = PER_HOLDER_MAX * view.report.slots - in_line[pool]
        return +limits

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
        """Return at least 1, also for a pool that no survey has shown yet."""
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
