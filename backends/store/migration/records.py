"""A store's contents in a form that no store's layout shapes. Equal contents give equal records on every store.

Payloads stay as stored, also encrypted ones. An unset time is 0, and absent data is empty.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from callboard.core.lifecycle import isolated
from callboard.core.records import JobState, Step
from callboard.core.storage.placement import Spot
from callboard.core.storage.wait_lists import state_in

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.records import NodeInfo, PoolReport


class RangeRun(NamedTuple):
    """A range's current or last run. The default means that it has had none.

    Attributes:
        offset: The token's offset for the range's first job.
        outcome: The `OutcomeKind` that its node reported.
    """

    epoch: int = 0
    assignment: int = 0
    offset: int = 0
    outcome: int | None = None
    node: str = ""
    assigned_ms: int = 0
    taken_ms: int = 0
    started_ms: int = 0


class JobFlags(NamedTuple):
    """The flags of a job, which SQL and Redis number differently."""

    stop_requested: bool = False
    awaited: bool = False
    has_entries: bool = False
    never_expires: bool = False

    @classmethod
    def unpacked(cls, flags: int, bits: Sequence[int]) -> JobFlags:
        """Split a store's flags, given its bit for each."""
        return cls._make(bool(flags & bit) for bit in bits)

    def packed(self, bits: Sequence[int]) -> int:
        """Combine the flags, given a store's bit for each."""
        return sum(bit for bit, is_set in zip(bits, self, strict=True) if is_set)


class JobLife(NamedTuple):
    """A job's differences from its batch. `history` is encoded by `core/storage/history.py`."""

    attempts: int
    losses: int
    doubts: int
    step: int
    flags: JobFlags
    due_ms: int
    error: bytes
    history: bytes


class Holder(NamedTuple):
    """The pool to which a range is assigned."""

    session: int
    pool: str


class RangeEnd(NamedTuple):
    """A range's final state, and its jobs' results as joined by `join_pieces`. `free` ids may be reused."""

    state: JobState
    finished_ms: int
    free: bool
    results: bytes
    results_until_ms: int


class StoredRange(NamedTuple):
    """The jobs `first:till` of a batch, which are in one state."""

    first: int
    till: int
    where: Spot | Holder | RangeEnd
    run: RangeRun
    life: JobLife | None

    @property
    def jobs(self) -> int:
        """The number of its jobs."""
        return self.till - self.first

    @property
    def state(self) -> JobState:
        """The state of its jobs."""
        if isinstance(self.where, Holder):
            return JobState.RUNNING if self.run.taken_ms else JobState.ASSIGNED
        return state_in(self.where.list_name) if isinstance(self.where, Spot) else self.where.state

    @property
    def is_isolated(self) -> bool:
        """True if its job must run alone."""
        return self.life is not None and isolated(self.life.losses)

    @property
    def can_expire(self) -> bool:
        """True if its batch's expiry applies now."""
        exempt = self.life and (self.life.step != Step.HANDLE or self.life.flags.never_expires)
        return isinstance(self.where, Spot) and not exempt


class StoredBatch(NamedTuple):
    """A batch with its ranges in order. `bodies` are joined by `join_pieces`."""

    number: int
    id: str
    jobs: int
    queue: str
    name: str
    priority: int
    due_ms: int
    pushed_ms: int
    expires_ms: int
    unique: str
    key_spec: bytes | None
    options: bytes
    bodies: bytes
    ranges: Sequence[StoredRange]


class StoredQueue(NamedTuple):
    """A queue's settings and lifetime totals."""

    name: str
    paused: bool
    aging_ms: int | None
    max_depth: int | None
    completed: int
    cancelled: int


class StoredSession(NamedTuple):
    """A session that has not ended."""

    number: int
    info: NodeInfo
    counter: int
    ttl_ms: int
    pools: Sequence[PoolReport]


class StoredKey(NamedTuple):
    """A unique key and its holder."""

    key: str
    job_id: str
    until_ms: int


class FeedRecord(NamedTuple):
    """A record of the change feed."""

    number: int
    job_id: str
    state: int
    data: bytes


class StoredEntry(NamedTuple):
    """A key-value entry of any kind."""

    id: str
    kind: str
    version: int
    list_name: str
    position: int
    data: bytes


class StoreHead(NamedTuple):
    """A store's identity, and the last parts of a fencing token that it issued."""

    store_id: str
    half_copied: bool
    epoch: int
    assignment: int
