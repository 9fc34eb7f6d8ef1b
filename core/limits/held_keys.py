"""Serial keys that a failed job holds, as `Serial(on_failure="hold")` asks.

The leader gives such a job a placeholder ticket (`serial.py`), and a `held_key` entry as an index. Whether the job
still holds its key follows from its record, and from the mark that a cancel leaves. So a command never races the
leader: it changes those, and has the leader check. `actors/leader/kept_turns.py` does that.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.kv.kinds import DATA, HELD_KEY
from callboard.core.kv.store import entries_by_id, scan
from callboard.core.kv.values import Change, Drop, Put
from callboard.core.limits.serial import KEPT
from callboard.core.records import JobState
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.job_states import IDS_MAX, in_parts, states_of
from callboard.core.storage.key_lists import spec_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.ports import JobStore
    from callboard.core.records import JobChange, JobRecord

_JOBS_AT_ONCE: Final = 100
"""Records per store call. Each may have a megabyte."""


def put_hold(job_id: str, key: str) -> Put:
    """Return the write of a hold's index entry. Its position is the time."""
    return Put(HELD_KEY, job_id, key.encode(), from_now=True)


def holding(store: JobStore, job_ids: Iterable[str]) -> Iterator[JobRecord]:
    """Yield those of these jobs that hold their keys once they have failed: they still have, or wait for a retry."""
    for part in in_parts(sorted(job_ids), _JOBS_AT_ONCE):
        jobs = [
            job
            for job in store.records(part)
            if job.state in (JobState.FAILED, JobState.WAITING) and job.key_spec and spec_of(job.key_spec).holds
        ]
        cancelled = entries_by_id(store, DATA, [_cancel_id(job) for job in jobs if job.state is JobState.FAILED])
        yield from (job._replace(body=b"") for job in jobs if _cancel_id(job) not in cancelled)


def held_key_of(store: KvStore, job: JobRecord) -> str:
    """Return the serial key that a failed job holds, or an empty string."""
    if job.state is not JobState.FAILED or not (job.key_spec and (spec := spec_of(job.key_spec)).holds):
        return ""
    return spec.serial if entries_by_id(store, HELD_KEY, [job.id]) else ""


def all_holders(store: KvStore) -> set[str]:
    """Return the jobs that hold keys. Those whose retry has not ended are among them."""
    return {entry.id for page in scan(store, HELD_KEY, IDS_MAX) for entry in page}


def cancel(store: JobStore, job_id: str) -> bool:
    """Let the jobs behind a failed one go on. It stays failed. Return False if it holds no key."""
    for job in holding(store, [job_id]):
        if job.state is JobState.FAILED:
            writes: list[Put | Drop] = [Put(DATA, _cancel_id(job), b"", job.id), Drop(HELD_KEY, job.id)]
            change = Change(writes, owner=job.id, feed_items=[_check(job.id)])
            return store.apply_changes([change], durable=True).done[0]
    return False


def announce_forgotten(store: JobStore, job_ids: Sequence[str] | None) -> None:
    """Have the leader check those of these jobs, or of all, that held keys and are no longer failed."""
    for part in in_parts(sorted(all_holders(store) if job_ids is None else job_ids)):
        states = states_of(store, holders := list(entries_by_id(store, HELD_KEY, part)))
        if checks := [_check(job_id) for job_id in holders if states.get(job_id) is not JobState.FAILED]:
            store.apply_changes([Change(feed_items=checks)])


def announced_in(feed: Iterable[JobChange]) -> set[str]:
    """Return the jobs that commands have asked the leader to check."""
    return {one.job_id.removeprefix(LIMITED).removesuffix(KEPT) for one in feed if one.job_id.endswith(KEPT)}


def _check(job_id: str) -> tuple[str, JobState, None]:
    """Return the change feed item that asks for a check. The rest of admission ignores it."""
    return LIMITED + job_id + KEPT, JobState.WAITING, None


def _cancel_id(job: JobRecord) -> str:
    """Return the id of the mark of a cancel. It names the failed run, so a retry that fails holds the key again."""
    epoch, seq = job.token or (0, 0)
    return f"released {epoch}.{seq} {job.id}"
