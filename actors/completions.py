"""What stands between an executor's thread and its Worker: a buffer of ends."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Any, NamedTuple

from callboard.core.context import progress_message
from callboard.core.records import Completed

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from callboard.core.execution.runs import ChildEvent, RunEnd, RunningJob
    from callboard.core.records import Outcome, PoolReport, TakenJob, Token, TokenRange


class CompletionBuffer:
    """Gathers ends until the Worker fetches them; wakes it once, not once an end. So with progress."""

    def __init__(
        self, wake: Callable[[], object], wake_progress: Callable[[], object],
        note: Callable[[str, int, Token | None, dict[str, Any]], None],
    ) -> None:
        """`wake` and `wake_progress` tell the Worker; `note` writes an event."""
        self._wake = wake
        self._wake_progress = wake_progress
        self._note = note
        self._lock = threading.Lock()
        self._completed: list[TokenRange] = []
        self._others: list[RunEnd] = []
        self._poised: list[Token] = []
        self._progress: dict[Token, tuple[float | None, str]] = {}
        self._telling: dict[Token, tuple[float | None, str]] = {}  # on its way to the store

    def on_ends(self, completed: Sequence[TokenRange], others: Sequence[RunEnd]) -> None:
        """From the executor's thread."""
        with self._lock:
            first = not (self._completed or self._others or self._poised)
            self._completed += completed
            self._others += others
        if first:
            self._wake()

    def on_poised(self, tokens: Sequence[Token]) -> None:
        """From the executor's thread."""
        with self._lock:
            first = not (self._completed or self._others or self._poised)
            self._poised += tokens
        if first:
            self._wake()

    def on_notes(self, notes: Sequence[ChildEvent]) -> None:
        """From the executor's thread: each becomes an event; of progress the newest is kept, too."""
        for note in notes:
            self._note(note.event, note.pid, note.token, dict(note.fields))
        said = {note.token: progress_of(note.fields) for note in notes
                if note.event == "job.progress" and note.token is not None}
        if not said:
            return
        with self._lock:
            first = not self._progress
            self._progress.update(said)
        if first:
            self._wake_progress()

    def progress(self) -> dict[Token, tuple[float | None, str]]:
        """The newest that each job said since the last call: a fraction where it is known, and words."""
        with self._lock:
            self._telling, self._progress = self._progress, {}
            return self._telling

    def progress_told(self) -> None:
        """The store has what the last call of `progress` gave."""
        with self._lock:
            self._telling = {}

    def with_progress(self, outcomes: list[Outcome | Completed]) -> list[Outcome | Completed]:
        """Outcomes, each with what its job said last, unless the store has that: by itself it would come too late."""
        if not (self._progress or self._telling):  # the hot path; what these jobs said was noted before their ends
            return outcomes
        with self._lock:
            return [told for outcome in outcomes for told in self._with_progress(outcome)]

    def _with_progress(self, end: Outcome | Completed) -> list[Outcome | Completed]:
        if not isinstance(end, Completed):
            token = end.held.token
            return [end._replace(progress=self._progress.pop(token, None) or self._telling.get(token))]
        if end.tokens.among(self._progress) or end.tokens.among(self._telling):
            return [told for outcome in end.each() for told in self._with_progress(outcome)]
        return [end]

    def say_again(self, said: Mapping[Token, tuple[float | None, str]]) -> None:
        """This could not be told: keep it, but for what was said anew meanwhile."""
        with self._lock:
            self._progress = {**said, **self._progress}

    def drain(self) -> tuple[list[TokenRange], list[RunEnd], list[Token]]:
        """What has gathered: completed runs, others that ended, careful jobs that a slot is kept for.

        All in one act: what stayed behind would keep the Worker from being woken ever again.
        """
        with self._lock:
            gathered = self._completed, self._others, self._poised
            self._completed, self._others, self._poised = [], [], []
            return gathered


def progress_of(fields: Mapping[str, object]) -> tuple[float | None, str]:
    """What a child said of its progress, within bounds whatever it was."""
    fraction, message = fields.get("fraction"), fields.get("message")
    text = progress_message(message) if isinstance(message, str) else ""
    return (fraction if isinstance(fraction, float) and 0.0 <= fraction <= 1.0 else None), text


class PoolState:
    """What status shows of a pool; read from other threads."""

    def __init__(self, report: PoolReport, running: Callable[[], tuple[RunningJob, ...]], queue: str) -> None:
        """Keep the last report, and how to see what runs."""
        self.report = report
        self._running = running
        self._queue = queue

    def running(self) -> list[tuple[str, str, str, int, float]]:
        """(job id, name, queue, child's pid, started on CLOCK_BOOTTIME) of what runs now."""
        return [(job.job_id, job.name, self._queue, job.child_pid, job.started_boot_s) for job in self._running()]


class Left(NamedTuple):
    """Jobs whose ends the store has not confirmed yet."""

    held: dict[Token, TakenJob]
    outcomes: list[Outcome]
