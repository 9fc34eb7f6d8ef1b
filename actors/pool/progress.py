"""A pool's running jobs: start marks, progress and output."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, Final

from callboard.actors.framework.base import Actor, Component, handles
from callboard.actors.pool.completions import CompletionBuffer
from callboard.actors.pool.output_writer import OutputWriter
from callboard.actors.pool.start_marks import POLL_S, StartMarks
from callboard.core.errors import QueueError
from callboard.core.execution.usage import usage_in
from callboard.core.messages import EndsReady, MarkDue, Marked, ProgressDue, ReadinessChanged
from callboard.core.records import Progress

if TYPE_CHECKING:
    from callboard.actors.pool.worker_pool import WorkerPool
    from callboard.core.records import Token

PROGRESS_S: Final = 0.5
"""Minimum interval between progress writes. The first write is immediate."""


class StartWatch(Component):
    """The checks for jobs that have started, whose start marks are then written."""

    def __init__(self, actor: Actor, pool: WorkerPool) -> None:
        super().__init__(actor)
        self._pool = pool
        self.marks = StartMarks(
            self.parts.store, self._pool.executor, self.tell_self, self.parts.draw, pool.send_with_ends
        )
        self._check_at_s = math.inf
        self._mark_error = ""

    def _schedule_check(self, delay_s: float = POLL_S) -> None:
        """Schedule a check of the running jobs, unless an earlier one is scheduled."""
        at_s = self.now() + delay_s
        if at_s < self._check_at_s:
            self._check_at_s = at_s
            self.later(delay_s, MarkDue())

    def jobs_changed(self) -> None:
        """Check again soon, because jobs were submitted or ended and others may start."""
        self.marks.pause_s = POLL_S
        self._schedule_check()

    @handles(MarkDue)
    def mark_due(self, _message: MarkDue) -> None:
        """Check for jobs that have started."""
        self._check_at_s = math.inf
        self.check()

    def check(self) -> None:
        """Mark the jobs that have started, and record their start times."""
        pool = self._pool
        if pool.session is not None and pool.report_io is not None and pool.held:
            pause_s = self.marks.poll(pool.session, pool.report_io, pool.held, self.now())
            if pause_s is not None:
                self._schedule_check(pause_s)
        pool.minutes.stopwatch.sample(self.marks.started_s, self.now())

    @handles(Marked)
    def marked(self, message: Marked) -> None:
        """Process the result of writing start marks."""
        again = self.marks.answered(message)
        if message.error:
            if message.error != self._mark_error:  # log each outage once
                self._mark_error = message.error
                self.emit("worker.mark_failed", error=message.error)
            self._schedule_check(self.marks.retry_s)
            return
        self._mark_error = ""
        for token in message.refused:
            if token in self._pool.held:  # reassigned, or its session ended: its outcome will be stale
                self._pool.executor.cancel(token)
        if again:
            self.check()


class JobReports(Component):
    """The receiver of what running jobs report: their progress, output, events and ends."""

    def __init__(self, actor: Actor, pool: WorkerPool) -> None:
        super().__init__(actor)
        self._pool = pool
        self.ends = CompletionBuffer(
            actor.callback_for(self.name, EndsReady()),
            actor.callback_for(self.name, ProgressDue()),
            actor.callback_for(self.name, ReadinessChanged()),
            self._log_event,
            pool.set_lost_waiting,
        )
        self._reported_s = -PROGRESS_S
        self._reporting = False
        self.output = OutputWriter(self.parts.store, self.parts.clock, self._output_lost)

    @handles(ProgressDue)
    def progress_due(self, _message: ProgressDue) -> None:
        """Store each job's latest progress, at most twice a second."""
        session, io = self._pool.session, self._pool.report_io
        if session is None or io is None:
            self.ends.progress()  # discard an ended session's progress, or it would suppress later wake-ups
            return
        wait_s = PROGRESS_S if self._reporting else self._reported_s + PROGRESS_S - self.now()
        if wait_s > 0:
            self.later(wait_s, ProgressDue())
            return
        progress = self.ends.progress()
        held = self._pool.held
        reports = [
            Progress(held[token].held, fraction, text) for token, (fraction, text) in progress.items() if token in held
        ]
        if not reports:
            return
        self._reported_s = self.now()
        self._reporting = True

        def call() -> None:
            try:
                self.parts.store.report_progress(session, reports)
            except QueueError:
                self.ends.restore_progress(progress)
                self.tell_self(ProgressDue())
            else:
                self.ends.progress_stored()
            finally:
                self._reporting = False

        io.run(call)

    def _log_event(self, event: str, pid: int, token: Token | None, fields: dict[str, Any]) -> None:
        """Log a worker process's event, and buffer any output. Called on the executor's thread."""
        job = None if token is None else self._pool.begun.get(token) or self._pool.held.get(token)
        job_id, attempt = fields.pop("of_job", None), fields.pop("of_attempt", None)
        name, queue = fields.pop("of_name", None), fields.pop("of_queue", None)
        job_fields: dict[str, Any] = {}
        if job is not None:
            job_fields = {"name": job.name, "job": job.id, "queue": job.queue, "token": list(job.token)}
        elif job_id is not None and token is not None:  # the job's outcome has overtaken this event
            sent = {"name": name, "job": job_id, "queue": queue, "token": list(token)}
            job_fields = {key: value for key, value in sent.items() if value is not None}
        self.emit(event, pid=pid, **job_fields, **fields)
        if not isinstance(job_id, str) or not self.parts.config.keeps_output:
            return
        usage = usage_in([token, pid, fields.get("cpu_ms"), fields.get("peak_bytes")])
        if isinstance(attempt, int):
            self.output.add(job_id, attempt, event, fields, usage)
        elif usage is not None:
            self.output.add_usage(job_id, usage)

    def _output_lost(self, lines: int, why: str) -> None:
        self.emit("worker.output_lost", lines=lines, error=why)
