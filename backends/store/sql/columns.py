"""Column conversions for taken jobs and pools, and versions for key-value entries."""

from __future__ import annotations

import json
import os
from functools import lru_cache
from operator import itemgetter
from typing import TYPE_CHECKING, Final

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

TakenColumns = tuple[
    int,
    str,
    str,
    str,
    bytes,
    bytes,
    int,
    str | None,
    int,
    int,
    int,
    int,
    int,
    bytes | None,
    int,
    int,
    int,
    int | None,
    int | None,
    int,
    int,
    int,
    int,
]
"""An assigned range.

Columns: pack, id, name, queue, body (single jobs only), options, pushed_ms, unique_key, attempts, losses, doubts, step,
due_ms, error, batch size, whether it has limits, whether this is its first run, the expiry time that applies to this
run, priority, epoch, hand, first, till.
"""
OPTIONS: Final = 5
UNIQUE_KEY: Final = 7
JOBS: Final = 14
ASSIGNMENT: Final = 20
"""Indexes into `TakenColumns`."""


def id_in(batch_id: str, jobs: int, position: int) -> str:
    """Return the id of the job at index `position` in a batch of size `jobs`."""
    return id_at(batch_id, position) if jobs > 1 else batch_id


def options_in(column: bytes) -> BatchOptions:
    """Decode a batch's options. If they are unreadable, it can be shown and moved but never runs; see `damaged.py`."""
    return unpack_options(column) or _UNREADABLE


def storable(number: int) -> int:
    """Clamp a number to a column's range, so one job's extreme priority or time can't fail a whole transaction."""
    return max(-_STORED_MAX, min(number, _STORED_MAX))


def taken(row: TakenColumns) -> TakenJob:
    """Convert the first job of a range for its node."""
    (
        batch,
        job_id,
        name,
        queue,
        body,
        packed,
        pushed_ms,
        _,
        attempts,
        losses,
        doubts,
        step_number,
        due_ms,
        error,
        jobs,
        limited,
        first_run,
        expires_ms,
        priority,
        epoch,
        assignment,
        at,
        _,
    ) = row
    options, step = options_in(packed), _STEPS[step_number]
    return TakenJob._make(
        (
            batch * BATCH_SPAN + at,
            id_at(job_id, at) if jobs > 1 else job_id,
            Token(epoch, assignment * ASSIGNMENT_SPAN + at),
            name,
            queue,
            body,
            attempt_number(attempts, step),
            losses,
            step,
            options.max_attempts,
            options.timeout_s,
            options.backoff,
            error,
            options.has_failed_hook,
            pushed_ms,
            doubts,
            options.at_most_once,
            options.result_ttl_ms > 0,
            due_ms,
            options.sealed_name or name,
            bool(limited),
            bool(first_run),
            b"",
            expires_ms or 0,
            None,
            priority,
        )
    )


def piece_of(row: TakenColumns, first: int, till: int) -> TakenColumns:
    """Narrow the row to a part of its range."""
    return (*row[:-2], first, till)


def by_token(rows: Iterable[TakenColumns]) -> list[TakenColumns]:
    """Sort rows by fencing token."""
    return sorted(rows, key=itemgetter(-4, -3, -2))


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
    except (ValueError, TypeError):
        return ()


def new_version() -> int:
    """Return a random entry version. A counter would be a contended row, and would repeat after a restore."""
    return int.from_bytes(os.urandom(8)) % NUMBER_MAX + 1
