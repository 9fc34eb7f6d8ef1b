"""All jobs that match a filter, however many the store holds."""

from __future__ import annotations

from dataclasses import dataclass
from heapq import nlargest
from itertools import count
from typing import TYPE_CHECKING, Final

from callboard.core.errors import NotFound
from callboard.core.lifecycle import FINISHED, HELD
from callboard.core.monitoring.job_filter import JobFilter
from callboard.core.monitoring.state_pages import page_in_state
from callboard.core.records import JobState
from callboard.core.storage.job_states import in_parts
from callboard.reads import jobs as job_reads
from callboard.reads.jobs import count_jobs, find, index_helps, scan_newest
from callboard.reads.step_search import matching

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.ports.operators import ProgressCallback
    from callboard.core.records import JobRecord

_PAGE: Final = 200  # jobs in one read: each may carry a megabyte
_LIFECYCLE: Final = (
    JobState.WAITING,
    JobState.DELAYED,
    JobState.READY,
    JobState.ASSIGNED,
    JobState.RUNNING,
    JobState.FAILED,
    JobState.CANCELLED,
    JobState.COMPLETED,
)


def all_matches(
    store: JobStore,
    wanted: JobFilter,
    states: Collection[JobState] = _LIFECYCLE,
    on_scan: ProgressCallback | None = None,
) -> list[str]:
    """Return the ids of all matching jobs, newest first. The arguments are those of `Selection`."""
    refs = {job.id: job.ref for jobs in Selection(store, wanted, states, on_scan).pages() for job in jobs}
    return sorted(refs, key=refs.__getitem__, reverse=True)


def newest_failed(
    store: JobStore, wanted: JobFilter, limit: int, before: str | None, on_scan: ProgressCallback | None = None
) -> list[JobRecord]:
    """Return a page of the matching failed jobs, the most recently pushed first. Only the last page is short."""
    wanted = wanted._replace(state=JobState.FAILED)
    found: list[JobRecord] = []
    if wanted.ids is None:
        has_conditions = wanted != JobFilter(JobState.FAILED, wanted.queue)
        for jobs, cursor in scan_newest(store, JobState.FAILED, wanted.queue, max(limit, _PAGE), before):
            found += [match.job for match in matching(store, wanted, jobs)]
            if len(found) >= limit or not cursor:
                return found[:limit]
            if has_conditions:  # few match, and in this order a page costs more, the further down it is
                break
    last = None if before is None else store.job(before)
    if before is not None and last is None:
        raise NotFound(f"can't continue from job {before[:200]!r}, which is gone: begin with the first page")
    pages = Selection(store, wanted, on_scan=on_scan).pages()
    matches = (job for jobs in pages for job in jobs if last is None or job.ref < last.ref)
    return nlargest(limit, matches, key=lambda job: job.ref)


@dataclass(frozen=True, slots=True)
class Selection:
    """A search for all matching jobs.

    Attributes:
        states: The states that the caller acts on. Jobs in others are left out if reading them would take long.
        on_scan: Gets the number of jobs of each read.
    """

    store: JobStore
    wanted: JobFilter
    states: Collection[JobState] = _LIFECYCLE
    on_scan: ProgressCallback | None = None

    def pages(self) -> Iterator[list[JobRecord]]:
        """Yield each matching job once, in no particular order."""
        store, wanted = self.store, self.wanted
        if wanted.ids is not None:
            return self._matches(store.records(part) for part in in_parts(wanted.ids, _PAGE))
        if wanted.tag is not None and index_helps(store, wanted):
            return self._tagged()
        if wanted.state is not None:
            return self._matches(self._in_state(wanted.state))
        if count_jobs(store, _LIFECYCLE[1:], None) < job_reads.SCAN_MAX:
            return self._matches(jobs for jobs, _ in scan_newest(store, None, wanted.queue, _PAGE, None))
        return self._state_by_state()

    def _matches(self, pages: Iterable[Sequence[JobRecord]], seen: set[str] | None = None) -> Iterator[list[JobRecord]]:
        seen = set() if seen is None else seen
        for jobs in pages:
            found = [job for job, _ in matching(self.store, self.wanted, (job for job in jobs if job.id not in seen))]
            seen.update(job.id for job in found)
            if self.on_scan is not None:
                self.on_scan(len(jobs))
            if found:
                yield found

    def _tagged(self) -> Iterator[list[JobRecord]]:
        before = None
        while True:
            matches, before = find(self.store, self.wanted, _PAGE, before)
            if self.on_scan is not None:
                self.on_scan(len(matches))
            if matches:
                yield [match.job for match in matches]
            if before is None:
                return

    def _state_by_state(self) -> Iterator[list[JobRecord]]:
        """Read the live states, and then the final ones.

        A job that advances meanwhile is found in a later state. One that goes back, as for a retry, is found by the
        next pass: passes are repeated until one finds no further job that was pushed before the first.
        """
        began_ms, seen = self.store.store_now_ms(), set[str]()
        live = [state for state in _LIFECYCLE if state in self.states and state not in FINISHED]
        for passes in count(1):
            has_found = False
            for jobs in self._matches((jobs for state in live for jobs in self._in_state(state)), seen):
                has_found = has_found or any(job.pushed_ms <= began_ms for job in jobs)
                yield jobs
            if passes > 1 and not has_found:
                break
        for state in _LIFECYCLE:
            if state in self.states and state in FINISHED:
                yield from self._matches(self._in_state(state), seen)

    def _in_state(self, state: JobState) -> Iterator[Sequence[JobRecord]]:
        """Yield a state's jobs in the order of its index, where a page costs the same however many there are."""
        store, queue = self.store, self.wanted.queue
        if state in HELD:
            yield from (jobs for jobs, _ in scan_newest(store, state, queue, _PAGE, None))
        elif state is JobState.READY and queue is None:  # no index spans queues
            for counts in store.counts():
                yield from self._in_order(state, counts.queue) if counts.ready else ()
        else:
            yield from self._in_order(state, queue)

    def _in_order(self, state: JobState, queue: str | None) -> Iterator[Sequence[JobRecord]]:
        # Ended jobs come latest first, and none has ended before its push.
        since_ms = self.wanted.since_ms if state in FINISHED else None
        mark = None
        while True:
            page = page_in_state(self.store, state, queue, _PAGE, mark)
            yield page.jobs
            mark = page.next
            if mark is None or (since_ms is not None and mark.position < since_ms):
                return
