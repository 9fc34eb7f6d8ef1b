"""Splitting of a push into job batches. The order is preserved, so only adjacent jobs share a batch."""

from __future__ import annotations

from itertools import groupby
from typing import TYPE_CHECKING

from callboard.core.storage.batches import PACK_MAX_BYTES, SHARES_MAX_BYTES
from callboard.core.storage.ids import PACK_PLACES

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence


def cut_into_packs(kinds: Iterable[object], sizes_bytes: Sequence[int]) -> list[int]:
    """Return the number of jobs in each batch, in order; 1 for a job that is stored alone.

    Args:
        kinds: A value for each job: equal for jobs that differ only in their bodies, None if it is not `packable`.
        sizes_bytes: The size of each job's body.
    """
    packs: list[int] = []
    start = 0
    for kind, alike in groupby(kinds):
        jobs = len(list(alike))
        packs += [1] * jobs if kind is None or jobs == 1 else _cut_alike(sizes_bytes[start : start + jobs])
        start += jobs
    return packs


def _cut_alike(sizes_bytes: Sequence[int]) -> list[int]:
    if len(sizes_bytes) <= PACK_PLACES and sum(sizes_bytes) <= PACK_MAX_BYTES and max(sizes_bytes) <= SHARES_MAX_BYTES:
        return [len(sizes_bytes)]  # the loop's result, in a third of its time
    packs: list[int] = []
    room_bytes = -1
    for size_bytes in sizes_bytes:
        if size_bytes > SHARES_MAX_BYTES:
            packs.append(1)
            room_bytes = -1
        elif size_bytes > room_bytes or packs[-1] == PACK_PLACES:
            packs.append(1)
            room_bytes = PACK_MAX_BYTES - size_bytes
        else:
            packs[-1] += 1
            room_bytes -= size_bytes
    return packs
