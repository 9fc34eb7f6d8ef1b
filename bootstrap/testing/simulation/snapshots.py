"""Snapshots of the memory store's rows, and tracking of the rows that an operation has modified."""

# pyright: reportPrivateUsage=false
# This module inspects the memory store's rows.
from __future__ import annotations

import operator
from typing import TYPE_CHECKING, Any, NamedTuple

from callboard.backends.store.memory.rows import JobRow

if TYPE_CHECKING:
    from callboard.backends.store.memory import MemoryStore
    from callboard.core.records import JobState, SessionId, Step, Token

_FIELDS = operator.attrgetter(
    "state",
    "token",
    "session",
    "attempts",
    "losses",
    "step",
    "doubts",
    "started_ms",
    "job.at_most_once",
    "limited",
)


class RowSnapshot(NamedTuple):
    """A snapshot of a row."""

    state: JobState
    token: Token | None
    session: SessionId | None
    attempts: int
    losses: int
    step: Step
    doubts: int
    started: bool
    once: bool
    limited: bool

    @property
    def careful(self) -> bool:
        return self.doubts > 0 or self.once

    @property
    def marked_first(self) -> bool:
        return self.careful or self.losses > 0


def snapshot_of(row: JobRow) -> RowSnapshot:
    """Take a snapshot of a row."""
    *kept, started_ms, once, limited = _FIELDS(row)
    return RowSnapshot._make([*kept, started_ms is not None, once, limited])


def touched(store: MemoryStore) -> dict[int, JobRow]:
    """Return a dict that collects modified rows by ref, until the caller removes them.

    Most operations change no row, and scanning all rows after each would take a sixth of a simulation's time.
    """
    found: dict[int, JobRow] = {}

    class WatchedRow(JobRow):
        __slots__ = ()

        def __setattr__(self, name: str, value: Any) -> None:
            found[self.ref] = self
            object.__setattr__(self, name, value)

    class Rows(dict[int, JobRow]):
        def __setitem__(self, ref: int, row: JobRow) -> None:
            row.__class__ = WatchedRow
            found[ref] = row
            super().__setitem__(ref, row)

    store._table.rows = Rows(store._table.rows)
    return found
