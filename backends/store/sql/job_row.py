"""A job as joined from the tables: its batch, its current range and its history."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.records import JobState, Step
from callboard.core.storage.assignments import token_of
from callboard.core.storage.batches import ref_of
from callboard.core.storage.ids import BATCH_SPAN, id_at, split_id
from callboard.core.storage.wait_lists import state_in

from .columns import options_in

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.records import Token
    from callboard.core.storage.batches import BatchOptions

STOP: Final = 1
"""Flag in `lives`: the running job was asked to stop."""
AWAITED: Final = 2
"""Flag in `lives`: clients are notified when the job ends."""
HAS_ENTRIES: Final = 4
"""Flag in `lives`: the job has key-value entries, which are deleted with it."""
NEVER_EXPIRES: Final = 8
"""Flag in `lives`: an operator retried the job, so it no longer expires."""

_STATES: Final = {int(state): state for state in JobState}


def state_of(wait_list: str | None, stored: int | None) -> JobState:
    """Derive a job's state from its wait list or its stored state. A job with neither counts as forgotten."""
    if wait_list is not None:
        return state_in(wait_list)
    return JobState.FORGOTTEN if stored is None else _STATES[stored]


class JobRow(NamedTuple):
    """A job without its body, as selected by the SQL part `job`.

    Attributes:
        jobs: The size of its batch.
        at: Its index in the batch.
        first, till: Its range, or None if it has none.
        aging_ms: Its queue's aging setting.
        stored: Its state, unless it is in a wait list.
        lived: It has a row in `lives`. If not, the following columns have the values that the row would have.
        epoch: This and the following columns describe its last execution.
    """

    batch: int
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
    limited: int
    packed: bytes
    aging_ms: int | None
    list_name: str | None
    position: int | None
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
    assignment: int | None
    assignment_offset: int | None
    outcome: int | None
    node: str | None
    assigned_ms: int | None
    taken_ms: int | None
    started_ms: int | None

    @property
    def ref(self) -> int:
        """The job's number in the store."""
        return ref_of(self.batch, self.at)

    @property
    def run(self) -> tuple[int, int]:
        """The job's range as (first, till). A job without one counts as a range of one."""
        return (self.at, self.at + 1) if self.first is None or self.till is None else (self.first, self.till)

    @property
    def state(self) -> JobState:
        return state_of(self.list_name, self.stored)

    @property
    def options(self) -> BatchOptions:
        """The options of the job's batch."""
        return options_in(self.packed)

    @property
    def token(self) -> Token | None:
        """The last fencing token."""
        if self.epoch is None or self.assignment is None:
            return None
        return token_of(self.epoch, self.assignment, (self.assignment_offset or 0) + self.at)

    @property
    def expires_ms(self) -> int | None:
        """The expiry time shown to users."""
        return None if self.flags & NEVER_EXPIRES else self.pushed_expires_ms

    @property
    def expiring_ms(self) -> int | None:
        """The time at which the job expires if it is waiting. Its failed() hook never expires."""
        return self.expires_ms if self.step == Step.HANDLE else None

    @property
    def life(self) -> tuple[object, ...]:
        """The columns stored in `lives`."""
        return self[_LIFE:]

    @property
    def last_run(self) -> tuple[object, ...]:
        """The columns of `life` that are also stored in `ends`."""
        return self[_LAST_RUN:]

    def each(self, most: int = BATCH_SPAN) -> list[JobRow]:
        """Expand the row into up to `most` jobs from the start of its range."""
        first, till = self.run
        if till - first == 1:
            return [self] if most > 0 else []
        head = split_id(self.id)
        return [
            self._replace(at=at, id=self.id if head is None else id_at(head[0], at))
            for at in range(first, min(till, first + most))
        ]

    def expired(self, now_ms: int) -> bool:
        """Return True if the job has expired and must not be assigned."""
        return self.expiring_ms is not None and self.expiring_ms <= now_ms


def job_row(columns: Sequence[Any]) -> JobRow:
    """Build a row from the SQL part `job`, replacing the batch id with the job id."""
    row = JobRow._make(columns)
    return row._replace(id=id_at(row.id, row.at)) if row.jobs and row.jobs > 1 else row


WIDTH: Final = len(JobRow._fields)
_LIFE: Final = JobRow._fields.index("attempts")
_LAST_RUN: Final = JobRow._fields.index("epoch")
