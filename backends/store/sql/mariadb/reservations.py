"""Reservations, by which pushes of one id or unique key take turns without holding up any other.

An INSERT that meets another transaction's id keeps a lock on the gap before it, at any isolation level. One that meets
a unique key keeps a lock that stops the key's holder from ending. So a push in a caller's transaction first locks a
reservation: a row of `keys` that is written from outside, and that the pruner deletes. A lock by an existing primary
key covers no gap. With that lock, the push sees from outside whether it has anything to insert.
"""

from __future__ import annotations

import time
from hashlib import sha256
from typing import TYPE_CHECKING, Final

from callboard.core.storage.batches import firsts_in
from callboard.core.storage.ids import MEMBER, is_fresh

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from callboard.backends.store.sql.caller_transaction import PushSnapshot
    from callboard.backends.store.sql.tx import Tx
    from callboard.core.records import NewJob

_TTL_MS: Final = 60_000
"""The time after which the pruner deletes a reservation, unless it is locked."""


def of_ids(jobs: Iterable[NewJob]) -> list[str]:
    """Return the reservations of the jobs' ids, except for those that were generated for this push."""
    now_ms = time.time_ns() // 1_000_000
    return sorted({_name("id", job.id) for job in jobs if MEMBER not in job.id and not is_fresh(job.id, now_ms)})


def needed_for(jobs: Sequence[NewJob], seen: PushSnapshot) -> list[str]:
    """Return the reservations of the jobs that a push may insert."""
    new = [
        job
        for job in firsts_in(jobs)
        if job.id not in seen.ids and job.unique not in seen.holders and job.id not in seen.former_holders
    ]
    return sorted({*of_ids(new), *(_name("key", job.unique) for job in new if job.unique is not None)})


def write(tx: Tx, names: Sequence[str]) -> None:
    """Write or renew reservations, without waiting for those that callers have locked."""
    locked = {name for (name,) in tx.run("producer.reservations", tx.array(names))}
    if locked:
        locked -= {name for (name,) in tx.run("producer.free_reservations", tx.array(sorted(locked)))}
    tx.many("producer.reserve", [(name, tx.now_ms + _TTL_MS) for name in names if name not in locked])


def _name(kind: str, value: str) -> str:
    return f"\t{kind} {sha256(value.encode(errors='surrogatepass')).hexdigest()[:32]}"  # no user's key has a tab
