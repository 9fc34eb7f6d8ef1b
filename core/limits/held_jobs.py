"""The release of held jobs (`core/leader/holds.py`), each to the place that it had."""

from __future__ import annotations

from itertools import takewhile
from typing import TYPE_CHECKING

from callboard.core.kv.store import entries_by_id
from callboard.core.kv.values import Change, Expect, Move, Unchanged
from callboard.core.lifecycle import Event
from callboard.core.limits.stored_admission import HOLDS, put_flags
from callboard.core.records import JobState
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.permits import AGAIN_S, ASKS

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import KvEntry
    from callboard.core.records import Epoch, JobRecord


def release(store: KvStore, epoch: Epoch, jobs: Sequence[JobRecord], now_ms: int) -> None:
    """Release held jobs in one write, except those that have moved since they were read."""
    admitted = entries_by_id(store, HOLDS, [job.id for job in jobs if job.key_spec is not None])
    store.apply_changes([_change(job, admitted.get(job.id), now_ms) for job in jobs], epoch)


def _change(job: JobRecord, admitted: KvEntry | None, now_ms: int) -> Change:
    move = Move(job.id, Event.RESCHEDULE, needed=True, unchanged=Unchanged(job.pushed_ms, job.token, job.list_name))
    if admitted is None:
        return Change(moves=[move._replace(position=_was_due_ms(job))])
    # This is what a node stores for a job without a permit. Admission then returns it to its place in its wait list.
    again_ms = now_ms + round(AGAIN_S * 1000)
    return Change(
        [put_flags(job.id, admitted.position | ASKS)],
        [Expect(HOLDS, job.id, admitted.version)],
        moves=[move._replace(position=again_ms)],
        feed_items=[(LIMITED + job.id, JobState.DELAYED, str(again_ms).encode())],
    )


def _was_due_ms(job: JobRecord) -> int:
    """Return the time from which a job was due when it was first set aside."""
    asides = list(takewhile(lambda run: run.end == Event.SET_ASIDE.value, reversed(job.history)))
    return (asides[-1].due_ms if asides else 0) or job.pushed_ms
