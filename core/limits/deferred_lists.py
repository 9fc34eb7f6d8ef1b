"""The wait lists whose first job waits for a slot. No round reads them until their queue has one for that job.

So a round costs the same behind a long backlog, however many tenants and keys wait.
"""

from __future__ import annotations

from heapq import heappop, heappush
from typing import TYPE_CHECKING, NamedTuple

from callboard.core.limits.wait_lists import TENANT

if TYPE_CHECKING:
    from collections.abc import Collection


class FirstJob(NamedTuple):
    """The first job of a deferred list: its queue, its rank there, and its position in the list."""

    queue: str
    rank: int
    position: int


class DeferredLists:
    """The deferred lists of each queue, by the rank of their first jobs. Tenants and keys are ranked apart."""

    def __init__(self) -> None:
        self.first_jobs: dict[str, FirstJob] = {}
        self._counts: dict[str, int] = {}
        # A removed list stays in its heap until it comes to the top, or the queue has no deferred list left.
        self._heaps: dict[tuple[str, bool], list[tuple[int, str]]] = {}

    def __contains__(self, wait_list: str) -> bool:
        """Return whether a list is deferred."""
        return wait_list in self.first_jobs

    @property
    def queues(self) -> Collection[str]:
        """The queues that have deferred lists."""
        return self._counts.keys()

    def add(self, wait_list: str, first: FirstJob) -> None:
        """Defer a list."""
        self.remove(wait_list)
        self.first_jobs[wait_list] = first
        self._counts[first.queue] = self._counts.get(first.queue, 0) + 1
        heappush(self._heaps.setdefault((first.queue, wait_list.startswith(TENANT)), []), (first.rank, wait_list))

    def remove(self, wait_list: str) -> bool:
        """Remove a list, and return whether it was deferred."""
        first = self.first_jobs.pop(wait_list, None)
        if first is None:
            return False
        self._counts[first.queue] -= 1
        if not self._counts[first.queue]:
            del self._counts[first.queue]
            self._heaps.pop((first.queue, True), None)
            self._heaps.pop((first.queue, False), None)
        return True

    def first_before(self, queue: str, rank_limit: float, *, of_tenants: bool) -> str | None:
        """Return the queue's list whose first job ranks best, if that is before the limit."""
        heap = self._heaps.get((queue, of_tenants), [])
        while heap:
            rank, wait_list = heap[0]
            first = self.first_jobs.get(wait_list)
            if first is not None and first.rank == rank:
                return wait_list if rank < rank_limit else None
            heappop(heap)
        return None
