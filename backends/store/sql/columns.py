"""Column conversions for taken jobs and pools, and versions for key-value entries."""

from __future__ import annotations

import json
import os
from functools import lru_cache
from operator import attrgetter
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.kv.values import NUMBER_MAX
from callboard.core.lifecycle import attempt_number
from callboard.core.records import PoolReport, QueueShare, Step, TakenJob, Token, UniqueUntil
from callboard.core.storage.assignments import ASSIGNMENT_SPAN
from callboard.core.storage.batches import BatchOptions, unpack_options
from callboard.core.storage.ids import BATCH_SPAN, id_at

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence


_STORED_MAX: Final = 1 << 62
_STEPS: Final = (Step.HANDLE, Step.FAILED_HOOK)
_UNREADABLE: Final = BatchOptions(at_most_once=True)


class TakenRow(NamedTuple):
    """An assigned range of jobs: the columns of the SQL part `taken`. The defaults describe a single job's first run.

    Attributes:
        batch_id: The job's id, or the id from which those of a larger batch are counted.
        body: Only for a single job. The bodies of a larger batch are read once for all its ranges.
        expires_ms: The expiry time that applies to this run.
        first: The index in the batch of the range's first job.
        till: The index after its last job.
    """

    batch: int
    batch_id: str
    name: str
    queue: str
    body: bytes
    options: bytes
    pushed_ms: int
    unique_key: str | None = None
    attempts: int = 0
    losses: int = 0
    doubts: int = 0
    step: int = 0
    due_ms: int = 0
    error: bytes | None = None
    batch_size: int = 1
    is_limited: int = 0
    is_first_run: int = 1
    expires_ms: int | None = None
    priority: int | None = None
    epoch: int = 0
    assignment: int = 0
    first: int = 0
    till: int = 1


token_order: Final = attrgetter("epoch", "assignment", "first")
"""The key that sorts `TakenRow`s by fencing token."""


def id_in(batch_id: str, jobs: int, position: int) -> str:
    """Return the id of the job at index `position` in a batch of size `jobs`."""
    return id_at(batch_id, position) if jobs > 1 else batch_id


def options_in(column: bytes) -> BatchOptions:
    """Decode a batch's options. If they are unreadable, it can be shown and moved but never runs; see `damaged.py`."""
    return unpack_options(column) or _UNREADABLE


def storable(number: int) -> int:
    """Clamp a number to a column's range, so one job's extreme priority or time can't fail a whole transaction."""
    return max(-_STORED_MAX, min(number, _STORED_MAX))


def taken(row: TakenRow) -> TakenJob:
    """Convert the first job of a range for its node."""
    options = options_in(row.options)
    step = _STEPS[row.step]
    return TakenJob._make(  # this runs for each job, and keywords take several times as long
        (
            row.batch * BATCH_SPAN + row.first,
            id_in(row.batch_id, row.batch_size, row.first),
            Token(row.epoch, row.assignment * ASSIGNMENT_SPAN + row.first),
            row.name,
            row.queue,
            row.body,
            attempt_number(row.attempts, step),
            row.losses,
            step,
            options.max_attempts,
            options.timeout_s,
            options.backoff,
            row.error,
            options.has_failed_hook,
            row.pushed_ms,
            row.doubts,
            options.at_most_once,
            options.result_ttl_ms > 0,
            row.due_ms,
            options.sealed_name or row.name,
            bool(row.is_limited),
            bool(row.is_first_run),
            b"",
            row.expires_ms or 0,
            None,
            row.priority,
        )
    )


def by_token(rows: Iterable[TakenRow]) -> list[TakenRow]:
    """Sort rows by fencing token."""
    return sorted(rows, key=token_order)


def frees_at_start(options: bytes) -> bool:
    """Return True if a batch's unique key is held only until a node takes its job."""
    return options_in(options).unique_until is UniqueUntil.STARTED


def pack_queues(pool: PoolReport) -> str:
    """Encode a pool's queues as a column value."""
    return json.dumps([[share.queue, share.weight] for share in pool.queues])


@lru_cache(maxsize=256)
def unpack_queues(column: str) -> tuple[QueueShare, ...]:
    """Decode a pool's queues. An invalid value yields none, until the node's next heartbeat rewrites it."""
    try:
        found: Sequence[tuple[object, object]] = json.loads(column)
        return tuple(QueueShare(str(queue), int(str(weight))) for queue, weight in found)
    except ValueError, TypeError:
        return ()


def new_version() -> int:
    """Return a random entry version. A counter would be a contended row, and would repeat after a restore."""
    return int.from_bytes(os.urandom(8)) % NUMBER_MAX + 1
