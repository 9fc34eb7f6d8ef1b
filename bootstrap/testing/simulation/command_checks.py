"""The invariant of a pause and of a key's stop: once the command has returned without a warning, no job starts."""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.messages import SetPaused, StopKey
from callboard.core.storage.key_lists import tenant_and_keys

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from callboard.core.records import NewJob, Token

    from .snapshots import RowSnapshot


class CommandChecks:
    """The checker of paused queues and stopped keys."""

    def __init__(self, rows: Mapping[str, RowSnapshot], need: Callable[..., None]) -> None:
        self._rows = rows
        self._need = need
        self._in_effect: dict[SetPaused | StopKey, set[Token | None]] = {}

    def confirmed(self, command: SetPaused | StopKey) -> None:
        """Record that a command has returned. It spares jobs with a start time, which some get just before starting."""
        self._in_effect[command] = {row.token for row in self._rows.values() if row.started}

    def lifted(self, command: SetPaused | StopKey) -> None:
        """Record that the operator is about to undo a command."""
        self._in_effect.pop(command, None)

    def started(self, job: NewJob, token: Token) -> None:
        """Check the start of a run."""
        _, keys = tenant_and_keys(job.key_spec)
        for command, spared in self._in_effect.items():
            applies = command.queue == job.queue if isinstance(command, SetPaused) else command.key in keys
            self._need(not applies or token in spared, "{} starts despite {}", job.id, command)
