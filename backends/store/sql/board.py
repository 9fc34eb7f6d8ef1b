"""Reads for the dashboard. Their cost does not depend on the size of the store."""

from __future__ import annotations

from collections import Counter
from itertools import islice, starmap
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.store import refusals
from callboard.core.ports.operators import WAITING_MAX
from callboard.core.records import (
    JobsInOrder,
    JobState,
    OutcomeKind,
    PageMark,
    SpanCount,
    Waiter,
    WaitingCount,
    WaitLists,
)
from callboard.core.storage.batches import ref_of, split_ref
from callboard.core.storage.ids import BATCH_SPAN, FLOW_NAME
from callboard.core.storage.wait_list_reads import LENGTHS_MAX
from callboard.core.storage.wait_lists import ALONE, FLOW, FOR_ADMISSION, FOR_JOBS, SPANS, span_of

from .columns import id_in
from .range_cuts import index_key
from .reads import page_of
from .tx import Call, Part, Tx

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from callboard.core.records import ListHead

_FIRST: Final = PageMark(-(1 << 63), 0)
_LAST: Final = PageMark((1 << 63) - 1, 0)
_QUEUE, _NAME = 5, 6
"""Indexes of the filter columns in the result of `_rows`."""


class BoardPart(Part):
    """`callboard.core.ports.BoardStore`, and `WaitListStore`."""

    def in_order(self, state: JobState, queue: str | None, limit: int, after: PageMark | None = None) -> JobsInOrder:
        refusals.check_order(state, queue, limit)
        with self._read_tx() as tx:
            if state is JobState.READY:
                position, ref, _ = after or _FIRST
                rows = tx.run("board.ready_after", queue, f"{ALONE}{queue}", *index_key(position, ref), limit)
                marks = (mark for row in rows.fetchall() for mark in _marks((*row, ""), after, back=False))
                page = list(islice(marks, limit))
                scanned, more = len(page), len(page) == limit
                last = page[-1] if page else None
            else:
                page, last, scanned, more = _filtered(tx, state, limit, after, (_QUEUE, queue))
            return _in_order(tx, page, last if more else None, scanned)

    def workflows(self, state: JobState, limit: int, after: PageMark | None = None) -> JobsInOrder:
        refusals.check_workflows(state, limit)
        with self._read_tx() as tx:
            if state is JobState.WAITING:
                return _waiting_flows(tx, limit, after or _LAST)
            flows = [flow for (flow,) in tx.run("board.flows", refusals.PLANS_MAX + 1)]
            if len(flows) <= refusals.PLANS_MAX:
                rows = tx.run("board.ended_flows", tx.array(flows), int(state)) if flows else ()
                found = [mark for mark in starmap(_single, rows) if after is None or mark < after]
                return _in_order(tx, found[:limit], found[limit - 1] if len(found) > limit else None, len(flows))
            page, last, scanned, more = _filtered(tx, state, limit, after, (_NAME, FLOW_NAME))
            return _in_order(tx, page, last if more else None, scanned)

    def count_span(self, first: str, till: str, limit: int) -> tuple[SpanCount, ...]:
        call = "board.count_span", first, till, limit, int(OutcomeKind.ASLEEP)
        with self._read_tx(call) as tx:
            return tuple(sorted(SpanCount(queue, int(jobs), slept) for queue, jobs, slept in tx.run(*call) if queue))

    def waiting(self) -> tuple[WaitingCount, ...]:
        calls = [
            ("board.waiting_by_list", *span_of(FOR_JOBS), WAITING_MAX),
            ("board.waiting", *span_of(FOR_ADMISSION), WAITING_MAX),
        ]
        with self._read_tx(*calls) as tx:
            lengths, limited = (dict(tx.run(*call).fetchall()) for call in calls)
        others = Counter[str]()
        for wait_list, jobs in lengths.items():
            others[wait_list.rpartition(" ")[2]] += jobs
        return tuple(
            WaitingCount(queue, others.get(queue, 0), limited.get(queue, 0)) for queue in sorted({*others, *limited})
        )

    def read_wait_lists(self, heads: Sequence[ListHead], *, lengths_of: str = "") -> WaitLists:
        """Return the first jobs of wait lists, and the lengths of all lists of one kind."""
        skips_none = all(head.from_position is None for head in heads)
        if len(heads) > 1 and skips_none and not lengths_of and "board.heads" in self._dialect.statements:
            return WaitLists(self._heads_at_once(heads), {})
        calls = [_ask_head(head) for head in heads]
        lengths: list[Call] = [("board.lengths", *span_of(lengths_of), LENGTHS_MAX)] if lengths_of else []
        reads = list(dict.fromkeys([*calls, *lengths]))
        with self._read_tx(*reads) as tx:
            rows = {call: tx.run(*call).fetchall() for call in reads}
        page = [row for call in lengths for row in rows[call]]
        counted: dict[str, int] = dict(page)
        while len(page) == LENGTHS_MAX:
            following = "board.lengths", page[-1][0], span_of(lengths_of)[1], LENGTHS_MAX
            with self._read_tx(following) as tx:
                page = list(tx.run(*following))
            counted.update(page)
        return WaitLists(tuple(tuple(islice(_waiters(rows[call]), call[-1])) for call in calls), counted)

    def _heads_at_once(self, heads: Sequence[ListHead]) -> tuple[tuple[Waiter, ...], ...]:
        """Read the heads of several wait lists in one statement, which only some dialects have."""
        array = self._dialect.array
        call = "board.heads", array([head.list_name for head in heads]), array([head.limit for head in heads])
        runs: list[list[tuple[Any, ...]]] = [[] for _ in heads]
        with self._read_tx(call) as tx:
            for row in tx.run(*call):
                runs[row[0] - 1].append(row[1:])
        return tuple(tuple(islice(_waiters(some), head.limit)) for some, head in zip(runs, heads, strict=True))


def _ask_head(head: ListHead) -> Call:
    if head.from_position is None:
        return "board.head", head.list_name, head.limit
    return "board.head_from", head.list_name, head.from_position, head.limit


def _in_order(tx: Tx, page: Sequence[PageMark], goes_on: PageMark | None, scanned: int) -> JobsInOrder:
    """Load the jobs of a page."""
    return JobsInOrder(page_of(tx, [mark.ref for mark in page]), goes_on, scanned)


def _waiting_flows(tx: Tx, limit: int, before: PageMark) -> JobsInOrder:
    """Return the newest waiting workflows, merged from the wait lists of all queues."""
    wait_list, till = span_of(FLOW)
    found: list[PageMark] = []
    for _ in range(refusals.SCAN_MAX):
        (wait_list,) = tx.run("board.next_list", wait_list, till).fetchone()
        if wait_list is None:
            break
        batch = -(-before.ref // BATCH_SPAN)
        found += starmap(_single, tx.run("board.list_before", wait_list, before.position, batch, limit + 1))
    found.sort(reverse=True)
    return _in_order(tx, found[:limit], found[limit - 1] if len(found) > limit else None, len(found))


def _filtered(
    tx: Tx, state: JobState, limit: int, after: PageMark | None, wanted: tuple[int, str | None]
) -> tuple[list[PageMark], PageMark | None, int, bool]:
    """Read a filtered page from an index that covers all queues.

    Args:
        tx: A read transaction.
        state: The jobs' state.
        limit: The page size.
        after: The end of the previous page.
        wanted: A column and its required value. None matches anything.

    Returns:
        The page's marks, its end, the number of rows scanned, and whether more rows follow.
    """
    page: list[PageMark] = []
    last, scanned = after, 0
    (column, text), back = wanted, state not in SPANS
    while True:
        most = min(refusals.SCAN_AT_ONCE, refusals.SCAN_MAX - scanned)
        if text is None:
            most = min(most, limit - len(page))
        rows = _rows(tx, state, last, most)
        for row in rows:
            scanned += 1
            if text in {None, row[column]}:
                page += islice(_marks(row, after, back=back), limit - len(page))
                if len(page) == limit:
                    return page, page[-1], scanned, True
            last = PageMark(row[0], ref_of(row[1], row[2] if back else row[3] - 1), row[4])
        if len(rows) < most:
            return page, last, scanned, False
        if scanned >= refusals.SCAN_MAX:
            return page, last, scanned, True


def _rows(tx: Tx, state: JobState, last: PageMark | None, most: int) -> Sequence[tuple[Any, ...]]:
    """Read the next ranges of a state's index: place, pack, first, till, line, queue and, for ended jobs, name."""
    if state not in SPANS:
        position, ref, _ = last or _LAST
        return tx.run("board.ended_before", int(state), position, *split_ref(ref), most).fetchall()
    first, till = SPANS[state]
    mark = last if last is not None and last.list_name >= first else _FIRST._replace(list_name=first)
    return tx.run("board.lists_after", mark.list_name, *index_key(mark.position, mark.ref), till, most).fetchall()


def _marks(run: tuple[Any, ...], after: PageMark | None, *, back: bool) -> Iterator[PageMark]:
    """Yield the marks of a range's jobs in either direction, resuming at `after` if that lies in the range."""
    position, batch, first, till, wait_list = run[:5]
    low, high = ref_of(batch, first), ref_of(batch, till)
    if (
        after is not None
        and after.position == position
        and wait_list in {"", after.list_name}
        and low <= after.ref < high
    ):
        low, high = (low, after.ref) if back else (after.ref + 1, high)
    return (PageMark(position, ref, wait_list) for ref in range(low, high)[:: -1 if back else 1])


def _single(position: int, batch: int) -> PageMark:
    """Return the mark of a single-job batch."""
    return PageMark(position, ref_of(batch))


def _waiters(runs: Iterable[tuple[Any, ...]]) -> Iterator[Waiter]:
    return (
        Waiter(id_in(batch_id, jobs, at), *alike)
        for batch_id, jobs, first, till, *alike in runs
        for at in range(first, till)
    )
