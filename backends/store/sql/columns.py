"""From rows to the jobs that nodes get, pools to and from their columns, and the versions of notes."""

from __future__ import annotations

import json
import math
import os
import struct
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

from callboard.core.lifecycle import attempt_number
from callboard.core.notes.values import NUMBER_MAX
from callboard.core.records import Backoff, PoolReport, QueueShare, Step, TakenJob, Token, UniqueUntil

if TYPE_CHECKING:
    from collections.abc import Sequence


_BACKOFF: Final = struct.Struct("<4d")

TakenColumns = tuple[
    int, str, str, str, bytes, int, int, int, int | None, float | None, bytes | None, bytes | None, int, int, int, int,
    int, str | None, int, int
]
"""n, id, name, queue, body, attempts, losses, step, max_attempts, timeout_s, backoff, error, hook, pushed_ms, doubts,
once, result_ttl_ms, unique_key, unique_until, due_ms."""
TAKEN_WIDTH: Final = 20
_KEY: Final = 17


def taken(row: TakenColumns, token: Token) -> TakenJob:
    """A job for its node."""
    (n, job_id, name, queue, body, attempts, losses, step_number, max_attempts, timeout_s, backoff, error, hook,
     pushed_ms, doubts, once, result_ttl_ms, _, _, due_ms, *_) = row
    step = _STEPS[step_number]
    return TakenJob(
        n, job_id, token, plain_name(name), queue, body, attempt_number(attempts, step), losses, step,
        max_attempts, timeout_s,
        None if backoff is None else unpack_backoff(backoff), error, bool(hook), pushed_ms,
        doubts, bool(once), result_ttl_ms > 0, due_ms, name,
    )


def keys_of(rows: Sequence[tuple[Any, ...]]) -> list[tuple[str, str]]:
    """The unique keys that are held only until a node has taken the job, and the jobs' ids; of `TakenColumns`."""
    return [(row[_KEY], row[1]) for row in rows if row[_KEY] is not None and row[_KEY + 1] == UniqueUntil.STARTED]


_STEPS: Final = (Step.HANDLE, Step.FAILED_HOOK)


def pack_backoff(backoff: Backoff | None) -> bytes | None:
    """The column of a backoff."""
    return None if backoff is None else _BACKOFF.pack(*backoff)


@lru_cache(maxsize=256)
def unpack_backoff(column: bytes) -> Backoff | None:
    """The backoff in a column; None (the queue's setting holds) where the numbers are none of ours."""
    base_s, factor, cap_s, jitter = _BACKOFF.unpack(column)
    sound = all(math.isfinite(number) and number >= 0 for number in (base_s, factor, cap_s, jitter)) and jitter <= 1
    return Backoff(base_s, factor, cap_s, jitter) if sound else None


def pack_queues(pool: PoolReport) -> str:
    """The column of a pool's queues."""
    return json.dumps([[share.queue, share.weight] for share in pool.queues])


@lru_cache(maxsize=256)
def unpack_queues(column: str) -> tuple[QueueShare, ...]:
    """The queues in a column; none where it is none of ours: its node writes it anew with its next heartbeat."""
    try:
        found: Sequence[tuple[object, object]] = json.loads(column)
        return tuple(QueueShare(str(queue), int(str(weight))) for queue, weight in found)
    except (ValueError, TypeError):
        return ()


def new_version() -> int:
    """A note's, at random: a counter would be a row that all acts wait for, and a restored copy would count again."""
    return int.from_bytes(os.urandom(8)) % NUMBER_MAX + 1
