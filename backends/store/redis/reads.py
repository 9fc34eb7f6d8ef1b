"""Reads of the Redis store, for operators and the dashboard.

Redis serves nobody else while a script runs, so a long read is a series of bounded scripts. It is no snapshot: jobs
may change their state between two of them.

A job's *ref* is a number that grows in the order of pushes. The sets of each state hold *ranges* of jobs (see
rows.py), whose names sort like their refs.
"""

from __future__ import annotations

import logging
from itertools import chain, islice
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.store import refusals
from callboard.core.checks import check_page
from callboard.core.errors import StoreError
from callboard.core.kv.values import NUMBER_MAX
from callboard.core.leader.unroutable import GROUP_COUNT_MAX, GROUPS_MAX, unpack_known
from callboard.core.ports.operators import WAITING_MAX
from callboard.core.records import (
    JobsInOrder,
    JobState,
    PageMark,
    QueueCounts,
    SessionId,
    SpanCount,
    UnroutableGroup,
    UnroutableJobs,
    Waiter,
    WaitingCount,
    WaitLists,
)
from callboard.core.storage import wrappers
from callboard.core.storage.wait_list_reads import LENGTHS_MAX
from callboard.core.storage.wait_lists import shown_state, span_of

from .part import Part
from .rows import job_record
from .sessions import view
from .values import ref_in, shown_text, singles_of, stored_id

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from callboard.core.records import JobRecord, ListHead, SessionView

_LOG: Final = logging.getLogger(__name__)
_SCAN_MAX: Final = 10_000
"""The most ranges that one script scans."""
_ANY_STATE: Final = (
    (JobState.FAILED,),
    (JobState.RUNNING, JobState.ASSIGNED, JobState.READY, JobState.WAITING, JobState.DELAYED),
    (JobState.COMPLETED,),
    (JobState.CANCELLED,),
    (JobState.FAILED,),
)
"""The order of scans that finds a job although it moves meanwhile: each state is read before those that it leads to.

Live states lead to each other, so they are read together. FAILED is read twice, since a retry also leads out of it.
"""


def _counts(row: Sequence[Any]) -> QueueCounts:
    name, delayed, ready, assigned, running, failed, completed, cancelled, paused, depth, aging_ms = row
    return QueueCounts(
        shown_text(name),
        delayed,
        ready,
        assigned,
        running,
        failed,
        completed,
        cancelled,
        paused,
        None if depth < 0 else depth,
        None if aging_ms < 0 else aging_ms / 1000,
    )


class ReadPart(Part):
    """Reads of `callboard.core.ports.OperatorStore` and `LifeStore`."""

    def counts(self, queues: Sequence[str] | None = None) -> tuple[QueueCounts, ...]:
        (found,) = self._call("counts", False if queues is None else list(queues))
        return tuple(map(_counts, found))

    def job_counts(self, queues: Sequence[str] | None = None, until_ms: int | None = None) -> tuple[QueueCounts, ...]:
        found, waiting, failed = self._call(
            "job_counts",
            False if queues is None else list(queues),
            NUMBER_MAX if until_ms is None else until_ms,
            wrappers.SCAN_MAX,
        )
        return wrappers.without_wrappers(
            map(_counts, found),
            {shown_text(queue): jobs for queue, jobs in waiting},
            {shown_text(queue): jobs for queue, jobs in failed},
        )

    def sessions(self) -> tuple[SessionView, ...]:
        (found,) = self._call("sessions")
        return tuple(map(view, found))

    def unroutable_jobs(self) -> UnroutableJobs:
        found, known = self._call("unroutable", GROUPS_MAX, GROUP_COUNT_MAX)
        groups = tuple(
            UnroutableGroup(shown_text(queue), shown_text(name), shown_text(wait_list), jobs, bool(paused))
            for queue, name, wait_list, jobs, paused in found
        )
        return UnroutableJobs(
            groups, {SessionId(session): unpack_known(text.decode("ascii", "replace")) for session, text in known}
        )

    def job(self, job_id: str) -> JobRecord | None:
        return self._job("job", job_id)

    def records(self, job_ids: Sequence[str]) -> tuple[JobRecord, ...]:
        (found,) = self._call("records_by_id", *map(stored_id, dict.fromkeys(job_ids)))
        return tuple(map(job_record, found))

    def job_states(self, job_ids: Sequence[str]) -> Mapping[str, JobState]:
        """Return states by id, without transferring the jobs' arguments."""
        (found,) = self._call("job_states", *job_ids)
        return {job_id: JobState(state) for job_id, state in zip(job_ids, found, strict=True) if state >= 0}

    def await_end(self, job_id: str) -> JobRecord | None:
        return self._job("await_end", job_id)

    def jobs(
        self, state: JobState | None, queue: str | None, limit: int, before_id: str | None = None
    ) -> tuple[JobRecord, ...]:
        """Return jobs of one state or of any, newest first. Jobs may move between scans of 10,000 ranges."""
        check_page(limit)
        page: list[JobRecord] = []
        cursor: str | int = before_id or ""
        while True:  # jobs that move on between the two reads must not make this look like the last page
            newest = self._newest(_ANY_STATE if state is None else ((state,),), queue, limit, cursor)
            (records,) = self._call("page", *newest)
            page += [job for job in readable(records, self._client.address.shown) if state in (None, shown_state(job))]
            if len(page) >= limit or len(newest) < limit or not (cursor := ref_in(newest[-1])):
                return tuple(page[:limit])

    def _newest(
        self, scans: Sequence[Sequence[JobState]], queue: str | None, limit: int, cursor: str | int
    ) -> list[bytes]:
        """Return the newest jobs that were pushed before `cursor`, each as the name of a range of one.

        The sets are not ordered by ref, so they are scanned, and the best `limit` jobs so far are kept. The scan of a
        final state stops at the jobs that had ended before the oldest of those was pushed.

        Args:
            scans: The states to scan. Those of one item are read together.
            queue: The only queue to read, or None for all.
            limit: The most jobs to return.
            cursor: The id or ref of the previous page's last job; empty for the first page.
        """
        newest: list[bytes] = []
        for states in scans:
            scan_offset = 0
            has_more = True
            while has_more:
                # Once the page is full, the script need not send what is older than its last job.
                lowest_ref = ref_in(newest[-1]) if len(newest) == limit else 0
                cursor_ref, range_names, scanned, has_more, ended_ms = self._call(
                    "index", list(map(int, states)), queue or "", cursor, scan_offset, _SCAN_MAX, lowest_ref
                )
                if cursor_ref < 0:  # no job has this id
                    raise refusals.no_page_mark(str(cursor))
                newest_ranges = sorted(range_names, reverse=True)[:limit]
                singles = chain.from_iterable([singles_of(name, cursor_ref) for name in newest_ranges])
                newest = sorted({*newest, *islice(singles, limit)}, reverse=True)[:limit]
                scan_offset += scanned
                if has_more and ended_ms and len(newest) == limit and self._is_pushed_after(newest[-1], ended_ms):
                    break
        return newest

    def _is_pushed_after(self, range_name: bytes, at_ms: int) -> bool:
        (records,) = self._call("page", range_name)
        return any(job.pushed_ms > at_ms for job in readable(records, self._client.address.shown))

    def _job(self, script_name: str, job_id: str) -> JobRecord | None:
        (found,) = self._call(script_name, stored_id(job_id))
        return None if found is False else job_record(found)


def readable(records: Sequence[Any], store: str) -> Iterator[JobRecord]:
    """Yield the readable records and log the others, so that one damaged batch does not hide the rest."""
    for record in records:
        try:
            yield job_record(record)
        except StoreError as error:
            _LOG.warning("job store %s: left out: %s", store, error.message)


# The dashboard's reads, whose cost does not depend on the store's size.


class BoardPart(Part):
    """`callboard.core.ports.BoardStore`, and `WaitListStore`."""

    def in_order(self, state: JobState, queue: str | None, limit: int, after: PageMark | None = None) -> JobsInOrder:
        refusals.check_order(state, queue, limit)
        return self._page(state, queue, limit, after, flows=False)

    def workflows(self, state: JobState, limit: int, after: PageMark | None = None) -> JobsInOrder:
        refusals.check_workflows(state, limit)
        return self._page(state, None, limit, after, flows=True)

    def _page(
        self,
        state: JobState,
        queue: str | None,
        limit: int,
        after: PageMark | None,
        *,
        flows: bool,
    ) -> JobsInOrder:
        page: list[JobRecord] = []
        scanned = 0
        while True:  # several scripts, so that other clients can run in between
            found, last, rows_read = self._call(
                "ordered_page",
                int(state),
                queue or "",
                after or False,
                limit - len(page),
                refusals.SCAN_AT_ONCE,
                flows and refusals.PLANS_MAX,
            )
            page += readable(found, self._client.address.shown)
            scanned += rows_read
            after = PageMark(int(last[0]), int(last[1]), shown_text(last[2])) if last else None
            if after is None or len(page) >= limit or scanned >= refusals.SCAN_MAX:
                return JobsInOrder(tuple(page), after, scanned)

    def count_span(self, first: str, till: str, limit: int) -> tuple[SpanCount, ...]:
        (found,) = self._call("count_span", first, till, limit)
        return tuple(sorted(SpanCount(shown_text(queue), int(jobs), int(slept)) for queue, jobs, slept in found))

    def waiting(self) -> tuple[WaitingCount, ...]:
        (found,) = self._call("waiting")
        return tuple(
            sorted(
                WaitingCount(shown_text(queue), min(int(others), WAITING_MAX), min(int(limited), WAITING_MAX))
                for queue, others, limited in found
            )
        )

    def read_wait_lists(self, heads: Sequence[ListHead], *, lengths_of: str = "") -> WaitLists:
        """Return the heads of wait lists, and the lengths of the lists with the prefix `lengths_of`."""
        after, till = span_of(lengths_of)
        queries = [
            (head.list_name, head.limit, "" if head.from_position is None else str(head.from_position))
            for head in heads
        ]
        found, page = self._call("list_heads", queries, after, till, LENGTHS_MAX)
        lengths = list(page)
        while len(page) == LENGTHS_MAX:
            _, page = self._call("list_heads", [], page[-1][0], till, LENGTHS_MAX)
            lengths += page
        return WaitLists(
            tuple(
                tuple(
                    Waiter(
                        shown_text(job_id),
                        shown_text(queue),
                        int(position),
                        int(due_ms),
                        None if key_spec is False else key_spec,
                    )
                    for job_id, queue, position, due_ms, key_spec in head
                )
                for head in found
            ),
            {shown_text(wait_list): length for wait_list, length in lengths if length},
        )
