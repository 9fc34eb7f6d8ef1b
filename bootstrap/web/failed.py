"""Failed jobs grouped by cause: the leader's counts, brought up to date in this process."""

from __future__ import annotations

import logging
import threading
from heapq import nlargest
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.commands.retry_all import skip_reasons
from callboard.core.commands.retry_now import waits_to_retry
from callboard.core.errors import CodecError, QueueError
from callboard.core.lifecycle import LIVE, Event
from callboard.core.monitoring import causes
from callboard.core.monitoring.attention import DIED, burst
from callboard.core.monitoring.causes import OTHERS, WRAPPERS, Cause, Count, Counted, added, group_of, without_messages
from callboard.core.monitoring.stored_causes import count_on, read_counted
from callboard.core.records import JobState
from callboard.core.storage.wrappers import is_wrapper
from callboard.reads.family import has_listed_cause, remedies
from callboard.reads.jobs import records_by_id

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from callboard.core.monitoring.causes import Group as Known
    from callboard.core.monitoring.family import Remedy
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord

PAGES_MAX: Final = 6
"""Pages of failed jobs that a request waits for. A background thread counts any others."""
GROUPS_MAX: Final = 100
"""The number of largest causes that are examined, and likewise of the most recent ones."""
PAST_MINUTES: Final = causes.PAST_MINUTES
_OLD_MS: Final = 60_000
"""After this long without a request, the leader's counts are assumed to be newer."""
_log: Final = logging.getLogger("callboard.web")


class Group(NamedTuple):
    """Failed jobs with the same cause.

    Attributes:
        known: Their counts and newest failure.
        remedy: The way to recover the newest job.
        tried: The outcome of a trial retry: "waits", "works" or "failed". Empty if there was none.
        is_retryable: False if a bulk retry would skip the job that `remedy` names.
        trial: The id of the job of that trial.
        doubt: A format string for the count, which is approximate while counting is in progress.
    """

    known: Known
    remedy: Remedy
    tried: str = ""
    trial: str = ""
    doubt: str = "{}"
    is_retryable: bool = True

    @property
    def cause(self) -> Cause:
        """The cause of the failures."""
        return self.known.cause

    @property
    def key(self) -> str:
        """The group's id in commands and links."""
        return self.cause.key

    @property
    def number(self) -> str:
        """The job count for display."""
        return self.doubt.format(f"{self.known.jobs:,}")

    @property
    def urgent(self) -> bool:
        """True if a process died in the last hour, or many jobs failed at once."""
        return burst(self.known.minutes) or (self.cause.kind in DIED and any(self.known.minutes))


class Failed(NamedTuple):
    """A summary of the failed jobs.

    Attributes:
        groups: The groups, largest first.
        reasons: The number of causes, including those not in `groups`.
        seen: The number of jobs counted.
        whole: False while counting is in progress.
        rare: Jobs that are unreadable, or whose causes are too many and too rare to track.
        parents: Parent jobs and workflows that only repeat another group's failure, and so are in no group.
        redacted_groups: The groups for users who may not see error messages.
    """

    groups: tuple[Group, ...]
    reasons: int
    seen: int
    whole: bool
    rare: int = 0
    parents: int = 0
    redacted_groups: tuple[Group, ...] = ()

    def redacted(self) -> Failed:
        """Return the summary in which nothing depends on an error message, not even a key."""
        merged = len(self.groups) - len(self.redacted_groups)
        return self._replace(groups=self.redacted_groups, reasons=self.reasons - merged)

    @property
    def urgent(self) -> list[Group]:
        """The groups that need attention now."""
        return [group for group in self.groups if group.urgent]


def _has_failed_since(job: JobRecord, since_ms: int) -> bool:
    """Return True if a run of a retried job has failed, even if it has attempts left."""
    if job.state is JobState.FAILED:
        return (job.finished_ms or 0) >= since_ms
    return waits_to_retry(job) or any(run.end == Event.RETRY.value and run.ended_ms > since_ms for run in job.history)


class Failures:
    """An incremental counter of failed jobs. It reads the head of their list, and beyond that only what changed."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._counted = Counted()
        self._partial: Counted | None = None  # while a thread counts
        self._checked_ms: int | None = None
        self._use_stored = True  # use the leader's counts
        self._gone: set[str] = set()
        self._sums: tuple[Counted | None, dict[str, Count]] = (None, {})
        self._newest: dict[tuple[str, int], JobRecord] = {}
        self._tried: dict[Cause, tuple[str, int, str]] = {}
        self._repeats: dict[str, bool] = {}  # by job id, until the list changes

    def read(self, store: JobStore, failed: int, now_ms: int) -> Failed:
        """Update and return the summary. `failed` is the store's total, with wrappers. Raises StoreUnavailable."""
        with self._lock:
            found = self._read(store, failed, now_ms)
            if self._use_stored and self._partial is None and self._is_grouped_otherwise(found):
                _log.info(
                    "the leader groups failures by cause differently, as it lacks a payload key or is "
                    "of another version: they are counted here"
                )
                self._use_stored, self._counted = False, Counted()
                return self._read(store, failed, now_ms)
            return found

    def _is_grouped_otherwise(self, found: Failed) -> bool:
        return any(one.key not in self._sums[1] for one in found.groups) or any(
            is_wrapper(job.id, job.name) for job in self._newest.values()
        )

    def _read(self, store: JobStore, failed: int, now_ms: int) -> Failed:
        if self._partial is None:
            self._count(store, failed, now_ms)
        self._checked_ms = now_ms
        counted, whole = self._partial or self._counted, self._partial is None
        if self._sums[0] is not counted:
            self._sums = counted, added(one.counts for one in counted.slices)
            self._repeats = {}
        sums = {key: one for key, one in self._sums[1].items() if key not in {OTHERS, WRAPPERS}}
        rare = self._sums[1][OTHERS].jobs if OTHERS in self._sums[1] else 0
        seen = rare + sum(one.jobs for one in sums.values())
        doubt = "about {}" if not whole and counted.jobs >= failed else "{} or more" if rare or not whole else "{}"
        jobs = list({one for job_id, _, retried in self._tried.values() for one in (job_id, retried)})
        records = records_by_id(store, jobs)
        found = {
            known: self._newest[known.newest.id, known.newest.finished_ms]
            for known in self._groups(store, sums, now_ms)
        }
        self._repeats |= {job.id: has_listed_cause(store, job) for job in found.values() if job.id not in self._repeats}
        own = {known: job for known, job in found.items() if not self._repeats[job.id]}
        advice = remedies(store, list(own.values()))
        skipped = skip_reasons(store, [one.retry for one in advice.values()]) if advice else {}

        def group(known: Known) -> Group:
            remedy, trial = advice[known.newest.id], self._tried.get(known.cause, ("",))[0]
            return Group(known, remedy, self._outcome(known, records), trial, doubt, remedy.retry.id not in skipped)

        return Failed(
            tuple(map(group, own)),
            len(sums) - len(found) + len(own),
            seen,
            whole,
            rare + counted.unread,
            sum(known.jobs for known in found if known not in own),
            tuple(map(group, without_messages(own))),
        )

    def _count(self, store: JobStore, failed: int, now_ms: int) -> None:
        if failed > 0 and self._use_stored and (self._checked_ms is None or now_ms - self._checked_ms > _OLD_MS):
            try:
                leaders = read_counted(store)
            except CodecError as error:
                _log.info("the leader's count of failures can't be read, so they are counted here: %s", error.message)
            else:
                self._counted = leaders if leaders.slices else self._counted
        gone, self._gone = self._gone, set()
        counting = count_on(store, self._counted, failed, now_ms, gone)
        steps = list(islice(counting, PAGES_MAX + 1))
        if len(steps) <= PAGES_MAX:
            self._counted = steps[-1]
        else:
            threading.Thread(
                target=self._go_on, args=(counting, steps[-1]), name="callboard-causes", daemon=True
            ).start()
            self._partial = steps[-1]

    def _go_on(self, counting: Iterator[Counted], last: Counted) -> None:
        found = self._counted
        try:
            for last in counting:  # noqa: PLR1704 - there may be none
                with self._lock:
                    self._partial = last
            found = last
        except QueueError as error:
            _log.warning("counting failed jobs was interrupted; the next page view restarts it: %s", error.message)
        finally:
            with self._lock:
                self._counted, self._partial = found, None

    def _groups(self, store: JobStore, sums: Mapping[str, Count], now_ms: int) -> list[Known]:
        """Return the groups, each with the error of its newest job, which is read once."""
        most = nlargest(GROUPS_MAX, sums, key=lambda key: sums[key].jobs)
        last = nlargest(GROUPS_MAX, sums, key=lambda key: sums[key].newest_ms)
        counts = {(sums[key].newest, sums[key].newest_ms): sums[key] for key in (*most, *last)}
        lacking = [job_id for job_id, at_ms in counts if (job_id, at_ms) not in self._newest]
        read = {
            (job.id, job.finished_ms or 0): job._replace(body=b"", history=())
            for job in (store.records(lacking) if lacking else ())
            if job.state is JobState.FAILED
        }
        self._newest = {name: job for name, job in (self._newest | read).items() if name in counts}
        self._gone |= {job_id for job_id, at_ms in counts if (job_id, at_ms) not in self._newest}
        return [group_of(count, self._newest[name], now_ms) for name, count in counts.items() if name in self._newest]

    def _outcome(self, known: Known, records: Mapping[str, JobRecord]) -> str:
        job_id, at_ms, retried = self._tried.get(known.cause, ("", 0, ""))
        record = records.get(job_id)
        if record is None:
            return ""
        if record.state is JobState.COMPLETED:  # this proves nothing about later failures
            return "works" if known.newest.finished_ms <= (record.finished_ms or 0) else ""
        top = records.get(retried, record)
        if any(_has_failed_since(one, at_ms) for one in (record, top)):
            return "failed"
        return "waits" if record.state in LIVE or top.state in LIVE else ""

    def tries(self, cause: Cause, job_id: str, now_ms: int, parent: str = "") -> None:
        """Record a trial retry of one job of a cause, made directly or through its parent."""
        with self._lock:
            self._tried = dict([*self._tried.items(), (cause, (job_id, now_ms, parent or job_id))][-GROUPS_MAX:])
            self._gone.add(job_id)

    def forget(self, job_ids: Sequence[str]) -> None:
        """Record that this process retried or deleted these jobs."""
        with self._lock:
            self._gone.update(job_ids)
