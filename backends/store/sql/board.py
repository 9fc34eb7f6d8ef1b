"""What the operators' page reads: it costs the same however much the store holds."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from callboard.backends.store import refusals
from callboard.core.ports.board import WAITING_MAX
from callboard.core.records import JobsInOrder, JobState, Lines, PageMark, Waiter, WaitingCount
from callboard.core.storing.ids import FLOW_NAME
from callboard.core.storing.lines import ALONE, FLOW, FOR_GATE, FOR_JOBS, SPANS, span_of

from .reads import page_of
from .tx import Call, Part, Tx

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.records import Front

_FIRST: Final = PageMark(-(1 << 63), 0)
_LAST: Final = PageMark((1 << 63) - 1, 0)
_QUEUE, _NAME = 3, 4
"""Columns of rows that are looked at."""


class BoardPart(Part):
    """`callboard.core.ports.BoardStore`, and `LineStore`."""

    def in_order(
        self, state: JobState, queue: str | None, limit: int, after: PageMark | None = None
    ) -> JobsInOrder:
        refusals.check_order(state, queue, limit)
        with self._look() as tx:
            if state is JobState.READY:
                rows = tx.run("board.ready_after", queue, f"{ALONE}{queue}", *(after or _FIRST)[:2], limit)
                page = [PageMark(*row) for row in rows]
                looked_at, more = len(page), len(page) == limit
                last = page[-1] if page else None
            else:
                page, last, looked_at, more = _filtered(tx, state, limit, after, (_QUEUE, queue))
            return _in_order(tx, page, last if more else None, looked_at)

    def workflows(self, state: JobState, limit: int, after: PageMark | None = None) -> JobsInOrder:
        refusals.check_workflows(state, limit)
        with self._look() as tx:
            if state is JobState.WAITING:
                return _waiting_flows(tx, limit, after or _LAST)
            flows = [flow for (flow,) in tx.run("board.flows", refusals.PLANS_MAX + 1)]
            if len(flows) <= refusals.PLANS_MAX:
                rows = tx.run("board.ended_flows", tx.array(flows), int(state)) if flows else ()
                found = [mark for mark in (PageMark(*row) for row in rows) if after is None or mark < after]
                return _in_order(tx, found[:limit], found[limit - 1] if len(found) > limit else None, len(flows))
            page, last, looked_at, more = _filtered(tx, state, limit, after, (_NAME, FLOW_NAME))
            return _in_order(tx, page, last if more else None, looked_at)

    def waiting(self) -> tuple[WaitingCount, ...]:
        calls = [("board.waiting", *span_of(kind), WAITING_MAX) for kind in (FOR_JOBS, FOR_GATE)]
        with self._look(*calls) as tx:
            others, lines = (dict(tx.run(*call).fetchall()) for call in calls)
        return tuple(WaitingCount(queue, others.get(queue, 0), lines.get(queue, 0))
                     for queue in sorted({*others, *lines}))

    def lines(self, fronts: Sequence[Front], *, lengths_of: str = "") -> Lines:
        """The first jobs of lines, and the lengths of those of a kind."""
        calls: list[Call] = [("board.front", *front) for front in fronts]
        lengths: list[Call] = [("board.lengths", *span_of(lengths_of))] if lengths_of else []
        reads = list(dict.fromkeys([*calls, *lengths]))
        with self._look(*reads) as tx:
            rows = {call: tx.run(*call).fetchall() for call in reads}
        return Lines(tuple(tuple(map(Waiter._make, rows[call])) for call in calls),
                     {line: jobs for call in lengths for line, jobs in rows[call]})


def _in_order(tx: Tx, page: Sequence[PageMark], goes_on: PageMark | None, looked_at: int) -> JobsInOrder:
    """The jobs of a page."""
    return JobsInOrder(page_of(tx, [mark.ref for mark in page]), goes_on, looked_at)


def _waiting_flows(tx: Tx, limit: int, before: PageMark) -> JobsInOrder:
    """The newest of each queue's line of workflows, merged."""
    line, till = span_of(FLOW)
    found: list[PageMark] = []
    for _ in range(refusals.LOOK_AT):
        (line,) = tx.run("board.next_line", line, till).fetchone()
        if line is None:
            break
        found += [PageMark(*row) for row in tx.run("board.line_before", line, *before[:2], limit + 1)]
    found.sort(reverse=True)
    return _in_order(tx, found[:limit], found[limit - 1] if len(found) > limit else None, len(found))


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
        rows = _rows(tx, state, last, most)
        for row in rows:
            last = PageMark(*row[:3])
            looked_at += 1
            if text in {None, row[column]}:
                page.append(last)
                if len(page) == limit:
                    return page, last, looked_at, True
        if len(rows) < most:
            return page, last, looked_at, False
        if looked_at >= refusals.LOOK_AT:
            return page, last, looked_at, True


def _rows(tx: Tx, state: JobState, last: PageMark | None, most: int) -> Sequence[tuple[Any, ...]]:
    """What its index says next: place, pack, line, queue, and of those that ended the name."""
    if state not in SPANS:
        return tx.run("board.over_before", int(state), *(last or _LAST)[:2], most).fetchall()
    first, till = SPANS[state]
    place, pack, line = last if last is not None and last.line >= first else _FIRST._replace(line=first)
    return tx.run("board.lines_after", line, place, pack, till, most).fetchall()
