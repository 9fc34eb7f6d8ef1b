"""Pages of workflows and of durable functions. No index has just these, so jobs are read until a page is full."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.errors import InvalidArgument
from callboard.core.records import JobState
from callboard.core.storage.ids import is_compensation
from callboard.core.workflows.rerun import remembering
from callboard.reads.progress import (
    IN_PROGRESS,
    STATES,
    Progress,
    few_durable,
    progress_of_workflows,
    read_progress,
    state_of,
)
from callboard.web.search import SLICE, job_slices, mark_of, mark_text

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.records import JobRecord
    from callboard.web.page_context import PageContext

    Page = tuple[list[Progress], str]
    """The rows, and the cursor of the next page. That is empty after the last one."""

READ_MAX: Final = 200
"""The jobs that are read for each row that a page may have. A page that is not full by then has a next one."""
_LIVE: Final = (JobState.RUNNING, JobState.DELAYED, JobState.WAITING, JobState.ASSIGNED, JobState.READY)


def _first_matches(
    read: Callable[[int, str], tuple[Sequence[JobRecord], str]],
    matches: Callable[[Sequence[JobRecord]], list[Progress]],
    limit: int,
    after: str,
) -> Page:
    """Return the first `limit` matches. `read` takes a size and a cursor, and returns jobs and the next cursor."""
    found: list[Progress] = []
    size, left = limit, limit * READ_MAX
    while True:
        jobs, following = read(size, after)
        new, room = matches(jobs), limit - len(found)
        if len(new) > room and size > 1:  # only the store can make a cursor, so read again up to the last that fits
            size = max(1, min(size - 1, [job.id for job in jobs].index(new[room].job.id)))
            continue
        found += new
        size, left, after = SLICE, left - max(1, len(jobs)), following
        if not after or len(found) >= limit or left <= 0:
            return found, after


def workflows(context: PageContext, state: str, limit: int, after: str, *, only_compensations: bool) -> Page:
    """Return a page of the workflows in one of STATES, newest first. Raises InvalidArgument."""
    store = context.client.store

    def read(size: int, cursor: str) -> tuple[Sequence[JobRecord], str]:
        page = store.workflows(STATES[state], size, mark_of(cursor))
        return page.jobs, "" if page.next is None else mark_text(page.next)

    def matches(jobs: Sequence[JobRecord]) -> list[Progress]:
        wanted = [job for job in jobs if not only_compensations or is_compensation(job.id, job.name)]
        return progress_of_workflows(store, wanted)

    return _first_matches(read, matches, limit, after)


def durable_functions(context: PageContext, state: str, limit: int, after: str) -> Page:
    """Return a page of the durable functions in one of STATES. Raises InvalidArgument."""
    store, states = context.client.store, _LIVE if state == IN_PROGRESS else (STATES[state],)
    cursors = [f"{one.name.lower()}:" for one in states]
    if (not after or after.isdecimal()) and (few := context.read(few_durable)) is not None:
        own = sorted(
            (job for job in few if state_of(job) == state), key=lambda job: -(job.finished_ms or job.pushed_ms)
        )
        first = int(after[:9] or 0)
        return read_progress(store, own[first : first + limit]), str(first + limit) if own[first + limit :] else ""

    def read(size: int, cursor: str) -> tuple[Sequence[JobRecord], str]:
        at = next((at for at, start in enumerate(cursors) if cursor.startswith(start)), None)
        if at is None:
            raise InvalidArgument(f"invalid page cursor {cursor[:60]!r}")
        jobs, mark = next(job_slices(context, states[at], None, size, cursor.removeprefix(cursors[at])), ((), ""))
        return jobs, cursors[at] + mark if mark else "".join(cursors[at + 1 : at + 2])

    def matches(jobs: Sequence[JobRecord]) -> list[Progress]:
        durable = set(remembering(store, [job.id for job in jobs]))
        return [Progress(job) for job in jobs if job.id in durable]

    found, following = _first_matches(read, matches, limit, after.lstrip("0123456789") or cursors[0])
    return read_progress(store, [one.job for one in found]), following
