"""The failed list by causes: read a slice at a time while somebody looks, and kept in this process."""

from __future__ import annotations

import hashlib
import math
import threading
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.records import JobRecord, JobsInOrder, JobState
from callboard.core.watching.attention import DIED, burst
from callboard.core.watching.causes import Cause, Causes

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import PageMark
    from callboard.core.watching.causes import Failure
    from callboard.core.watching.causes import Group as Known

HEAD: Final = 50
SLICE: Final = 300
"""Jobs that are read at each look, and those beyond them while the list is not known."""
AGAIN_MS: Final = 60_000
"""The list is gone through again so often, where the store counts others than are known here."""
LOOKED_AT_MAX: Final = 100_000
PAST_MINUTES: Final = 60


class Group(NamedTuple):
    """Failed jobs of one cause.

    Attributes:
        known: what the list says of them.
        tried: what became of the job that was retried first: "waits", "works" or "failed"; empty: none was.
    """

    known: Known
    tried: str = ""

    @property
    def cause(self) -> Cause:
        """Why they failed."""
        return self.known.cause

    @property
    def key(self) -> str:
        """Names it in an order; says nothing of what its jobs said."""
        return hashlib.sha256(repr(tuple(self.cause)).encode("utf-8", "surrogatepass")).hexdigest()[:32]

    @property
    def urgent(self) -> bool:
        """Whether a person is to look now: a process died within the hour, or many jobs failed at once."""
        return burst(self.known.minutes) or (self.cause.kind in DIED and any(self.known.minutes))


class Failed(NamedTuple):
    """What is known of the failed list.

    Attributes:
        groups: those with the most jobs first.
        reasons: how many causes there are, also those that are not among the groups.
        seen: jobs of it that were looked at.
        whole: those are all.
    """

    groups: tuple[Group, ...]
    reasons: int
    seen: int
    whole: bool

    @property
    def urgent(self) -> list[Group]:
        """Causes at which a person is to look now."""
        return [group for group in self.groups if group.urgent]


class Failures:
    """An index of the failed list. Each look reads its head, and a slice further than the last one."""

    def __init__(self) -> None:
        """Nothing was read yet."""
        self._lock = threading.Lock()
        self._causes = Causes()
        self._mark: PageMark | None = None
        self._before_ms = math.inf
        self._looked_at = 0
        self._passing = True
        self._passed_ms = 0
        self._whole = False
        self._tried: dict[Cause, tuple[str, int]] = {}

    def read(self, store: JobStore, now_ms: int) -> Failed:
        """Look at the list."""
        with self._lock:
            head = store.in_order(JobState.FAILED, None, HEAD)
            missed = bool(head.jobs) and not self._causes.knows(head.jobs[-1])
            self._causes.see(head.jobs, math.inf, last=head.next is None)
            failed = sum(queue.failed for queue in store.counts())
            differs = len(self._causes) != failed and now_ms - self._passed_ms > AGAIN_MS
            if not self._passing and (missed or len(self._causes) > failed or differs):
                self._passing, self._mark, self._looked_at = True, None, 0
            if self._passing:
                self._go_on(head if self._mark is None else store.in_order(JobState.FAILED, None, SLICE, self._mark))
                self._passed_ms = now_ms
            jobs = [job_id for job_id, _ in self._tried.values()]
            records = {record.id: record for record in store.records(jobs)} if jobs else {}
            groups = tuple(Group(known, self._outcome(known.cause, records))
                           for known in self._causes.groups(now_ms, PAST_MINUTES))
            return Failed(groups, self._causes.reasons, len(self._causes), self._whole)

    def _go_on(self, part: JobsInOrder) -> None:
        if self._mark is not None:
            self._causes.see(part.jobs, self._before_ms, last=part.next is None)
        if part.jobs:
            self._before_ms = min(job.finished_ms or 0 for job in part.jobs)
        self._looked_at += len(part.jobs)
        self._mark = part.next
        if part.next is None or self._looked_at >= LOOKED_AT_MAX:
            self._passing, self._whole = False, part.next is None

    def _outcome(self, cause: Cause, records: Mapping[str, JobRecord]) -> str:
        job_id, at_ms = self._tried.get(cause, ("", 0))
        record = records.get(job_id)
        if record is None:
            return ""
        if record.state is JobState.COMPLETED:
            return "works"
        return "failed" if record.state is JobState.FAILED and (record.finished_ms or 0) >= at_ms else "waits"

    def of(self, cause: Cause, until_ms: int) -> list[Failure]:
        """All that had failed for it by then, as far as the list was looked at; the newest first."""
        with self._lock:
            return self._causes.of(cause, until_ms)

    def tries(self, cause: Cause, job_id: str, now_ms: int) -> None:
        """This job of the cause is retried before the others."""
        with self._lock:
            self._tried = {**self._tried, cause: (job_id, now_ms)}
            self._causes.forget([job_id])

    def forget(self, job_ids: Sequence[str]) -> None:
        """These were retried or forgotten here."""
        with self._lock:
            self._causes.forget(job_ids)
