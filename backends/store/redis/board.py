"""What the operators' page reads: it costs the same however much the store holds."""

from __future__ import annotations

from heapq import nsmallest
from typing import TYPE_CHECKING

from callboard.backends.store import refusals
from callboard.core.ports.board import WAITING_MAX
from callboard.core.records import DueTime, JobsInOrder, JobState, PageMark, WaitingCount

from .part import Part
from .reads import readable
from .rows import shown_text

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.records import JobRecord


class BoardPart(Part):
    """`callboard.core.ports.BoardStore`."""

    def in_order(
        self, state: JobState, queue: str | None, limit: int, after: PageMark | None = None
    ) -> JobsInOrder:
        refusals.check_order(state, queue, limit)
        return self._page(state, queue, limit, after, flows=False)

    def workflows(self, state: JobState, limit: int, after: PageMark | None = None) -> JobsInOrder:
        refusals.check_workflows(state, limit)
        if state is JobState.WAITING and after is None:
            after = PageMark(LINES_FROM_MS, 0)
        return self._page(state, None, limit, after, flows=True)

    def _page(self, state: JobState, queue: str | None, limit: int, after: PageMark | None, *, flows: bool,
              ) -> JobsInOrder:
        if state is JobState.WAITING and after is None:
            after = PageMark(SHELVES_FROM_MS, 0)
        page: list[JobRecord] = []
        looked_at = 0
        while True:  # in several scripts: others get their turn in between
            mark = after is not None and [after.place, f"{after.ref:014}"]
            found, now_ms, last, looked = self._call("order", int(state), queue or "", mark, limit - len(page),
                                                     refusals.LOOK_AT_ONCE, flows and refusals.PLANS_MAX)
            page += readable(found, now_ms, self._client.address.shown)
            looked_at += looked
            after = PageMark(int(last[0]), int(last[1])) if last else None
            if after is None or len(page) >= limit or looked_at >= refusals.LOOK_AT:
                return JobsInOrder(tuple(page), after, looked_at)

    def waiting(self) -> tuple[WaitingCount, ...]:
        (found,) = self._call("waiting", WAITS_FROM_MS, LINES_FROM_MS, SHELVES_FROM_MS)
        return tuple(sorted(WaitingCount(shown_text(queue), min(int(others), WAITING_MAX), min(int(lines), WAITING_MAX))
                            for queue, others, lines in found))

    def due_times(self, limit: int) -> tuple[DueTime, ...]:
        refusals.check_page(limit)
        (found,) = self._call("due_times", limit, WAITS_FROM_MS)
        times = ((int(due_ms), shown_text(queue)) for queue, *row in found for due_ms in row)
        return tuple(DueTime(queue, due_ms) for due_ms, queue in nsmallest(limit, times))

    def first_in_line(self, queues: Sequence[str]) -> Mapping[str, int]:
        names = list(dict.fromkeys(queues))
        (found,) = self._call("first_in_line", *names)
        return {name: int(due_ms) for name, due_ms in zip(names, found, strict=True) if due_ms >= 0}
