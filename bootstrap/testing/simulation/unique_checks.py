"""The invariant of unique keys: a push returns the holder's id for just as long as `docs/jobs/pushing.md` says."""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from callboard.core.lifecycle import LIVE
from callboard.core.records import JobState, UniqueUntil

if TYPE_CHECKING:
    from collections.abc import Callable

    from callboard.core.records import NewJob

    from .lock_checks import LockChecks


class _Holder(NamedTuple):
    job: NewJob
    pushed_ms: int

    def has_expired(self, now_ms: int) -> bool:
        period_s = self.job.unique_period_s
        return period_s is not None and now_ms >= self.pushed_ms + period_s * 1000


class UniqueChecks:
    """A model of who holds each unique key, which is compared with the result of each push."""

    def __init__(self, locks: LockChecks, need: Callable[..., None]) -> None:
        self._locks = locks
        self._need = need
        self._holders: dict[str, _Holder] = {}
        self._jobs: dict[str, NewJob] = {}

    def pushed(self, job: NewJob, returned_id: str, now_ms: int) -> None:
        """Check the id that a push has returned."""
        if job.unique is None or job.id in self._jobs:
            return
        holder = self._holders.get(job.unique)
        if holder is not None and not holder.has_expired(now_ms):
            self._need(returned_id == holder.job.id, "{} has lost its unique key to {}", holder.job.id, returned_id)
            return
        self._need(returned_id == job.id, "{} is dropped, as {} has kept its unique key", job.id, returned_id)
        self._holders[job.unique] = _Holder(job, now_ms)
        self._jobs[job.id] = job

    def changed(self, job_id: str, state: JobState) -> None:
        """Record a job's new state. No node may have a job that still waits for a lock, so that one keeps its key."""
        if job_id not in self._jobs:
            return
        until = self._jobs[job_id].unique_until
        is_on_node = state is JobState.RUNNING and not self._locks.is_locked_out(job_id)
        if (is_on_node and until is UniqueUntil.STARTED) or (state not in LIVE and until is not UniqueUntil.PERIOD):
            self.release(job_id)

    def release(self, job_id: str) -> None:
        """Record that a job holds no key any more."""
        self._holders = {key: holder for key, holder in self._holders.items() if holder.job.id != job_id}
