"""What the operators' page reads: it costs the same however much the store holds."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from callboard.backends.store import refusals
from callboard.core.ports.board import WAITING_MAX
from callboard.core.records import DueTime, JobsInOrder, JobState, PageMark, WaitingCount
from callboard.core.storing.ids import FLOW_NAME

from .reads import record_of
from .tx import Part, Tx

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

_FIRST: Final = PageMark(-(1 << 62), 0)
_LAST: Final = PageMark(1 << 62, 1 << 62)
_SHELVES: Final = PageMark(0, -1)
_QUEUE, _NAME = 2, 3
"""Columns of rows that are looked at."""


class BoardPart(Part):
    """`callboard.core.ports.BoardStore`."""

    def in_order(
        self, state: JobState, queue: str | None, limit: int, after: PageMark | None = None
    ) -> JobsInOrder:
        refusals.check_order(state, queue, limit)
        with self._look() as tx:
            if state is JobState.READY:
                page = [PageMark(*row) for row in tx.run("board.ready_after", queue, *(after or _FIRST), limit)]
                looked_at, more = len(page), len(page) == limit
                last = page[-1] if page else None
            else:
                page, last, looked_at, more = _filtered(tx, state, limit, after, (_QUEUE, queue))
            return _in_order(tx, page, last if more else None, looked_at)

    def workflows(self, state: JobState, limit: int, after: PageMark | None = None) -> JobsInOrder:
        refusals.check_workflows(state, limit)
        if state is JobState.WAITING and after is None:
            after = PageMark(LINES_FROM_MS, 0)
        with self._look() as tx:
            flows = [] if state is JobState.WAITING else [
                flow for (flow,) in tx.run("board.flows", refusals.PLANS_MAX + 1)]
            if state is not JobState.WAITING and len(flows) <= refusals.PLANS_MAX:
                rows = tx.run("board.ended_flows", tx.array(flows), int(state)) if flows else ()
                found = [mark for mark in (PageMark(*row) for row in rows) if after is None or mark < after]
                return _in_order(tx, found[:limit], found[limit - 1] if len(found) > limit else None, len(flows))
            page, last, looked_at, more = _filtered(tx, state, limit, after, (_NAME, FLOW_NAME))
            return _in_order(tx, page, last if more else None, looked_at)

    def waiting(self) -> tuple[WaitingCount, ...]:
        kinds = (WAITS_FROM_MS, LINES_FROM_MS), (LINES_FROM_MS, SHELVES_FROM_MS)
        calls = [("board.waiting", *kind, WAITING_MAX) for kind in kinds]
        with self._look(*calls) as tx:
            others, lines = (dict(tx.run(*call).fetchall()) for call in calls)
        return tuple(WaitingCount(queue, others.get(queue, 0), lines.get(queue, 0))
                     for queue in sorted({*others, *lines}))

    def due_times(self, limit: int) -> tuple[DueTime, ...]:
        refusals.check_page(limit)
        call = ("operator.delayed_after", *_FIRST, limit)
        with self._look(call) as tx:
            return tuple(DueTime(queue, due_ms) for due_ms, _, queue in tx.run(*call) if not timeless(due_ms))

    def first_in_line(self, queues: Sequence[str]) -> Mapping[str, int]:
        calls = [("board.first_ready", queue) for queue in dict.fromkeys(queues)]
        with self._look(*calls) as tx:
            found = {call[1]: tx.run(*call).fetchone() for call in calls}
        return {queue: row[0] for queue, row in found.items() if row is not None}


def _in_order(tx: Tx, page: Sequence[PageMark], goes_on: PageMark | None, looked_at: int) -> JobsInOrder:
    """The jobs of a page."""
    rows = tx.run("operator.page", tx.array([mark.ref for mark in page]))
    found = {record.ref: record for record in (record_of(row, tx.now_ms) for row in rows)}
    return JobsInOrder(tuple(found[mark.ref] for mark in page if mark.ref in found), goes_on, looked_at)


def _filtered(tx: Tx, state: JobState, limit: int, after: PageMark | None,
              wanted: tuple[int, str | None]) -> tuple[list[PageMark], PageMark | None, int, bool]:
    """A page of what an index holds for all queues.

    Args:
        tx: to read in.
        state: of the jobs.
        limit: of them.
        after: where to go on.
        wanted: a column, and what must stand there; None: anything.

    Returns:
        Its marks, where it ended, how many rows were looked at, and whether there are more.
    """
    page: list[PageMark] = []
    last, looked_at = after, 0
    column, text = wanted
    while True:
        most = min(refusals.LOOK_AT_ONCE, refusals.LOOK_AT - looked_at)
        if text is None:
            most = min(most, limit - len(page))
        rows, jumps = _rows(tx, state, last, most), False
        for row in rows:
            if state is JobState.DELAYED and waits(row[0]):  # these are no delayed ones, and may be many
                last, jumps = _SHELVES, True
                break
            last = PageMark(*row[:2])
            looked_at += 1
            if text in {None, row[column]}:
                page.append(last)
                if len(page) == limit:
                    return page, last, looked_at, True
        if len(rows) < most and not jumps:
            return page, last, looked_at, False
        if looked_at >= refusals.LOOK_AT:
            return page, last, looked_at, True


def _rows(tx: Tx, state: JobState, last: PageMark | None, most: int) -> Sequence[tuple[Any, ...]]:
    """What its index says next: place, number, queue, and of all but delayed ones the name."""
    if state is JobState.DELAYED:
        return tx.run("operator.delayed_after", *(last or _FIRST), most).fetchall()
    if state is JobState.WAITING:
        return tx.run("board.waiting_before", *(last or _SHELVES), most).fetchall()
    return tx.run("board.over_before", int(state), *(last or _LAST), most).fetchall()
