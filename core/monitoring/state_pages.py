"""Pages of the jobs that are shown under one state, in the order of the store's indexes."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.kv.values import NUMBER_MAX
from callboard.core.records import JobState, PageMark
from callboard.core.storage.wait_lists import ADMIT_LATER

if TYPE_CHECKING:
    from callboard.core.ports import JobStore
    from callboard.core.records import JobsInOrder

_BEFORE_ADMIT_LATER: Final = PageMark(-NUMBER_MAX, 0, ADMIT_LATER)
_AFTER_ADMIT_LATER: Final = PageMark(NUMBER_MAX, 0, ADMIT_LATER)


def page_in_state(
    store: JobStore, state: JobState, queue: str | None, limit: int, after: PageMark | None = None
) -> JobsInOrder:
    """Return a page as `store.in_order` does, but by `shown_state`. Delayed jobs with keys or a tenant come last."""
    if state is JobState.DELAYED and after is not None and after.list_name == ADMIT_LATER:
        return _admitted_later(store, queue, limit, after)
    page = store.in_order(state, queue, limit, after)
    if state is JobState.DELAYED and page.next is None:
        return _followed_by_admitted_later(store, page, queue, limit)
    if state is JobState.WAITING:
        is_within = page.next is not None and page.next.list_name == ADMIT_LATER
        jobs = tuple(job for job in page.jobs if job.list_name != ADMIT_LATER)
        if is_within and len(jobs) < limit:
            rest = store.in_order(state, queue, limit - len(jobs), _AFTER_ADMIT_LATER)
            return rest._replace(jobs=jobs + rest.jobs, scanned=page.scanned + rest.scanned)
        return page._replace(jobs=jobs)
    return page


def _followed_by_admitted_later(store: JobStore, page: JobsInOrder, queue: str | None, limit: int) -> JobsInOrder:
    room = limit - len(page.jobs)
    rest = _admitted_later(store, queue, max(room, 1), _BEFORE_ADMIT_LATER)
    if room == 0:
        return page._replace(next=_BEFORE_ADMIT_LATER if rest.jobs or rest.next else None)
    return rest._replace(jobs=page.jobs + rest.jobs, scanned=page.scanned + rest.scanned)


def _admitted_later(store: JobStore, queue: str | None, limit: int, after: PageMark) -> JobsInOrder:
    page = store.in_order(JobState.WAITING, queue, limit, after)
    is_within = page.next is not None and page.next.list_name == ADMIT_LATER
    jobs = tuple(job for job in page.jobs if job.list_name == ADMIT_LATER)
    return page._replace(jobs=jobs, next=page.next if is_within else None)
