"""From rows to the jobs that nodes get, pools to and from their columns, and the versions of notes."""

from __future__ import annotations

import json
import os
from functools import lru_cache
from operator import itemgetter
from typing import TYPE_CHECKING, Final

from callboard.core.kv.values import NUMBER_MAX
from callboard.core.lifecycle import attempt_number
from callboard.core.records import PoolReport, QueueShare, Step, TakenJob, Token, UniqueUntil
from callboard.core.storage.assignments import HAND_PLACES
from callboard.core.storage.batches import BatchOptions, unpack_options
from callboard.core.storage.ids import PACK_PLACES, id_at

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence


_STORED_MAX: Final = 1 << 62
_STEPS: Final = (Step.HANDLE, Step.FAILED_HOOK)
_UNREADABLE: Final = BatchOptions(at_most_once=True)

TakenColumns = tuple[
    int, str, str, str, bytes, bytes, int, str | None, int, int, int, int, int, bytes | None, int, int, int, int, int,
    int]
"""A run of a hand: pack, id, name, queue, the body of a pack of one, options, pushed_ms, unique_key, attempts, losses,
doubts, step, due_ms, error, the pack's jobs, whether it has a gate, epoch, hand, first, till."""
OPTIONS: Final = 5
JOBS: Final = 14
HAND: Final = 17
"""Where they are in these."""


def id_in(pack_id: str, jobs: int, place: int) -> str:
    """The id of a job of a pack that has so many."""
    return id_at(pack_id, place) if jobs > 1 else pack_id


def options_in(column: bytes) -> BatchOptions:
    """A pack's options. One whose can't be read is never run, see `damaged.py`; it can be shown and moved."""
    return unpack_options(column) or _UNREADABLE


def storable(number: int) -> int:
    """Within what a column holds: one job's absurd priority or time must not fail an act for all."""
    return max(-_STORED_MAX, min(number, _STORED_MAX))


def taken(row: TakenColumns) -> TakenJob:
    """The first job of a run, for its node."""
    (pack, job_id, name, queue, body, packed, pushed_ms, _, attempts, losses, doubts, step_number, due_ms, error, jobs,
     gated, epoch, hand, at, _) = row
    options, step = options_in(packed), _STEPS[step_number]
    return TakenJob._make((
        pack * PACK_PLACES + at, id_at(job_id, at) if jobs > 1 else job_id, Token(epoch, hand * HAND_PLACES + at), name,
        queue, body, attempt_number(attempts, step), losses, step, options.max_attempts, options.timeout_s,
        options.backoff, error, options.has_failed_hook, pushed_ms, doubts, options.at_most_once,
        options.result_ttl_ms > 0, due_ms, options.sealed_name or name, bool(gated),
    ))


def piece_of(row: TakenColumns, first: int, till: int) -> TakenColumns:
    """Some of a run's places."""
    return (*row[:-2], first, till)


def as_given(rows: Iterable[TakenColumns]) -> list[TakenColumns]:
    """In the order of their tokens."""
    return sorted(rows, key=itemgetter(-4, -3, -2))


def frees_at_start(options: bytes) -> bool:
    """Whether a pack's unique key is held only until a node has taken its job."""
    return options_in(options).unique_until is UniqueUntil.STARTED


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
