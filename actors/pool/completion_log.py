"""Events for a pool's finished jobs: one summary per second, and per-job events if they have a consumer."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.error_record import UNREADABLE, read_error
from callboard.core.records import Completed, OutcomeKind, Step

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

    from callboard.core.execution.held_jobs import HeldJobs
    from callboard.core.execution.meter import Meter, Span
    from callboard.core.execution.runs import RunEnd
    from callboard.core.monitoring.runs import JobKey
    from callboard.core.monitoring.work_tally import WorkTally
    from callboard.core.records import FinishReceipt, Outcome, TakenJob, Token

_COMPLETED: Final = OutcomeKind.COMPLETED
_HANDLE: Final = Step.HANDLE
_NO_JOB: Final = "", ""


class CompletionLog:
    """The logger of outcomes that the store has confirmed."""

    def __init__(
        self, emit: Callable[..., None], wants_jobs: Callable[[], bool], minutes: WorkTally, meter: Meter | None = None
    ) -> None:
        """Start with empty counts.

        Args:
            emit: Logs an event.
            wants_jobs: Returns whether per-job events have a consumer.
            minutes: Counts all outcomes for the history.
            meter: Counts them for metrics, if enabled.
        """
        self._emit = emit
        self._minutes = minutes
        self._meter = meter
        self._ran_s: dict[Token, Span] = {}
        self._wants_jobs = wants_jobs
        self.tally = Tally()

    def ended(
        self,
        completed: Sequence[Outcome | Completed],
        others: Sequence[RunEnd],
        started_s: Mapping[Token, float],
        now_s: float,
    ) -> None:
        """Keep the durations of these runs until the store confirms them. Runs too short to observe get 0."""
        if self._meter is None and not self._wants_jobs():
            completed = ()
            others = [end for end in others if end.error is not None]  # failures are always logged
        ran_s = self._ran_s
        for end in completed:
            first = end.held.token
            for token in end.tokens.among(started_s) if isinstance(end, Completed) else ():
                ran_s[token] = started_s[token], now_s
            ran_s[first] = started_s.get(first, now_s), now_s
        ran_s |= {end.token: (now_s - end.duration_s, now_s) for end in others}

    def settled(self, batch: Sequence[Outcome | Completed], held: HeldJobs, receipt: FinishReceipt) -> None:
        """Log a batch that the store has confirmed, and remove its jobs from `held`."""
        stale = {one.token for one in receipt.stale}
        ran_s, detail = self._ran_s, self._wants_jobs()
        completed: dict[JobKey, int] = {}
        runs: list[tuple[TakenJob, Span]] = []
        for outcome in self._count_ranges(batch, held, None if detail else stale, completed):
            token = outcome.held.token
            job, ran = held.pop(token), ran_s.pop(token, None) if ran_s else None
            if token in stale:
                self._emit("job.stale_token", job=outcome.held.id, token=list(token))
            elif not detail and outcome.kind is _COMPLETED and (job is None or job.step is _HANDLE):
                key = _NO_JOB if job is None else (job.queue, job.name)
                completed[key] = completed.get(key, 0) + 1
                if ran is not None and job is not None:
                    runs.append((job, ran))
            else:
                self._log_outcome(outcome, job, ran, detail=detail)
        if completed:
            self._completed(completed)
        if runs and self._meter is not None:
            self._meter.add_completed(runs)
        for job_id in receipt.quarantined:
            self._emit("job.quarantined", job=job_id)

    def _count_ranges(
        self,
        batch: Sequence[Outcome | Completed],
        held: HeldJobs,
        singly: Collection[Token] | None,
        completed: dict[JobKey, int],
    ) -> list[Outcome]:
        """Count whole ranges (the hot path), and return the rest. `singly` lists jobs to log one by one; None: all."""
        rest: list[Outcome] = []
        for end in batch:
            if not isinstance(end, Completed):
                rest.append(end)
            elif singly is None or end.tokens.among(singly):
                rest += self._each(end)
            else:
                key = self._release(end, held)
                completed[key] = completed.get(key, 0) + end.jobs
        return rest

    def _each(self, run: Completed) -> list[Outcome]:
        """Split a range into outcomes, each with its own duration."""
        if (first := self._ran_s.get(run.held.token)) is not None:
            for token in run.tokens.each():
                self._ran_s.setdefault(token, (first[1], first[1]))
        return run.each()

    def _release(self, run: Completed, held: HeldJobs) -> JobKey:
        """Release a range, count it for metrics, and return its queue and job name."""
        job = held.release(run.tokens)
        seen = [self._ran_s.pop(token) for token in run.tokens.among(self._ran_s)]
        if job is None:
            return _NO_JOB
        if seen and self._meter is not None:
            self._meter.add_alike(job, seen, run.jobs - len(seen))
        return job.queue, job.name

    def _log_outcome(self, outcome: Outcome, job: TakenJob | None, ran: Span | None, *, detail: bool) -> None:
        """Count and log an outcome that needs more than the count of completed jobs."""
        end = job_end(job, outcome)
        error = error_fields(end.error)
        if end.counts is not None:
            self.tally.add(end.counts, outcome)
            if job is not None:
                self._minutes.count(job.queue, job.name, end.counts, 1, error.get("error_kind", ""))
                if ran is not None and self._meter is not None:
                    self._meter.add(job, end.counts, ran)
        if job is not None and (detail or end.event in _ALWAYS_LOGGED):
            took = {"duration_s": round(ran[1] - ran[0], 3)} if ran is not None else {}
            retry = {"retry_after_s": round(outcome.delay_s, 3)} if outcome.kind is OutcomeKind.RETRY else {}
            self._emit(
                end.event,
                job=job.id,
                token=list(job.token),
                queue=job.queue,
                name=job.name,
                attempt=job.attempt,
                **took,
                **retry,
                **error,
            )

    def _completed(self, by_job: Mapping[JobKey, int]) -> None:
        jobs = sum(by_job.values())
        self.tally.counts[_COMPLETED] += jobs
        self._emit("worker.completed", jobs=jobs)
        for (queue, name), some in by_job.items():
            self._minutes.count(queue, name, _COMPLETED, some)


class Tally:
    """Outcome counts by kind since the last summary event, and the latest retry."""

    def __init__(self) -> None:
        self.counts = Counter[OutcomeKind]()
        self._retried: Outcome | None = None

    def add(self, kind: OutcomeKind, outcome: Outcome) -> None:
        """Count an outcome as the given kind."""
        self.counts[kind] += 1
        if kind is OutcomeKind.RETRY:
            self._retried = outcome

    def add_all(self, outcomes: Iterable[Outcome]) -> None:
        """Count outcomes, each as its own kind."""
        for outcome in outcomes:
            self.add(outcome.kind, outcome)

    def take(self) -> dict[str, Any]:
        """Return the counts by name and the latest retry's error, and reset them."""
        counts, self.counts = self.counts, Counter()
        retried, self._retried = self._retried, None
        return {kind.name.lower(): number for kind, number in counts.items()} | _retry_fields(retried)


def _retry_fields(retried: Outcome | None) -> dict[str, str]:
    if retried is None:
        return {}
    fields = error_fields(retried.error)
    traceback = fields.pop("traceback", "")
    return {"retried": retried.held.id, "retry_error": ": ".join(fields.values())} | (
        {"retry_traceback": traceback} if traceback else {}
    )


class JobEnd(NamedTuple):
    """The event that describes the end of a run.

    Attributes:
        counts: The kind under which the pool's summary counts the job; None if its failed() hook is still to run.
    """

    event: str
    counts: OutcomeKind | None
    error: bytes | None


_EVENTS = {
    OutcomeKind.COMPLETED: "job.completed",
    OutcomeKind.RETRY: "job.retrying",
    OutcomeKind.FAILED: "job.failed",
    OutcomeKind.SNOOZED: "job.snoozed",
    OutcomeKind.HANDED_BACK: "job.handed_back",
    OutcomeKind.LOST: "job.lost",
    OutcomeKind.CANCELLED: "job.cancelled",
    OutcomeKind.NOT_KNOWN: "job.not_known",
}
_COUNTED_AS_OTHERS: Final = {
    OutcomeKind.ASLEEP: JobEnd("job.asleep", OutcomeKind.SNOOZED, None),
    OutcomeKind.PURGED: JobEnd("job.purged", OutcomeKind.HANDED_BACK, None),
    OutcomeKind.PUT_OFF: JobEnd("job.snoozed", OutcomeKind.SNOOZED, None),
}
_HELD: Final = JobEnd("job.held", OutcomeKind.HANDED_BACK, None)

_ALWAYS_LOGGED: Final = frozenset({"job.failed", "job.interrupted", "job.retrying"})
"""Events logged even if per-job events have no consumer."""


def job_end(job: TakenJob | None, outcome: Outcome) -> JobEnd:
    """Return the event for an outcome. A job counts as failed only after its failed() hook has run."""
    kind = outcome.kind
    if kind is OutcomeKind.HANDED_BACK and outcome.error is not None:
        return JobEnd("job.interrupted", kind, outcome.error)
    if kind in _COUNTED_AS_OTHERS:
        return _COUNTED_AS_OTHERS[kind]
    if job is not None and job.at_most_once and job.step is Step.HANDLE and kind is OutcomeKind.LOST:
        return JobEnd("job.failing" if job.has_failed_hook else "job.failed", kind, outcome.error)
    if job is not None and job.step is Step.FAILED_HOOK and kind is OutcomeKind.COMPLETED:
        return JobEnd("job.failed", OutcomeKind.FAILED, job.error)
    if job is not None and job.step is Step.HANDLE and job.has_failed_hook and kind is OutcomeKind.FAILED:
        return JobEnd("job.failing", None, outcome.error)
    is_held = kind is OutcomeKind.NOT_KNOWN and outcome.error is not None
    return _HELD if is_held else JobEnd(_EVENTS[kind], kind, outcome.error)


def error_fields(error: bytes | None) -> dict[str, str]:
    """Return the event fields for an outcome's error."""
    if error is None:
        return {}
    if (record := read_error(error)) is UNREADABLE:
        return {"error": "unreadable"}
    fields = {"error_kind": record.kind, "error": record.message[:500]}
    return fields | {"traceback": record.traceback} if record.traceback else fields
