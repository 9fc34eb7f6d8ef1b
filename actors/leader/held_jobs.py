"""The leader's reads of held jobs, and their release once no hold covers them; see `core/leader/holds.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.leader.holds import may_have_held_jobs, was_held
from callboard.core.leader.stored_holds import ASK_HOLDS, holds_of
from callboard.core.limits.held_jobs import release
from callboard.core.records import JobState, PageMark

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import Epoch, JobRecord, UnroutableGroup, UnroutableJobs

PAGE: Final = 100
"""Jobs per read and write. They come with their arguments."""
RETURNED_MS: Final = 1_000
"""The wait of a job that a node has returned because it had not yet heard of its release."""


def pages_of(store: JobStore, group: UnroutableGroup, size: int = PAGE) -> Iterator[list[JobRecord]]:
    """Yield a group's jobs in push order. No page is empty."""
    after: PageMark | None = PageMark(0, 0, group.list_name)
    while after is not None and after.list_name == group.list_name:
        jobs, after, _ = store.in_order(JobState.DELAYED, group.queue, size, after)
        if page := [job for job in jobs if job.list_name == group.list_name]:
            yield page


def has_held_jobs(store: JobStore, group: UnroutableGroup) -> bool:
    """Return whether a group begins with a job that a hold has put there."""
    return may_have_held_jobs(group) and any(map(was_held, next(pages_of(store, group, 1), ())))


def release_some(store: JobStore, epoch: Epoch, found: UnroutableJobs) -> tuple[UnroutableJobs, bool]:
    """Release a page of each group whose hold has ended. Store errors propagate.

    Returns:
        The groups that wait for a node, and whether jobs were released.
    """
    if not found.groups:
        return found, False
    read = store.read_entries([ASK_HOLDS])
    (stored,) = read.entries
    if not stored:  # no job was ever held
        return found, False
    holds = holds_of(stored)
    unroutable: list[UnroutableGroup] = []
    has_released = False
    for group in (group for group in found.groups if not holds.keeps(group)):
        if not has_held_jobs(store, group):
            unroutable.append(group)
        elif jobs := releasable(next(pages_of(store, group), ()), stored[0].position, read.now_ms):
            release(store, epoch, jobs, read.now_ms)
            has_released = True
    return found._replace(groups=tuple(unroutable)), has_released


def releasable(jobs: Sequence[JobRecord], changed_ms: int, now_ms: int) -> list[JobRecord]:
    """Return the held jobs among these, except those that have just come back although the holds had changed."""
    return [
        job for job in jobs if was_held(job) and not max(changed_ms, now_ms - RETURNED_MS) < job.history[-1].ended_ms
    ]
