"""What the operators' page reads of the memory store."""

from __future__ import annotations

from heapq import nsmallest
from typing import TYPE_CHECKING

from callboard.backends.store import refusals
from callboard.core.records import DueTime, JobsInOrder, JobState, PageMark, WaitingCount
from callboard.core.storing.waits import FLOW_NAME, LINES_FROM_MS, timeless

from .base import MemoryBase

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping, Sequence

    from callboard.core.records import NewJob

    from .rows import JobRow
    from .table import Table


class BoardReads(MemoryBase):
    """`callboard.core.ports.BoardStore`."""

    def in_order(
        self, state: JobState, queue: str | None, limit: int, after: PageMark | None = None
    ) -> JobsInOrder:
        """Jobs of one state in its own order; it looks at those that match only."""
        refusals.check_order(state, queue, limit)
        return self._page(state, limit, after, lambda job: queue in {None, job.queue})

    def workflows(self, state: JobState, limit: int, after: PageMark | None = None) -> JobsInOrder:
        """Workflows' own jobs of one state."""
        refusals.check_workflows(state, limit)
        return self._page(state, limit, after, lambda job: job.name == FLOW_NAME)

    def _page(self, state: JobState, limit: int, after: PageMark | None, wanted: Callable[[NewJob], bool],
              ) -> JobsInOrder:
        with self._lock:
            table, now_ms = self._open(), self._now_ms()
            found = sorted((_place(row), row.ref) for row in _of(table, state) if wanted(row.job))
            if state not in {JobState.READY, JobState.DELAYED}:
                found.reverse()
                found = [one for one in found if after is None or one < after]
            else:
                found = [one for one in found if after is None or one > after]
            page = found[:limit]
            records = tuple(table.rows[ref].record(now_ms) for _, ref in page)
            return JobsInOrder(records, PageMark(*page[-1]) if len(found) > limit else None, len(page))

    def waiting(self) -> tuple[WaitingCount, ...]:
        """How many jobs of each queue wait for something else than time."""
        with self._lock:
            found = [(row.job.queue, row.due_ms >= LINES_FROM_MS) for row in _of(self._open(), JobState.WAITING)]
            return tuple(WaitingCount(queue, found.count((queue, False)), found.count((queue, True)))
                         for queue in sorted({queue for queue, _ in found}))

    def due_times(self, limit: int) -> tuple[DueTime, ...]:
        """When the next delayed jobs are due."""
        refusals.check_page(limit)
        with self._lock:
            waiting = ((row.due_ms, row.ref, row.job.queue) for row in _of(self._open(), JobState.DELAYED)
                       if not timeless(row.due_ms))
            return tuple(DueTime(queue, due_ms) for due_ms, _, queue in nsmallest(limit, waiting))

    def first_in_line(self, queues: Sequence[str]) -> Mapping[str, int]:
        """Since when the next in line of each queue waits."""
        with self._lock:
            table = self._open()
            first = {name: table.queues[name].ready.first() for name in queues if name in table.queues}
            return {name: row.due_ms for name, row in first.items() if row is not None}


def _of(table: Table, state: JobState) -> Iterator[JobRow]:
    return (row for row in table.rows.values() if row.state is state)


def _place(row: JobRow) -> int:
    if row.state is JobState.READY:
        return row.rank
    return row.due_ms if row.state in {JobState.DELAYED, JobState.WAITING} else row.finished_ms or 0
