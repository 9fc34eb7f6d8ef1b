"""The buffer of finished runs between an executor's thread and its Worker."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Any, NamedTuple

from callboard.core.context import progress_message
from callboard.core.records import Completed

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from callboard.core.execution.runs import ChildEvent, RunEnd
    from callboard.core.ports import Executor
    from callboard.core.records import Outcome, PoolReport, TakenJob, Token, TokenRange


class CompletionBuffer:
    """A buffer of finished runs and progress reports, which wakes the Worker once per batch."""

    def __init__(
        self,
        wake: Callable[[], object],
        wake_progress: Callable[[], object],
        wake_readiness: Callable[[], object],
        log_event: Callable[[str, int, Token | None, dict[str, Any]], None],
        set_lost_waiting: Callable[[int], None] = lambda _jobs: None,
    ) -> None:
        """Start empty. The `wake` functions notify the Worker; `log_event` logs an event."""
        self._wake = wake
        self._wake_progress = wake_progress
        self._wake_readiness = wake_readiness
        self._log_event = log_event
        self._set_lost_waiting = set_lost_waiting
        self._lock = threading.Lock()
        self._completed: list[TokenRange] = []
        self._others: list[RunEnd] = []
        self._reserved: list[Token] = []
        self._progress: dict[Token, tuple[float | None, str]] = {}
        self._in_flight: dict[Token, tuple[float | None, str]] = {}  # being written to the store

    def on_ends(self, completed: Sequence[TokenRange], others: Sequence[RunEnd]) -> None:
        """Buffer finished runs. Called on the executor's thread."""
        with self._lock:
            first = not (self._completed or self._others or self._reserved)
            self._completed += completed
            self._others += others
        if first:
            self._wake()

    def on_reserved(self, tokens: Sequence[Token]) -> None:
        """Buffer jobs that wait for their start marks. Called on the executor's thread."""
        with self._lock:
            first = not (self._completed or self._others or self._reserved)
            self._reserved += tokens
        if first:
            self._wake()

    def on_readiness(self) -> None:
        """Have the Worker report its capacity. Called on the executor's thread."""
        self._wake_readiness()

    def on_lost_waiting(self, jobs: int) -> None:
        """Have the Worker ask for so many more jobs. Called on the executor's thread."""
        self._set_lost_waiting(jobs)
        self._wake_readiness()

    def on_events(self, events: Sequence[ChildEvent]) -> None:
        """Log worker process events, and keep each job's latest progress. Called on the executor's thread."""
        for event in events:
            self._log_event(event.event, event.pid, event.token, dict(event.fields))
        reports = {
            event.token: progress_of(event.fields)
            for event in events
            if event.event == "job.progress" and event.token is not None
        }
        if not reports:
            return
        with self._lock:
            first = not self._progress
            self._progress.update(reports)
        if first:
            self._wake_progress()

    def progress(self) -> dict[Token, tuple[float | None, str]]:
        """Return each job's latest progress since the last call: a fraction, if known, and a message."""
        with self._lock:
            self._in_flight, self._progress = self._progress, {}
            return self._in_flight

    def progress_stored(self) -> None:
        """Record that the last result of `progress` has been stored."""
        with self._lock:
            self._in_flight = {}

    def with_progress(self, outcomes: list[Outcome | Completed]) -> list[Outcome | Completed]:
        """Attach each job's unstored progress to its outcome. Sent separately, it would arrive too late."""
        if not (self._progress or self._in_flight):  # the hot path; a job's progress is buffered before its end
            return outcomes
        with self._lock:
            return [updated for outcome in outcomes for updated in self._with_progress(outcome)]

    def _with_progress(self, end: Outcome | Completed) -> list[Outcome | Completed]:
        if not isinstance(end, Completed):
            token = end.held.token
            return [end._replace(progress=self._progress.pop(token, None) or self._in_flight.get(token))]
        if end.tokens.among(self._progress) or end.tokens.among(self._in_flight):
            return [updated for outcome in end.each() for updated in self._with_progress(outcome)]
        return [end]

    def restore_progress(self, reports: Mapping[Token, tuple[float | None, str]]) -> None:
        """Put back progress that could not be stored, unless newer progress has arrived."""
        with self._lock:
            self._progress = {**reports, **self._progress}

    def drain(self) -> tuple[list[TokenRange], list[RunEnd], list[Token]]:
        """Remove and return the completed ranges, the other ends, and the jobs that wait for start marks.

        This is atomic, because anything left behind would suppress all further wake-ups of the Worker.
        """
        with self._lock:
            gathered = self._completed, self._others, self._reserved
            self._completed, self._others, self._reserved = [], [], []
            return gathered


def progress_of(fields: Mapping[str, object]) -> tuple[float | None, str]:
    """Sanitise a worker process's progress report."""
    fraction, message = fields.get("fraction"), fields.get("message")
    text = progress_message(message) if isinstance(message, str) else ""
    return (fraction if isinstance(fraction, float) and 0.0 <= fraction <= 1.0 else None), text


class PoolState(NamedTuple):
    """A pool's last report, and its executor, for status requests. Read from other threads."""

    report: PoolReport
    executor: Executor


class Left(NamedTuple):
    """Jobs whose outcomes the store has not confirmed yet."""

    held: dict[Token, TakenJob]
    outcomes: list[Outcome]
    recounts: Sequence[tuple[TakenJob, Callable[[TakenJob], Outcome]]] = ()
