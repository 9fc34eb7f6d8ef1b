"""A pool's report of its recent runs, from which the leader finds outliers and places retries.

Runs are ordered by their tokens, which the store issues in rising order. So reports compare without clocks.
"""

from __future__ import annotations

import math
import re
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from zlib import crc32

from callboard.core.checks import DELAY_MAX_S
from callboard.core.codec import decode, encode
from callboard.core.error_record import encode_error, read_error
from callboard.core.errors import CodecError
from callboard.core.execution.runs import EndKind
from callboard.core.kv.values import Change, Put
from callboard.core.records import Completed, Outcome, OutcomeKind, SessionId, Step, Token

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping, Sequence

    from callboard.core.execution.runs import RunEnd
    from callboard.core.kv.values import KvEntry
    from callboard.core.records import TakenJob

RUNS: Final = "runs"
"""The entry kind, and the topic that announces failures. The position is the write time."""
EVIDENCE_S: Final = 600.0
"""Time after its last failure for which a streak counts."""
RETRY_S: Final = 30.0
"""Time after its due time for which a retry is steered."""
INTERVAL_S: Final = 3.0
"""Minimum interval between reports without failures."""
TYPES_MAX: Final = 100
RETRIES_MAX: Final = 200
NEVER: Final = Token(0, 0)
_GAP_S: Final = 0.25
_BURST: Final = 10
"""Failures are reported at once, at most this often in a row, and then every `_GAP_S`."""
_WINDOW: Final = 200
_STREAK_WEIGHT_MAX: Final = 20
"""A longer streak was an outage, and says little about the usual share of failures."""
SAMPLE: Final = 4
"""Completions that are looked at, of those that end together."""
_COMPLETED: Final = OutcomeKind.COMPLETED
_HANDLE: Final = Step.HANDLE
_FAILURES: Final = frozenset({OutcomeKind.RETRY, OutcomeKind.FAILED, OutcomeKind.LOST})
_CELERY_RETRY: Final = re.compile(r"\+[0-9a-f]{16}\Z")
"""What the job of a Celery retry adds to the id of its task's first job."""

PoolId = tuple[SessionId, str]


class TypeRuns(NamedTuple):
    """A pool's recent runs of one job type.

    Attributes:
        completed: With `failed`, a sample of the runs before the streak.
        streak: The number of different jobs that have failed since the last completion.
        first_failed: With `last_failed`, the span of the streak.
        error: The type of the last error; empty if errors are secret.
    """

    completed: int = 0
    failed: int = 0
    streak: int = 0
    last_completed: Token = NEVER
    first_failed: Token = NEVER
    last_failed: Token = NEVER
    error: str = ""

    def after_completion(self, token: Token, jobs: int = 1) -> TypeRuns:
        """Count completed runs. One that was assigned before the streak does not end it."""
        completed, failed, last = self.completed + jobs, self.failed, max(token, self.last_completed)
        while completed + failed > _WINDOW:
            completed, failed = (completed + 1) // 2, failed // 2
        if token < self.first_failed:
            return self._replace(completed=completed, failed=failed, last_completed=last)
        return TypeRuns(completed, failed + min(self.streak, _STREAK_WEIGHT_MAX), 0, last)

    def after_failure(self, token: Token, error: str = "", *, is_repeat: bool = False) -> TypeRuns:
        """Count a failed run. A job that has failed here before does not lengthen the streak."""
        return self._replace(
            streak=max(1, self.streak) if is_repeat else self.streak + 1,
            first_failed=self.first_failed if self.streak else token,
            last_failed=max(token, self.last_failed),
            error=error,
        )


class Retry(NamedTuple):
    """A job that has failed in a pool and will run again. `due_s` is by the clock of whoever holds this record."""

    digest: int
    queue: str
    token: Token
    due_s: float


class RunReport(NamedTuple):
    """One pool's report.

    Attributes:
        running: The job types that it runs now.
        is_failing: Its last run, of whatever type, has failed. That paces trials and retries, and is no evidence.
    """

    types: Mapping[str, TypeRuns]
    running: Collection[str] = ()
    is_failing: bool = False
    retries: Sequence[Retry] = ()


def digest(job_id: str) -> int:
    """Return the checksum by which reports name a job, since an erasure would have to find an id.

    All jobs of one Celery task have the same.
    """
    return crc32(_CELERY_RETRY.sub("", job_id).encode(errors="replace"))


def as_attempts(outcomes: Sequence[Outcome | Completed], ends: Sequence[RunEnd]) -> Sequence[Outcome | Completed]:
    """Return the outcomes with each failed attempt as a retry, even if the store gets a sleep or a completion.

    A job sleeps until its step's next attempt. The job of a Celery task completes once it has sent its retry.
    """
    retries = {
        end.token: (end.retry_after_s or end.snooze_s or 0.0, end.error)
        for end in ends
        if end.error is not None and end.kind in {EndKind.COMPLETED, EndKind.ASLEEP}
    }
    if not retries:
        return outcomes

    def as_attempt(outcome: Outcome | Completed) -> Outcome | Completed:
        if outcome.held.token not in retries:
            return outcome
        delay_s, error = retries[outcome.held.token]
        return Outcome(outcome.held, OutcomeKind.RETRY, min(delay_s, DELAY_MAX_S), encode_error(error))

    return [as_attempt(outcome) for outcome in outcomes]


class RunLog:
    """A pool's recent runs, and the pace of its reports."""

    def __init__(self, *, names_errors: bool = True) -> None:
        self._names_errors = names_errors
        self._types: dict[str, TypeRuns] = {}
        self._failed_s: dict[str, float] = {}
        self._failed_in_first_run: set[str] = set()
        self._retries: dict[int, Retry] = {}
        self._running: Collection[str] = frozenset()
        self._is_failing = self._has_changed = self._is_urgent = False
        self._reported_s = self._paced_s = -math.inf

    def add(
        self, outcomes: Sequence[Outcome | Completed], job_of: Callable[[Token], TakenJob | None], now_s: float
    ) -> None:
        """Count the outcomes of runs. Of completions, the last few do, unless any might end a streak."""
        for other in [end for end in outcomes if type(end) is Outcome and end.kind is not _COMPLETED]:
            if (job := job_of(other.held.token)) is None or job.step is not _HANDLE:
                continue
            if other.kind in _FAILURES:
                self._failed(job, other, now_s)
            elif other.kind is OutcomeKind.ASLEEP:
                self._slept(job)
        last: dict[str, TakenJob] = {}
        counts: dict[str, int] = {}
        for end in outcomes if self._failed_s else outcomes[-SAMPLE:]:
            jobs = end.jobs if isinstance(end, Completed) else int(end.kind is _COMPLETED)
            if jobs and (job := job_of(end.held.token)) is not None and job.step is _HANDLE:
                last[job.name], counts[job.name] = job, counts.get(job.name, 0) + jobs
        for name, job in last.items():
            self._completed(job, counts[name])

    def _slept(self, job: TakenJob) -> None:
        """Count a run that has reached its next wait as completed, since such a job may not end for months.

        If only later runs fail here, a first run has not come as far as the code that fails, and proves nothing.
        """
        fails_later = job.name in self._failed_s and job.name not in self._failed_in_first_run
        if not (job.first_run and fails_later):
            self._completed(job, 1)

    def _completed(self, job: TakenJob, jobs: int) -> None:
        runs = self._types.pop(job.name, TypeRuns()).after_completion(job.token, jobs)
        self._keep(job.name, runs)
        if not runs.streak:
            self._is_urgent |= self._failed_s.pop(job.name, None) is not None or self._is_failing
            self._is_failing = False
            self._failed_in_first_run.discard(job.name)

    def _failed(self, job: TakenJob, end: Outcome, now_s: float) -> None:
        key = digest(job.id)
        error = read_error(end.error).kind[:100] if self._names_errors else ""
        is_repeat = self._retries.pop(key, None) is not None
        self._keep(job.name, self._types.pop(job.name, TypeRuns()).after_failure(job.token, error, is_repeat=is_repeat))
        self._failed_s[job.name] = now_s
        if job.first_run:
            self._failed_in_first_run.add(job.name)
        self._is_failing = self._is_urgent = True
        if end.kind is not OutcomeKind.FAILED:
            self._retries[key] = Retry(key, job.queue, job.token, now_s + end.delay_s)
            if len(self._retries) > RETRIES_MAX:
                del self._retries[next(iter(self._retries))]

    def _keep(self, name: str, runs: TypeRuns) -> None:
        self._types[name] = runs
        self._has_changed = True
        if len(self._types) > TYPES_MAX:
            self._forget(next(iter(self._types)))

    def _forget(self, name: str) -> None:
        del self._types[name]
        self._failed_s.pop(name, None)
        self._failed_in_first_run.discard(name)

    def tick(self, running: Collection[str], now_s: float, *, has_more: bool = False) -> bool:
        """Record the job types that run now, and drop old streaks. Return whether a report is due.

        `has_more` says that what is appended to the report has changed.
        """
        self._has_changed |= has_more or running != self._running
        self._running = running
        for name in [name for name, at_s in self._failed_s.items() if now_s - at_s > EVIDENCE_S]:
            self._forget(name)
            self._is_urgent = True
        return self.is_urgent(now_s) or (self._has_changed and now_s >= self._reported_s + INTERVAL_S)

    @property
    def keeps_failing(self) -> bool:
        """True if the pool's last run has failed, and so has the one of that type before it."""
        return self._is_failing and next(reversed(self._types.values()), TypeRuns()).streak > 1

    def is_urgent(self, now_s: float) -> bool:
        """Return whether the leader should learn at once of a failure or a recovery."""
        return self._is_urgent and now_s >= self._paced_s

    def report(self, pool: PoolId, now_s: float, streaks: Sequence[Any] = (), topics: Sequence[str] = ()) -> Change:
        """Return the write of the current report. `streaks` and `topics` come from `failure_streaks.py`."""
        retries = [
            (*one[:3], round((one.due_s - now_s) * 1000))
            for one in self._retries.values()
            if now_s < one.due_s + RETRY_S
        ]
        running = sorted(self._running)[:TYPES_MAX]
        data = encode(_plain([*pool, list(self._types.items()), running, self._is_failing, retries, streaks]))
        notify = (RUNS, *topics) if self._is_urgent else tuple(topics)
        self._has_changed = self._is_urgent = False
        self._reported_s, self._paced_s = now_s, max(self._paced_s, now_s - _BURST * _GAP_S) + _GAP_S
        return Change([Put(RUNS, f"{pool[0]} {pool[1]}", data, from_now=True)], notify=notify)

    def report_lost(self) -> None:
        """Record that the last report was not stored."""
        self._is_urgent = True


def _plain(value: Any) -> Any:
    items: Sequence[Any] = value
    return [_plain(one) for one in items] if isinstance(value, tuple | list) else value


def report_in(entry: KvEntry, written_s: float) -> tuple[PoolId, RunReport]:
    """Decode a report that was written at `written_s` by the reader's clock. Raises CodecError."""
    match decode(entry.data):
        case [int(session), str(pool), [*types], [*running], bool(is_failing), [*retries], *_]:
            return (SessionId(session), pool), RunReport(
                dict(map(_type_in, types[:TYPES_MAX])),
                frozenset(map(str, running[:TYPES_MAX])),
                is_failing,
                [_retry_in(one, written_s) for one in retries[:RETRIES_MAX]],
            )
        case _:
            raise CodecError("not a report of runs")


def _type_in(found: Any) -> tuple[str, TypeRuns]:
    match found:
        case [str(name), [int(completed), int(failed), int(streak), done, first, last, str(error), *_]] if (
            min(completed, failed, streak) >= 0
        ):
            return name[:255], TypeRuns(
                completed, failed, streak, _token_in(done), _token_in(first), _token_in(last), error[:100]
            )
        case _:
            raise CodecError("not the runs of a job type")


def _retry_in(found: Any, written_s: float) -> Retry:
    match found:
        case [int(key), str(queue), token, int(due_in_ms), *_]:
            return Retry(key, queue, _token_in(token), written_s + due_in_ms / 1000)
        case _:
            raise CodecError("not a retry")


def _token_in(found: Any) -> Token:
    match found:
        case [int(epoch), int(seq)]:
            return Token(epoch, seq)
        case _:
            raise CodecError("not a token")
