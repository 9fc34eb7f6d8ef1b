"""No job twice, whether it comes in a pack or alone with an id that counts.

The index of the packs' ids decides. So who pushes such a job alone first writes an empty pack for its head: that waits
for a pack that is on its way, and keeps out one that comes later, whose jobs are then pushed one by one.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from callboard.core.records import JobState, NewBatch
from callboard.core.storage.ids import COUNTS, PACK_PLACES, id_at, split_id
from callboard.core.storage.placement import Spot

from .job_locks import states_of
from .new_jobs import Alike, Common

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

    from callboard.core.records import NewJob

    from .tx import Tx

    Insert = Callable[[Tx, Sequence[Alike]], Mapping[str, int]]

_NO_RUN: Final = (None,) * 10
"""The last columns of `changes.end`."""


def heads_of(ids: Iterable[str]) -> dict[str, str]:
    """By id, of those that count."""
    return {job_id: found[0] for job_id in ids if job_id[12:13] == COUNTS and (found := split_id(job_id))}


def apart(parts: Sequence[NewJob | NewBatch], there: Collection[str] = ()) -> Sequence[NewJob | NewBatch]:
    """With the single jobs of each pack whose head is `there`, or is another part's, too."""
    if not any(isinstance(part, NewBatch) for part in parts):
        return parts
    ids = [(part.job if isinstance(part, NewBatch) else part).id for part in parts]
    heads = heads_of(ids)
    seen = Counter([*(heads[job_id] for job_id in ids if job_id in heads), *there])
    return [one for part, job_id in zip(parts, ids, strict=True)
            for one in (part.each() if isinstance(part, NewBatch) and seen[heads[job_id]] > 1 else (part,))]


def claim_heads(tx: Tx, insert: Insert, heads: Collection[str]) -> None:
    """Write an empty pack for each that has none."""
    if heads:
        common = Common("", "", 0, 0, tx.now_ms, None, None, b"")
        empty = Alike(Spot("", 0), common, [(head, None, b"", 0) for head in sorted(heads)])
        keep_heads(tx, insert(tx, [empty]).values())


def keep_heads(tx: Tx, packs: Iterable[int]) -> None:
    """Packs without a run get an empty one: so they stay as long as the id of a job that ends now."""
    tx.many("changes.end", [(pack, 0, 0, int(JobState.FORGOTTEN), 0, tx.now_ms, *_NO_RUN) for pack in packs])


def in_packs(tx: Tx, ids: Collection[str]) -> dict[str, bool]:
    """Those of the ids that are a place of a pack of many, and whether each is known: not freed, nor too old."""
    return {one.id: not one.free for one in states_of(tx, ids) if one.counted} if ids else {}


def ids_of(head: str) -> tuple[str, str]:
    """The least and the greatest id with this head."""
    return id_at(head, 0), id_at(head, PACK_PLACES - 1)
