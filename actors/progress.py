"""A pool's running jobs: start marks, progress, output and cancellation."""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Any, Final

from callboard.actors.base import Actor, Parts, handles
from callboard.actors.completions import CompletionBuffer
from callboard.actors.output_writer import OutputWriter
from callboard.actors.start_marks import LOOK_S, StartMarks
from callboard.core.errors import QueueError
from callboard.core.execution.held_jobs import HeldJobs
from callboard.core.messages import CancelJobs, EndsReady, MarkDue, Marked, ProgressDue
from callboard.core.records import AssignedRange, Held, Progress

if TYPE_CHECKING:
    from callboard.actors.io_thread import IoThread
    from callboard.core.config import PoolConfig
    from callboard.core.records import SessionId, TakenJob, Token

PROGRESS_S: Final = 0.5
"""Minimum interval between progress writes. The first write is immediate."""


class Running(Actor):
    """The part of a Worker that tracks running jobs.

    Its store calls have their own thread, so that start marks delay neither fetches nor outcomes.
    """

    def __init__(self, name: str, parts: Parts, pool: PoolConfig) -> None:
        """Start without jobs."""
        super().__init__(name, parts)
        self._executor = parts.host.executor(pool.name, pool.slots)
        self._ends = CompletionBuffer(self.teller(name, EndsReady()), self.teller(name, ProgressDue()), self._note)
        self._session: SessionId | None = None
        self._held = HeldJobs()
        self._begun: dict[Token, TakenJob] = {}  # started by the listener thread; this actor moves them to `_held`
        self._life_io: IoThread | None = None
        self._marks = StartMarks(parts.store, self._executor, self.tell_self, parts.draw)
        self._look_at_s = math.inf
        self._mark_error = ""
        self._reported_s = -PROGRESS_S
        self._reporting = False
        self._cancelling: set[Token] = set()
        self._printed = OutputWriter(parts.store, parts.clock, self._output_lost)

    # Direct dispatch

    def _start(self, job: TakenJob) -> None:
        """Submit a job from the listener thread, so that the worker process has it before this actor wakes."""
        self._begun[job.token] = job
        self._executor.submit((AssignedRange.of(job),))
        self.tell_self(EndsReady())

    def _meet(self) -> bool:
        """Move directly dispatched jobs to `_held` before their ends are processed. Return whether there were any."""
        begun = list(self._begun)
        for token in begun:
            self._held.add(AssignedRange.of(self._begun[token]))
            del self._begun[token]  # last, so that `_note` always finds it in one of the two
        return bool(begun)

    # Start marks

    def _schedule_check(self, delay_s: float = LOOK_S) -> None:
        """Schedule a check of the running jobs, unless an earlier one is scheduled."""
        at_s = self.now() + delay_s
        if at_s < self._look_at_s:
            self._look_at_s = at_s
            self.later(delay_s, MarkDue())

    def _jobs_changed(self) -> None:
        """Check again soon, because jobs were submitted or ended and others may start."""
        self._marks.pause_s = LOOK_S
        self._schedule_check()

    @handles(MarkDue)
    def mark_due(self, _message: MarkDue) -> None:
        """Check for jobs that have started."""
        self._look_at_s = math.inf
        self._look()

    def _look(self) -> None:
        if self._session is None or self._life_io is None or not self._held:
            return
        pause_s = self._marks.look(self._session, self._life_io, self._held, self.now())
        if pause_s is not None:
            self._schedule_check(pause_s)

    @handles(Marked)
    def marked(self, message: Marked) -> None:
        """Process the result of writing start marks."""
        again = self._marks.answered(message)
        if message.error:
            if message.error != self._mark_error:  # log each outage once
                self._mark_error = message.error
                self.emit("worker.mark_failed", error=message.error)
            self._schedule_check(self._marks.retry_s)
            return
        self._mark_error = ""
        for token in message.refused:
            if token in self._held:  # reassigned, or its session ended: its outcome will be stale
                self._executor.cancel(token)
        if again:
            self._look()

    # Progress

    @handles(ProgressDue)
    def progress_due(self, _message: ProgressDue) -> None:
        """Store each job's latest progress, at most twice a second."""
        session, io = self._session, self._life_io
        if session is None or io is None:
            self._ends.progress()  # discard an ended session's progress, or it would suppress later wake-ups
            return
        wait_s = PROGRESS_S if self._reporting else self._reported_s + PROGRESS_S - self.now()
        if wait_s > 0:
            self.later(wait_s, ProgressDue())
            return
        said = self._ends.progress()
        held = self._held
        reports = [Progress(Held(held[token].ref, held[token].id, token), fraction, text)
                   for token, (fraction, text) in said.items() if token in held]
        if not reports:
            return
        self._reported_s = self.now()
        self._reporting = True

        def call() -> None:
            try:
                self.parts.store.report_progress(session, reports)
            except QueueError:
                self._ends.restore_progress(said)
                self.tell_self(ProgressDue())
            else:
                self._ends.progress_stored()
            finally:
                self._reporting = False

        io.run(call)

    def _note(self, event: str, pid: int, token: Token | None, fields: dict[str, Any]) -> None:
        """Log a worker process's event, and buffer any output. Called on the executor's thread."""
        job = None if token is None else self._begun.get(token) or self._held.get(token)
        about = {} if job is None else {
            "name": job.name, "job": job.id, "queue": job.queue, "token": list(job.token)}
        job_id, attempt = fields.pop("of_job", None), fields.pop("of_attempt", None)
        self.emit(event, pid=pid, **about, **fields)
        if isinstance(job_id, str) and isinstance(attempt, int) and self.parts.config.keeps_output:
            self._printed.add(job_id, attempt, event, fields)

    # Output

    def _output_lost(self, lines: int, why: str) -> None:
        self.emit("worker.output_lost", lines=lines, error=why)

    def on_stop(self) -> None:
        """Flush job output, because the store is closed once this actor has stopped."""
        try:
            self._printed.close()
        finally:
            super().on_stop()

    # Cancelling

    @handles(CancelJobs)
    def cancel_jobs(self, message: CancelJobs) -> None:
        """Stop running jobs that an operator cancelled. Heartbeats repeat open cancels: log each once."""
        self._cancelling = {token for token in self._cancelling if token in self._held}
        for cancel in message.cancels:
            if cancel.token in self._held:
                if cancel.token not in self._cancelling:
                    self._cancelling.add(cancel.token)
                    self.emit("worker.cancelling", job=cancel.id)
                self._cancel(cancel.token)

    def _cancel(self, token: Token) -> None:
        self._executor.cancel(token)
