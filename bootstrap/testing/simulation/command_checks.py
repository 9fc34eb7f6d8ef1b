"""The invariants of commands that keep jobs from starting.

Once a pause or a key's stop has returned without a warning, no job starts. A rescheduled job does not start early.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.messages import SetPaused, StopKey
from callboard.core.records import JobState
from callboard.core.storage.key_lists import tenant_and_keys

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from callboard.core.records import NewJob, Token

    from .snapshots import RowSnapshot


class CommandChecks:
    """The checker of paused queues, stopped keys and rescheduled jobs."""

    def __init__(self, rows: Mapping[str, RowSnapshot], need: Callable[..., None]) -> None:
        self._rows = rows
        self._need = need
        self._in_effect: dict[SetPaused | StopKey, set[Token | None]] = {}
        self._due_ms: dict[str, int] = {}

    def confirmed(self, command: SetPaused | StopKey) -> None:
        """Record that a command has returned. It spares jobs with a start time, which some get just before starting."""
        self._in_effect[command] = {row.token for row in self._rows.values() if row.started}

    def lifted(self, command: SetPaused | StopKey) -> None:
        """Record that the operator is about to undo a command."""
        self._in_effect.pop(command, None)

    def moves(self, job_id: str) -> None:
        """Record that the operator is about to give a job another time."""
        self._due_ms.pop(job_id, None)

    def rescheduled(self, job_id: str, due_ms: int, now_ms: int) -> None:
        """Record that a job has a new time, and check that it still waits for it."""
        self._due_ms[job_id] = due_ms
        state = self._rows[job_id].state
        waits = state in {JobState.DELAYED, JobState.WAITING, JobState.CANCELLED}
        self._need(waits or now_ms >= due_ms, "{} is {} before its new time", job_id, state.name)

    def started(self, job: NewJob, token: Token, now_ms: int) -> None:
        """Check the start of a run."""
        self._need(now_ms >= self._due_ms.get(job.id, 0), "{} starts before its new time", job.id)
        _, keys = tenant_and_keys(job.key_spec)
        for command, spared in self._in_effect.items():
            applies = command.queue == job.queue if isinstance(command, SetPaused) else command.key in keys
            self._need(not applies or token in spared, "{} starts despite {}", job.id, command)
