"""The invariants of commands that keep jobs from starting.

Once a pause or a key's stop has returned without a warning, no job starts. A rescheduled job does not start early.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.messages import PauseName, SetPaused, StopKey
from callboard.core.records import JobState
from callboard.core.storage.key_lists import tenant_and_keys

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from callboard.core.records import NewJob, Token

    from .snapshots import RowSnapshot


class CommandChecks:
    """The checker of paused queues and names, stopped keys and rescheduled jobs."""

    def __init__(self, rows: Mapping[str, RowSnapshot], need: Callable[..., None]) -> None:
        self._rows = rows
        self._need = need
        self._in_effect: dict[SetPaused | PauseName | StopKey, set[Token | None]] = {}
        self._due_ms: dict[str, int] = {}

    def confirmed(self, command: SetPaused | PauseName | StopKey) -> None:
        """Record that a command has returned. It spares jobs with a start time, which some get just before starting."""
        self._in_effect[command] = {row.token for row in self._rows.values() if row.started}

    def lifted(self, command: SetPaused | PauseName | StopKey) -> None:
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
        for command, spared in self._in_effect.items():
            self._need(not _covers(command, job) or token in spared, "{} starts despite {}", job.id, command)


def _covers(command: SetPaused | PauseName | StopKey, job: NewJob) -> bool:
    if isinstance(command, SetPaused):
        return command.queue == job.queue
    return (
        command.name == job.name if isinstance(command, PauseName) else command.key in tenant_and_keys(job.key_spec)[1]
    )
