"""Job batches: the rules for sharing a row, the encoding of shared options and of bodies, and each job's number."""

from __future__ import annotations

import math
import struct
from dataclasses import fields
from functools import lru_cache
from itertools import accumulate, groupby, pairwise
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgpack

from callboard.core.records import RESULT_TTL_S, Backoff, NewBatch, NewJob, NewJobs, UniqueUntil
from callboard.core.storage.ids import BATCH_SPAN, FLOW_NAME, ids_from

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

OPTIONS_MAX_BYTES: Final = 4_096
SHARED: Final = tuple(field.name for field in fields(NewJob) if field.name not in {"id", "body", "unique"})
"""The fields that must be equal for jobs to share a row."""
shared_of: Final = attrgetter(*SHARED)
JOB_BATCH_MAX_BYTES: Final = 32 << 10
"""The most bytes of a batch's bodies or a range's results, before encryption. Fetching one job may read them all."""
SHARES_MAX_BYTES: Final = 2 << 10
"""The size above which a body gets its own batch, and a result its own range."""
PIECES_MAX_BYTES: Final = 0xFFFF
"""The maximum total size for `join_pieces`."""


class BatchOptions(NamedTuple):
    """A batch's options, stored in this order as a msgpack list that Lua can read. Later versions may append fields.

    Attributes:
        sealed_name: The name that the encrypted arguments are bound to, if it is not the job's. Earlier store formats
            prefixed some names with `~`.
        cancels_at_expiry: See `NewJob`. It is stored only if it is True.
    """

    max_attempts: int | None = None
    timeout_s: float | None = None
    backoff: Backoff | None = None
    has_failed_hook: bool = False
    at_most_once: bool = False
    result_ttl_ms: int = round(RESULT_TTL_S * 1000)
    unique_until: UniqueUntil = UniqueUntil.DONE
    sealed_name: str = ""
    cancels_at_expiry: bool = False


def options_of(job: NewJob) -> BatchOptions:
    """Return the batch options of a new job."""
    return BatchOptions(
        job.max_attempts,
        job.timeout_s,
        job.backoff,
        job.has_failed_hook,
        job.at_most_once,
        round(job.result_ttl_s * 1000),
        job.unique_until,
        cancels_at_expiry=job.cancels_at_expiry,
    )


@lru_cache(maxsize=1024)
def pack_options(options: BatchOptions) -> bytes:
    """Encode options for storage."""
    return msgpack.packb(options if options.cancels_at_expiry else options[:-1], use_bin_type=False)


@lru_cache(maxsize=1024)
def unpack_options(data: bytes) -> BatchOptions | None:
    """Decode options, or return None if they are malformed. Such a job must not run, as it may be at_most_once."""
    if len(data) > OPTIONS_MAX_BYTES:
        return None
    try:
        found: Any = msgpack.unpackb(data)
    except ValueError, TypeError:
        return None
    match found:
        case [
            int() | None as attempts,
            float() | int() | None as timeout_s,
            backoff,
            bool() as hook,
            bool() as once,
            int() as ttl_ms,
            0 | 1 | 2 as until,
            str() as name,
            *more,
        ]:
            return BatchOptions(
                attempts,
                None if timeout_s is None else float(timeout_s),
                _backoff(backoff),
                hook,
                once,
                ttl_ms,
                UniqueUntil(until),
                name,
                cancels_at_expiry=bool(more) and more[0] is True,
            )
        case _:
            return None


def _backoff(found: Any) -> Backoff | None:
    """Decode a backoff. Return None for invalid numbers, so that the queue's setting applies."""
    match found:
        case [
            float() | int() as base_s,
            float() | int() as factor,
            float() | int() as cap_s,
            float() | int() as jitter,
            *_,
        ]:
            numbers = float(base_s), float(factor), float(cap_s), float(jitter)
            return Backoff(*numbers) if all(0 <= one < math.inf for one in numbers) and jitter <= 1 else None
        case _:
            return None


def batchable(job: NewJob) -> bool:
    """Return True if jobs with these options may share a batch: normally they need no individual handling."""
    return job.unique is None and job.key_spec is None and not (job.waits or job.at_most_once or job.name == FLOW_NAME)


def parts_in(jobs: Sequence[NewJob]) -> Sequence[NewJob | NewBatch]:
    """Return the rows that a push of these jobs writes."""
    return jobs.parts if isinstance(jobs, NewJobs) else jobs


def firsts_in(jobs: Sequence[NewJob]) -> Sequence[NewJob]:
    """Return one job of each row, for callers that need only the options."""
    if not isinstance(jobs, NewJobs):
        return jobs
    return [part.job if isinstance(part, NewBatch) else part for part in jobs.parts]


def ids_in(jobs: Sequence[NewJob]) -> list[str]:
    """Return the ids of all the jobs."""
    ids: list[str] = []
    for part in parts_in(jobs):
        if isinstance(part, NewBatch):
            ids += ids_from(part.job.id, len(part.bodies))
        else:
            ids.append(part.id)
    return ids


def ref_of(batch: int, position: int = 0) -> int:
    """Return a job's number, from its batch and its position in it."""
    return batch * BATCH_SPAN + position


def split_ref(ref: int) -> tuple[int, int]:
    """Split a job's number into its batch and its position."""
    return divmod(ref, BATCH_SPAN)


def join_pieces(pieces: Sequence[bytes]) -> bytes:
    """Join a batch's bodies, or a range's results, into one value. A single piece is stored unchanged.

    Several get a header with each piece's end offset, counted from the header's end, as two little-endian bytes.
    """
    if len(pieces) == 1:
        return pieces[0]
    return struct.pack(f"<{len(pieces)}H", *accumulate(map(len, pieces))) + b"".join(pieces)


def split_pieces(data: bytes, pieces: int, first: int = 0, till: int | None = None) -> tuple[bytes, ...] | None:
    """Return the slice `first:till` of a value with `pieces` pieces, or None if it is damaged.

    An empty value was dropped, so all its pieces are empty.
    """
    till = pieces if till is None else till
    if not 0 <= first < till <= pieces:
        return None
    if pieces == 1 or not data:
        return (data,) * (till - first)
    head = 2 * pieces
    if len(data) < head or len(data) != head + int.from_bytes(data[head - 2 : head], "little"):
        return None
    ends = (
        struct.unpack_from(f"<{till - first + 1}H", data, 2 * first - 2)
        if first
        else (0, *struct.unpack_from(f"<{till}H", data))
    )
    if list(ends) != sorted(ends) or head + ends[-1] > len(data):
        return None
    rest = data[head:]
    return tuple([rest[start:end] for start, end in pairwise(ends)])


def without_pieces(data: bytes, pieces: int, runs: Sequence[tuple[int, int]]) -> bytes:
    """Return the value with the given (first, till) ranges emptied; no bytes if nothing is left or it is damaged."""
    kept = list(split_pieces(data, pieces) or ())
    for first, till in runs:
        kept[first:till] = [b""] * len(kept[first:till])
    return join_pieces(kept) if any(kept) else b""


# Splitting of a push into job batches. The order is preserved, so only adjacent jobs share a batch.
def cut_into_batches(kinds: Iterable[object], sizes_bytes: Sequence[int]) -> list[int]:
    """Return the number of jobs in each batch, in order; 1 for a job that is stored alone.

    Args:
        kinds: A value for each job: equal for jobs that differ only in their bodies, None if it is not `batchable`.
        sizes_bytes: The size of each job's body.
    """
    row_sizes: list[int] = []
    start = 0
    for kind, alike in groupby(kinds):
        jobs = len(list(alike))
        row_sizes += [1] * jobs if kind is None or jobs == 1 else _cut_alike(sizes_bytes[start : start + jobs])
        start += jobs
    return row_sizes


def _cut_alike(sizes_bytes: Sequence[int]) -> list[int]:
    if (
        len(sizes_bytes) <= BATCH_SPAN
        and sum(sizes_bytes) <= JOB_BATCH_MAX_BYTES
        and max(sizes_bytes) <= SHARES_MAX_BYTES
    ):
        return [len(sizes_bytes)]  # the loop's result, in a third of its time
    row_sizes: list[int] = []
    room_bytes = -1
    for size_bytes in sizes_bytes:
        if size_bytes > SHARES_MAX_BYTES:
            row_sizes.append(1)
            room_bytes = -1
        elif size_bytes > room_bytes or row_sizes[-1] == BATCH_SPAN:
            row_sizes.append(1)
            room_bytes = JOB_BATCH_MAX_BYTES - size_bytes
        else:
            row_sizes[-1] += 1
            room_bytes -= size_bytes
    return row_sizes
