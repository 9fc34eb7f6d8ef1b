"""The wait lists whose first job waits for a slot. No round reads them until their queue has one for that job.

So a round costs the same behind a long backlog, however many tenants and keys wait.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from heapq import heappop, heappush
from typing import TYPE_CHECKING, NamedTuple

from callboard.core.storage.key_lists import TENANT

if TYPE_CHECKING:
    from collections.abc import Collection


class FirstJob(NamedTuple):
    """The first job of a deferred list.

    Attributes:
        rank: Its rank in its queue.
        position: Its position in the list.
        turn_rank: The rank that it would have if it had become due when it began to wait for a slot.
        is_first: As in `backlogs.Turn`.
    """

    id: str
    queue: str
    priority: int
    rank: int
    position: int
    turn_rank: int
    is_first: bool


class _Entry(NamedTuple):
    order: tuple[int, ...]
    wait_list: str
    first: FirstJob


@dataclass(slots=True)
class _Heaps:
    """A queue's deferred lists. A removed list stays in its heap until it comes to the top.

    The lists of `tenants` and `keys` are ordered by rank. Once no ready job is before it, a key's list moves on to
    `new_keys` or `backlogs`, which are ordered by turn.
    """

    lists: int = 0
    tenants: list[_Entry] = field(default_factory=list[_Entry])
    keys: list[_Entry] = field(default_factory=list[_Entry])
    new_keys: list[_Entry] = field(default_factory=list[_Entry])
    backlogs: list[_Entry] = field(default_factory=list[_Entry])
    prefers_new_keys: bool = True


class DeferredLists:
    """The deferred lists of each queue."""

    def __init__(self) -> None:
        self.first_jobs: dict[str, FirstJob] = {}
        self.by_first_job: dict[str, str] = {}
        self._queues: dict[str, _Heaps] = {}

    def __contains__(self, wait_list: str) -> bool:
        """Return whether a list is deferred."""
        return wait_list in self.first_jobs

    @property
    def queues(self) -> Collection[str]:
        """The queues that have deferred lists."""
        return self._queues.keys()

    def add(self, wait_list: str, first: FirstJob) -> None:
        """Defer a list."""
        if self.first_jobs.get(wait_list) == first:
            return
        self.remove(wait_list)
        self.first_jobs[wait_list] = first
        self.by_first_job[first.id] = wait_list
        heaps = self._queues.setdefault(first.queue, _Heaps())
        heaps.lists += 1
        heappush(heaps.tenants if wait_list.startswith(TENANT) else heaps.keys, _Entry((first.rank,), wait_list, first))

    def remove(self, wait_list: str) -> None:
        """Remove a list, if it is deferred."""
        first = self.first_jobs.pop(wait_list, None)
        if first is None:
            return
        self.by_first_job.pop(first.id, None)
        self._queues[first.queue].lists -= 1
        if not self._queues[first.queue].lists:
            del self._queues[first.queue]

    def next_tenant(self, queue: str, rank_limit: float) -> str | None:
        """Return the list of the tenant whose first job ranks best, if that is before the limit."""
        top = self._top(self._queues[queue].tenants) if queue in self._queues else None
        return top.wait_list if top is not None and top.first.rank < rank_limit else None

    def next_key(self, queue: str, rank_limit: float) -> str | None:
        """Return the list of the key whose turn it is, among those whose first jobs rank before the limit.

        That is the one which has waited longest, by priority. Every second turn goes to a key that has had none yet.
        """
        if (heaps := self._queues.get(queue)) is None:
            return None
        while (top := self._top(heaps.keys)) is not None and top.first.rank < rank_limit:
            by_turn = heappop(heaps.keys)._replace(order=(top.first.turn_rank, top.first.rank))
            heappush(heaps.new_keys if top.first.is_first else heaps.backlogs, by_turn)
        new = self._top_before(heaps.new_keys, rank_limit, heaps.keys)
        old = self._top_before(heaps.backlogs, rank_limit, heaps.keys)
        if new and old and new.first.priority == old.first.priority:
            return new.wait_list if heaps.prefers_new_keys else old.wait_list
        best = min(filter(None, (new, old)), default=None)
        return None if best is None else best.wait_list

    def had_turn(self, queue: str, *, is_first: bool) -> None:
        """Record which kind of key has got a slot of the queue."""
        if queue in self._queues:
            self._queues[queue].prefers_new_keys = not is_first

    def _top(self, heap: list[_Entry]) -> _Entry | None:
        while heap and self.first_jobs.get(heap[0].wait_list) is not heap[0].first:
            heappop(heap)
        return heap[0] if heap else None

    def _top_before(self, by_turn: list[_Entry], rank_limit: float, by_rank: list[_Entry]) -> _Entry | None:
        """Return the next list by turn. Those that a ready job is before again go back to wait by rank."""
        while (top := self._top(by_turn)) is not None and top.first.rank >= rank_limit:
            heappush(by_rank, heappop(by_turn)._replace(order=(top.first.rank,)))
        return top
