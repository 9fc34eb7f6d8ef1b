"""Taking unique keys, and finding their holders. Any number of keys takes a few round trips."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.lifecycle import holds_key
from callboard.core.records import Step
from callboard.core.storage.job_states import in_parts
from callboard.core.storage.unique_keys import former_keys, stands_in

from .dialect import Clash
from .job_locks import if_free, table_of
from .job_row import STOP, job_row
from .new_jobs import unique_period_ms

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from callboard.core.records import NewJob

    from .job_row import JobRow
    from .tx import Call, Tx

_KEYS_AT_ONCE: Final = 500
"""The keys of one round trip, whose reply must come within one timeout."""


class Claim(NamedTuple):
    """A job's claim to a unique key. `until_ms` is None unless the key is held for a period."""

    key: str
    job_id: str
    until_ms: int | None


def claim_of(job: NewJob, now_ms: int) -> Claim:
    """Return the claim of a job that is pushed now."""
    period_ms = unique_period_ms(job)
    return Claim(job.unique or "", job.id, None if period_ms is None else now_ms + period_ms)


def take_keys(tx: Tx, claims: Iterable[Claim]) -> dict[str, str]:
    """Try to take distinct keys. Return the holders of those that were not free, by key.

    Raises:
        Clash: A holder released its key concurrently.
    """
    ordered = sorted(claims)  # a fixed lock order prevents deadlocks
    if tx.seen is not None:
        return _take_within(tx, ordered, tx.seen.holders)
    return {key: holder for part in in_parts(ordered, _KEYS_AT_ONCE) for key, holder in _take(tx, part).items()}


def _take(tx: Tx, claims: Sequence[Claim]) -> dict[str, str]:
    # A statement for each key: only its row count tells a taken key from one that a copy of this push has taken.
    calls = {claim: ("producer.take_key", *claim, tx.now_ms) for claim in claims}
    tx.ahead(*calls.values())
    refused = {claim.key: claim for claim, call in calls.items() if not tx.run(*call).rowcount}
    rows = tx.run("producer.holders_of", tx.array(list(refused))).fetchall() if refused else []
    holders: dict[str, str] = {}
    for key, holder, _, *job in rows:
        if not has_released_key(tx, job_row(job)):
            holders[key] = str(holder)
            del refused[key]
        elif tx.run("producer.pass_key", refused[key].job_id, refused[key].until_ms, key, holder).rowcount:
            del refused[key]
    for claim in refused.values():
        raise _released_meanwhile(claim)
    return holders


def _take_within(tx: Tx, claims: Sequence[Claim], seen: Mapping[str, str]) -> dict[str, str]:
    """Take keys in a caller's transaction, given the holders that were seen from outside."""
    # Touching the row of a held key would keep its holder from ending until the caller commits.
    holders = {claim.key: seen[claim.key] for claim in claims if claim.key in seen}
    free = [claim for claim in claims if claim.key not in seen]
    taken = _insert_within(tx, free) if free else set[str]()
    for claim in free:
        if claim.key not in taken:
            if (found := tx.run("producer.key_holder", claim.key).fetchone()) is None:
                raise _released_meanwhile(claim)
            holders[claim.key] = str(found[0])
    return holders


def _insert_within(tx: Tx, claims: Sequence[Claim]) -> set[str]:
    """Return the keys that were inserted. A caller's connection sends one statement at a time."""
    if tx.has("producer.take_keys_within"):
        return {key for (key,) in tx.run("producer.take_keys_within", *map(tx.array, zip(*claims, strict=True)))}
    return {claim.key for claim in claims if tx.run("producer.take_key_within", *claim).rowcount}


def _released_meanwhile(claim: Claim) -> Clash:
    return Clash(f"the job that held the unique key of {claim.job_id} ended meanwhile; push again")


def former_reads(array: Callable[[Sequence[object]], object], jobs: Iterable[NewJob]) -> list[Call]:
    """Return the reads of `former_holders`, so that they can share a round trip."""
    keys = sorted({key for job in jobs for key in former_keys(job.unique, job.aliases)})
    return [("producer.holders_of", array(keys))] if keys else []


def former_holders(tx: Tx, jobs: Sequence[NewJob]) -> dict[str, str]:
    """Return, by job id, the jobs of the same name that hold these jobs' keys in their former form. Locks nothing."""
    held: dict[str, tuple[str, str | None]] = {}
    for call in former_reads(tx.array, jobs):
        for key, holder, until_ms, *columns in tx.run(*call).fetchall():
            row = job_row(columns)
            is_pruned = table_of(row) is None
            if (until_ms is None or until_ms > tx.now_ms) and (is_pruned or _keeps_key(tx, row)):
                held[key] = str(holder), row.name
    keyed = [(job, key) for job in jobs for key in former_keys(job.unique, job.aliases)] if held else []
    return {job.id: held[key][0] for job, key in keyed if key in held and stands_in(held[key][1], job)}


def has_released_key(tx: Tx, seen: JobRow) -> bool:
    """Return True if a unique key's holder will not do its work. `seen` is the holder, read without a lock."""
    table = table_of(seen)
    if table is None or _keeps_key(tx, seen):  # pruned: it holds the key for a period
        return False
    rows, busy = if_free(tx.array([seen.ref]), table).attempt(tx, set())
    if busy or not rows or table_of(rows[0]) is not table or _keeps_key(tx, rows[0]):
        raise Clash(f"job {seen.id} holds a unique key, and is being assigned or is ending right now; push again")
    return True


def _keeps_key(tx: Tx, job: JobRow) -> bool:
    return holds_key(job.state, Step(job.step), cancel_asked=bool(job.flags & STOP), expired=job.expired(tx.now_ms))
