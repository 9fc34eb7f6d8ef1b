"""A job as the tables have it together: its pack, where it is, and what it has lived through."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.records import JobState, Step
from callboard.core.storage.assignments import token_of
from callboard.core.storage.batches import ref_of
from callboard.core.storage.ids import PACK_PLACES, id_at, split_id
from callboard.core.storage.wait_lists import state_in

from .columns import options_in

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.records import Token
    from callboard.core.storage.batches import BatchOptions

STOP: Final = 1
"""Of the flags in `lives`: its run is asked to stop."""
AWAITED: Final = 2
"""Whoever waits for its end is rung."""
NOTED: Final = 4
"""It has notes that go with it."""
TIMELESS: Final = 8
"""An operator has let it begin anew: it does not expire any more."""

_STATES: Final = {int(state): state for state in JobState}


def state_of(line: str | None, stored: int | None) -> JobState:
    """By the line that a job stands in, or by its hand or end; one that is nowhere is as good as forgotten."""
    if line is not None:
        return state_in(line)
    return JobState.FORGOTTEN if stored is None else _STATES[stored]


class JobRow(NamedTuple):
    """What decides about a job, without its body: the part `job` of the statements.

    Attributes:
        jobs: of its pack.
        at: its place there.
        first, till: the run that it is in; None: it is nowhere.
        aging_ms: its queue's setting.
        stored: its state, unless it stands in a line.
        lived: it has a row in `lives`; where not, the columns from there on are as if it had.
        epoch: from here on: of its last run.
    """

    pack: int
    id: str
    jobs: int
    at: int
    first: int | None
    till: int | None
    name: str
    queue: str
    priority: int
    pushed_ms: int
    pushed_due_ms: int
    pushed_expires_ms: int | None
    unique_key: str | None
    gated: int
    packed: bytes
    aging_ms: int | None
    line: str | None
    place: int | None
    stored: int | None
    session: int | None
    finished_ms: int | None
    lived: int
    attempts: int
    losses: int
    doubts: int
    step: int
    flags: int
    due_ms: int
    error: bytes | None
    history: bytes | None
    epoch: int | None
    hand: int | None
    hand_place: int | None
    outcome: int | None
    node: str | None
    assigned_ms: int | None
    taken_ms: int | None
    started_ms: int | None

    @property
    def ref(self) -> int:
        """Its number."""
        return ref_of(self.pack, self.at)

    @property
    def run(self) -> tuple[int, int]:
        """First and till; one that is nowhere is by itself."""
        return (self.at, self.at + 1) if self.first is None or self.till is None else (self.first, self.till)

    @property
    def state(self) -> JobState:
        """Where it is."""
        return state_of(self.line, self.stored)

    @property
    def options(self) -> BatchOptions:
        """Its pack's."""
        return options_in(self.packed)

    @property
    def token(self) -> Token | None:
        """The last token."""
        if self.epoch is None or self.hand is None:
            return None
        return token_of(self.epoch, self.hand, (self.hand_place or 0) + self.at)

    @property
    def expires_ms(self) -> int | None:
        """As users see it."""
        return None if self.flags & TIMELESS else self.pushed_expires_ms

    @property
    def expiring_ms(self) -> int | None:
        """When it expires if it waits then: its failed() never does."""
        return self.expires_ms if self.step == Step.HANDLE else None

    @property
    def life(self) -> tuple[object, ...]:
        """The columns that `lives` keeps."""
        return self[_LIFE:]

    @property
    def last_run(self) -> tuple[object, ...]:
        """Those of them that `ends` keeps, too."""
        return self[_LAST_RUN:]

    def each(self, most: int = PACK_PLACES) -> list[JobRow]:
        """The first jobs of its run, which are all alike."""
        first, till = self.run
        if till - first == 1:
            return [self] if most > 0 else []
        head = split_id(self.id)
        return [self._replace(at=at, id=self.id if head is None else id_at(head[0], at))
                for at in range(first, min(till, first + most))]

    def expired(self, now_ms: int) -> bool:
        """Whether it must not be assigned any more."""
        return self.expiring_ms is not None and self.expiring_ms <= now_ms


def job_row(columns: Sequence[Any]) -> JobRow:
    """Of the part `job`, which has the id of the pack."""
    row = JobRow._make(columns)
    return row._replace(id=id_at(row.id, row.at)) if row.jobs and row.jobs > 1 else row


WIDTH: Final = len(JobRow._fields)
_LIFE: Final = JobRow._fields.index("attempts")
_LAST_RUN: Final = JobRow._fields.index("epoch")
