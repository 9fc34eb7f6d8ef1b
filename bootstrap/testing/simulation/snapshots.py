"""Rows of the memory store as they were, and which of them an act has touched."""

# pyright: reportPrivateUsage=false
# It looks into the rows of the memory store.
from __future__ import annotations

import operator
from typing import TYPE_CHECKING, Any, NamedTuple

from callboard.backends.store.memory.rows import JobRow

if TYPE_CHECKING:
    from callboard.backends.store.memory import MemoryStore
    from callboard.core.records import JobState, SessionId, Step, Token

_SEEN = operator.attrgetter(
    "state", "token", "session", "attempts", "losses", "step", "doubts", "started_ms", "job.at_most_once",
    "gated",
)


class Seen(NamedTuple):
    """A row as it was."""

    state: JobState
    token: Token | None
    session: SessionId | None
    attempts: int
    losses: int
    step: Step
    doubts: int
    started: bool
    once: bool
    gated: bool

    @property
    def careful(self) -> bool:
        return self.doubts > 0 or self.once

    @property
    def marked_first(self) -> bool:
        return self.careful or self.losses > 0


def seen(row: JobRow) -> Seen:
    """The row as it is."""
    *kept, started_ms, once, gated = _SEEN(row)
    return Seen._make([*kept, started_ms is not None, once, gated])


def touched(store: MemoryStore) -> dict[int, JobRow]:
    """The rows of which anything was set, by ref, until the caller takes them out.

    To look at all rows after each act, most of which change none, took a sixth of a simulation.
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
