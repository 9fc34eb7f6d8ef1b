"""The preview of what a shorter retention deletes."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

from callboard.core.records import JobState, PageMark
from callboard.core.storage.prune_scan import FINISHED_STATES
from callboard.core.storage.retention import STORE, age_text

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.storage.retention import RetentionSettings

SCAN_MAX: Final = 10_000
_PAGE: Final = 200


def deletions(store: JobStore, old: RetentionSettings, new: RetentionSettings) -> Iterator[str]:
    """Yield a phrase for each kind of data that the new settings delete sooner than the old ones."""
    store_name = store.characteristics.name
    queues = sorted({STORE, *old.queues, *new.queues})
    for queue in queues:
        before, after = old.in_force(store_name, queue), new.in_force(store_name, queue)
        where = f" of {queue}" if queue else " of queues without a rule" if len(queues) > 1 else ""
        covers = queue.__eq__ if queue else lambda name: name not in queues
        for jobs, states, ages_s, numbers in (
            (
                f"completed and cancelled jobs{where}",
                FINISHED_STATES,
                (before.completed_s, after.completed_s),
                (before.completed_max, after.completed_max),
            ),
            (
                f"failed jobs{where}",
                (JobState.FAILED,),
                (before.failed_s, after.failed_s),
                (before.failed_max, after.failed_max),
            ),
        ):
            if _shrinks(*ages_s):
                yield f"{jobs} older than {age_text(ages_s[1])}: {_count(store, states, covers, ages_s[1] or 0)} now"
            if _shrinks(*numbers):
                yield f"{jobs} beyond the newest {numbers[1]:,}, of {_count(store, states, covers, 0)} now"
        if _shrinks(before.completed_min_age_s, age_s := after.completed_min_age_s) and age_s != after.completed_s:
            yield f"completed and cancelled jobs{where} beyond their maximum number, after {age_text(age_s)}"
        if queue and queue not in new.queues:
            yield f"the oldest jobs beyond the store's maximum numbers, towards which {queue} counts again"
    if _shrinks(old.in_force(store_name).ids_s, age_s := new.in_force(store_name).ids_s):
        yield f"ids of pruned jobs after {age_text(age_s)}: a later push with the same id makes a second job"
    for key in sorted({"", *old.keys, *new.keys}):
        if _shrinks(old.state_age_s(key), age_s := new.state_age_s(key)):
            yield f"entity states{key and f' of {key}'} that are unchanged for {age_text(age_s)}"


def _shrinks(before: float | None, after: float | None) -> bool:
    return after is not None and after < (math.inf if before is None else before)


def _count(store: JobStore, states: Sequence[JobState], covers: Callable[[str], bool], age_s: float) -> str:
    """Format the number of jobs that ended at least this long ago, in the queues that `covers` accepts."""
    jobs = scanned = 0
    for state in states:
        mark: PageMark | None = PageMark(max(0, store.store_now_ms() - round(age_s * 1000) + 1), 0)
        while mark is not None:
            if scanned >= SCAN_MAX:
                return f"at least {jobs:,}" if jobs else "an unknown number"
            page = store.in_order(state, None, _PAGE, mark)
            jobs += sum(covers(job.queue) for job in page.jobs)
            mark, scanned = page.next, scanned + _PAGE
    return f"{jobs:,}"
