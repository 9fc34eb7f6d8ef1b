"""Counts of failed jobs by cause, cached in one entry that the leader writes and the dashboard starts from.

Any reader can update a count. It is known to be right when its total equals the store's number of failed jobs.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from callboard.core.checks import PAGE_MAX
from callboard.core.codec import decode, encode
from callboard.core.error_record import read_error
from callboard.core.errors import CodecError
from callboard.core.kv.kinds import CAUSES
from callboard.core.kv.values import NUMBER_MAX, ByIds, Change, Drop, Put
from callboard.core.monitoring.causes import (
    CAUSES_MAX,
    SLICES_MAX,
    Count,
    Counted,
    Slice,
    cause_of,
    counts_of,
    fewer,
    position_in_list,
    slice_of,
)
from callboard.core.records import JobState, PageMark

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord

_ID: Final = "failed"
_GROUPING: Final = 2
"""The version of `Cause.key`. A count that was grouped otherwise is made anew."""
_MAX_BYTES: Final = 8 << 20
_HEAD: Final = 20
"""The size of the first page of failed jobs. It is small because usually nothing is new."""
_SAMPLES_MAX: Final = 200


def read_counted(store: KvStore) -> Counted:
    """Read the leader's cached count. Raises CodecError if it is unreadable, and the store's errors."""
    (entries,) = store.read_entries([ByIds(CAUSES, (_ID,))]).entries
    if not entries:
        return Counted()
    match decode(entries[0].data, max_bytes=_MAX_BYTES):
        case [list() as slices, int(unread), *more] if len(slices) <= 2 * SLICES_MAX and unread >= 0:
            counted = Counted(tuple(map(_slice_in, slices)), unread)
            return counted if more[:1] == [_GROUPING] else Counted()
        case _:
            raise CodecError("not a count of failures")


def _slice_in(found: Any) -> Slice:
    match found:
        case [int(top_ms), int(ref), dict() as counts, *_] if (
            abs(top_ms) < NUMBER_MAX > ref >= 0 and len(counts) <= 2 * CAUSES_MAX
        ):
            return Slice((top_ms, ref), {str(key): _count_in(one) for key, one in counts.items()})
        case _:
            raise CodecError("not a slice of a count of failures")


def _count_in(found: Any) -> Count:
    match found:
        case [int(jobs), str(newest), int(newest_ms), int(oldest_ms), list() as minutes, *_] if (
            jobs > 0 and newest.isprintable() and all(type(one) is int and one >= 0 for one in minutes)
        ):
            return Count(jobs, newest, newest_ms, oldest_ms, dict(zip(minutes[::2], minutes[1::2], strict=False)))
        case _:
            raise CodecError("not the count of a cause")


def keep_counted(store: KvStore, counted: Counted) -> None:
    """Cache a count. This needs no fencing, as a stale count is updated like any other. Raises the store's errors."""
    slices = [
        [
            *one.top,
            {
                key: [*count[:4], [number for pair in count.minutes.items() for number in pair]]
                for key, count in one.counts.items()
            },
        ]
        for one in counted.slices
    ]
    data = encode([slices, counted.unread, _GROUPING], max_bytes=_MAX_BYTES, what="the count of failures", flat=True)
    store.apply_changes([Change([Put(CAUSES, _ID, data) if slices else Drop(CAUSES, _ID)])])


def count_on(
    store: JobStore,
    known: Counted,
    failed: int,
    now_ms: int,
    gone: Collection[str] = (),
) -> Iterator[Counted]:
    """Update a count, yielding the state after each page of failed jobs. The last one is complete.

    Args:
        store: The store to read. Its errors propagate.
        known: An earlier count, of any age.
        failed: The store's number of failed jobs, read just before.
        now_ms: The store's clock.
        gone: The ids of jobs known to be no longer failed.
    """
    if failed <= 0:
        yield Counted()
        return
    new: tuple[Slice, ...] = ()
    for jobs in _pages(store, None, known.slices[0].top if known.slices else None, _HEAD):
        new = fewer([*new, slice_of(position_in_list(jobs[0]), [counts_of(jobs, now_ms)])])
        yield Counted((*new, *known.slices), known.unread)
    found = Counted(fewer([*new, *known.slices]), known.unread) if new else known
    suspect = [at for at, one in enumerate(found.slices) if any(count.newest in gone for count in one.counts.values())]
    if suspect or found.jobs + found.unread != failed:
        yield from _count_again(store, found, (failed, _failed(store)), suspect, now_ms)
    else:
        yield found


def _count_again(
    store: JobStore,
    found: Counted,
    failed: tuple[int, int],
    suspect: Sequence[int],
    now_ms: int,
) -> Iterator[Counted]:
    """Recount slices, the most likely to have changed first, until the total agrees with the store.

    Jobs fail and leave concurrently, so any total between the store's counts from before and after reading the newest
    failures is accepted.
    """
    (least, most), slices, unread = sorted(failed), [*found.slices], found.unread
    order = [*suspect, *range(len(slices))]  # if too few: a new failure may sort before a counted one
    if found.jobs + unread > most and slices:  # the oldest are pruned, the newest are retried
        order = [*suspect, *_changed(store, slices), len(slices) - 1, 0, *reversed(range(len(slices)))]
    for done, at in enumerate(dict.fromkeys(order)):
        if done >= len(suspect) and least <= Counted(tuple(slices)).jobs + unread <= most:
            break
        top, below = slices[at].top, slices[at + 1].top if at + 1 < len(slices) else None
        again = Slice(top, {})
        for jobs in _pages(store, PageMark(top[0], top[1] + 1), below, slices[at].jobs + 1):
            again = slice_of(top, [again.counts, counts_of(jobs, now_ms)])
            yield Counted(tuple(slices), unread)
        slices[at], least = again, min(least, _failed(store))
    else:
        unread = max(0, least - Counted(tuple(slices)).jobs)
    yield Counted(fewer(slices), unread)


def _changed(store: JobStore, slices: Sequence[Slice]) -> list[int]:
    """Return the slices in which the newest job of some cause is no longer among the failed jobs."""
    samples = [(at, count) for at, one in enumerate(slices) for count in one.counts.values()][:_SAMPLES_MAX]
    ended_ms = {
        job.id: job.finished_ms
        for job in store.records([*{count.newest for _, count in samples}])
        if job.state is JobState.FAILED
    }
    return [at for at, count in samples if ended_ms.get(count.newest) != count.newest_ms]


def failed_for(store: JobStore, key: str, until_ms: int, most: int) -> Iterator[list[JobRecord]]:
    """Yield, in pages and newest first, up to `most` jobs that failed with this cause key by `until_ms`."""
    for jobs in _pages(store, PageMark(until_ms, NUMBER_MAX), None, PAGE_MAX) if most > 0 else ():
        causes = ((job, cause_of(job.name, read_error(job.error))) for job in jobs)
        found = [job for job, cause in causes if key in {cause.key, cause.without_message().key}][:most]
        most -= len(found)
        yield found
        if not most:
            return


def _failed(store: JobStore) -> int:
    return sum(one.failed for one in store.counts())


def _pages(
    store: JobStore,
    mark: PageMark | None,
    below: tuple[int, int] | None,
    first: int,
) -> Iterator[list[JobRecord]]:
    """Yield non-empty pages of failed jobs from `mark` down to, but excluding, `below`. `first` sizes page one."""
    size = min(first, PAGE_MAX)
    while True:
        page = store.in_order(JobState.FAILED, None, size, mark)
        jobs = [job for job in page.jobs if job.state is JobState.FAILED]
        within = [job for job in jobs if below is None or position_in_list(job) > below]
        if within:
            yield within
        if page.next is None or len(within) < len(jobs):
            return
        mark, size = page.next, PAGE_MAX
