"""A Worker's reports of its runs; see `core/execution/run_reports.py`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.actors.framework.base import Actor, Component
from callboard.core.error_record import read_error
from callboard.core.errors import QueueError
from callboard.core.execution.failure_streaks import StreakLog, counts_as_failure, counts_as_recovery
from callboard.core.execution.run_reports import SAMPLE, RunLog, as_attempts
from callboard.core.records import Step
from callboard.core.storage.payload_keys import sealing_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.actors.pool.worker_pool import WorkerPool
    from callboard.core.execution.runs import RunEnd
    from callboard.core.kv.values import Change
    from callboard.core.records import Completed, Outcome


class RunReporter(Component):
    """The writer of one pool's reports. At most one waits for the I/O thread."""

    def __init__(self, actor: Actor, pool: WorkerPool) -> None:
        super().__init__(actor)
        self._pool = pool
        self._names_errors = sealing_of(self.parts.store) is None  # reports are not encrypted
        self._log = RunLog(names_errors=self._names_errors)
        self._streaks = StreakLog(round(self.now() * 1000))
        self._waits = self._is_lost = False

    def ended(self, plain: Sequence[Outcome | Completed], judged: Sequence[tuple[RunEnd, Outcome]]) -> None:
        """Count runs. A failure is reported before its outcome, so that the leader knows of it before the retry."""
        log, now_s = self._log, self.now()
        now_ms = round(now_s * 1000)
        if self.parts.config.detects_outliers:
            outcomes = [*plain, *(outcome for _, outcome in judged)]
            log.add(as_attempts(outcomes, [end for end, _ in judged]), self._pool.held.get, now_s)
        if self.parts.breaker_names or self.parts.holds[0].breakers:
            self._count_streaks(plain, judged, now_ms)
        if log.is_urgent(now_s) or self._streaks.is_urgent(now_ms):
            self._send()

    def _count_streaks(
        self, plain: Sequence[Outcome | Completed], judged: Sequence[tuple[RunEnd, Outcome]], now_ms: int
    ) -> None:
        """Count the runs of jobs with circuit breakers. A few plain completions do, unless any might end a streak."""
        streaks, job_of, holds = self._streaks, self._pool.held.get, self.parts.holds[0]
        names = self.parts.breaker_names
        jobs = [
            job_of(end.held.token) for end in (plain if streaks.has_failures or holds.breakers else plain[-SAMPLE:])
        ]
        completed = {job.name for job in jobs if job is not None and job.step is Step.HANDLE}
        for end, outcome in judged:
            if (job := job_of(end.token)) is None:
                continue
            if job.name in names and counts_as_failure(end, outcome, job):
                streaks.failed(job, read_error(outcome.error).kind if self._names_errors else "", now_ms)
            elif counts_as_recovery(end, job):
                completed.add(job.name)
        for name in sorted(completed):
            is_held = bool(holds.breakers) and holds.breaker_of(name) is not None
            if is_held or name in names:  # the code may have turned off a breaker that is still open
                streaks.completed(name, now_ms, is_held=is_held)

    @property
    def keeps_failing(self) -> bool:
        return self._log.keeps_failing

    def poll(self) -> None:
        """Report if that is due."""
        if self._is_lost:
            self._is_lost = False
            self._log.report_lost()
            self._streaks.has_news = True
        streaks, now_s = self._streaks, self.now()
        running = self._pool.executor.running() if self.parts.config.detects_outliers else ()
        is_due = self._log.tick({job.name for job in running}, now_s, has_more=streaks.has_changed)
        if is_due or streaks.is_urgent(round(now_s * 1000)):
            self._send()

    def _send(self) -> None:
        pool = self._pool
        if (
            pool.session is not None
            and pool.io is not None
            and not (self._waits or pool.stopping or pool.outbox.retry_s)
        ):
            self._waits = True
            now_s = self.now()
            change = self._log.report(
                (pool.session, pool.config.name), now_s, *self._streaks.report(round(now_s * 1000))
            )
            pool.io.run(lambda: self._write(change))

    def _write(self, change: Change) -> None:
        self._waits = False
        try:
            self.parts.store.apply_changes([change])
        except QueueError as error:
            self._is_lost = True
            self.emit("worker.report_delayed", error=str(error))
