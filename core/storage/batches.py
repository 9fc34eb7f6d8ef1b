"""Packs: which jobs may share a row, how their bodies lie in it, and how each job has a number."""

from __future__ import annotations

import struct
from itertools import accumulate, pairwise
from typing import TYPE_CHECKING, Final

from callboard.core.records import NewJob, NewJobs, NewPack
from callboard.core.storage.ids import FLOW_NAME, PACK_PLACES, ids_from

if TYPE_CHECKING:
    from collections.abc import Sequence

PACK_MAX_BYTES: Final = 32 << 10
"""Bodies of one pack, or results of one run, before they are sealed: who takes one job may have to read them all."""
SHARES_MAX_BYTES: Final = 2 << 10
"""A larger body has a pack of its own, a larger result a run of its own."""
PIECES_MAX_BYTES: Final = 0xFFFF
"""What `join_pieces` can take."""


def packable(job: NewJob) -> bool:
    """Whether jobs with these options may share a pack: nothing has to be done for each, while all goes well."""
    return job.unique is None and job.gate is None and not (job.waits or job.at_most_once or job.name == FLOW_NAME)


def parts_in(jobs: Sequence[NewJob]) -> Sequence[NewJob | NewPack]:
    """The rows that a push of these is to write."""
    return jobs.parts if isinstance(jobs, NewJobs) else jobs


def firsts_in(jobs: Sequence[NewJob]) -> Sequence[NewJob]:
    """One job of each row: for who asks about options only."""
    if not isinstance(jobs, NewJobs):
        return jobs
    return [part.job if isinstance(part, NewPack) else part for part in jobs.parts]


def ids_in(jobs: Sequence[NewJob]) -> list[str]:
    """The ids of all."""
    ids: list[str] = []
    for part in parts_in(jobs):
        if isinstance(part, NewPack):
            ids += ids_from(part.job.id, len(part.bodies))
        else:
            ids.append(part.id)
    return ids


def ref_of(pack: int, place: int = 0) -> int:
    """A job's number in a store of packs."""
    return pack * PACK_PLACES + place


def place_of(ref: int) -> tuple[int, int]:
    """Its pack, and its place there."""
    return divmod(ref, PACK_PLACES)


def join_pieces(pieces: Sequence[bytes]) -> bytes:
    """Bodies of a pack, or results of a run, as one value. A single one is as it is.

    Several begin with where each ends, counted from behind these numbers: two bytes for each, the low one first.
    """
    if len(pieces) == 1:
        return pieces[0]
    return struct.pack(f"<{len(pieces)}H", *accumulate(map(len, pieces))) + b"".join(pieces)


def split_pieces(data: bytes, pieces: int, first: int = 0, till: int | None = None) -> tuple[bytes, ...] | None:
    """Of a value with so many pieces, those from `first` up to `till`; None: it is damaged.

    A value without any bytes was dropped: all its pieces are empty.
    """
    till = pieces if till is None else till
    if not 0 <= first < till <= pieces:
        return None
    if pieces == 1 or not data:
        return (data,) * (till - first)
    head = 2 * pieces
    if len(data) < head or len(data) != head + int.from_bytes(data[head - 2 : head], "little"):
        return None
    ends = struct.unpack_from(f"<{till - first + 1}H", data, 2 * first - 2) if first else (
        0, *struct.unpack_from(f"<{till}H", data))
    if list(ends) != sorted(ends) or head + ends[-1] > len(data):
        return None
    rest = data[head:]
    return tuple([rest[start:end] for start, end in pairwise(ends)])


def without_pieces(data: bytes, pieces: int, runs: Sequence[tuple[int, int]]) -> bytes:
    """The value with these runs (first, till) empty; no bytes at all where nothing is left, or it is damaged."""
    kept = list(split_pieces(data, pieces) or ())
    for first, till in runs:
        kept[first:till] = [b""] * len(kept[first:till])
    return join_pieces(kept) if any(kept) else b""
