"""The index of tags: which jobs have a tag, the newest first.

| kind | id | list | position | data |
|---|---|---|---|---|
| `tag` | its batch and tag digest | the tag's digest | the negated push time | job ids |
| `tagged` | a batch: a digest of ids and tags | | the time of the next cleanup check | see `Batch` |

The index is written before the push, so it misses no job. It may list jobs that were never written or are gone, so
readers check the jobs themselves, and the leader removes stale entries. It holds no tags, only their digests, keyed
with the payload key.
"""

from __future__ import annotations

import math
from contextlib import suppress
from hashlib import sha256
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol, cast

from callboard.core.body import may_have_tags, read_body
from callboard.core.codec import decode_or_none, encode
from callboard.core.errors import CodecError, StoreUnavailable
from callboard.core.kv.values import NUMBER_MAX, Change, Drop, Expect, InList, Put
from callboard.core.records import JobState, NewBatch
from callboard.core.storage.batches import ids_in, parts_in
from callboard.core.storage.ids import FLOW_NAME, flow_of, ids_from
from callboard.core.storage.job_states import states_of
from callboard.core.storage.payload_keys import sealing_of
from callboard.core.storage.push_errors import before_push

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence

    from callboard.core.durable.events import Joining
    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore
    from callboard.core.records import Epoch, NewJob, PushReceipt

TAG: Final = "tag"
TAGGED: Final = "tagged"
ASK_FIRST: Final = InList(TAGGED, limit=1)
ANY_DUE: Final = InList(TAGGED, limit=1, last=None)
"""The query for whether any batch is due for cleanup."""
FIRST_CHECK_MS: Final = 600_000
CHECK_MAX_MS: Final = 4 * 3_600_000
"""The longest interval between cleanup checks of a batch. Intervals double from FIRST_CHECK_MS up to this."""
_BATCH: Final = 500
_SCAN_MAX: Final = 1_000
"""The approximate number of jobs in one cleanup check."""
_WRITE_MAX: Final = 1_000
"""Entries per transaction, unless one batch has more. A store may block other clients meanwhile."""
_READ: Final = 100
"""Entries of one tag per read."""
_ELEMENTS_MAX: Final = 1 << 14
_DIGITS: Final = 32
_OF_WORKFLOW: Final = "\n"
"""The prefix under which a workflow's tags list its jobs, which may outlive it. Only an erasure reads those lists."""


class Batch(NamedTuple):
    """Jobs with tags that were pushed together.

    Attributes:
        lists: For each tag's digest, the indexes in `ids` of the jobs that have it.
        pause_ms: The interval from the last cleanup check to the next.
    """

    ids: Sequence[str]
    lists: Mapping[str, Sequence[int]]
    pause_ms: int = FIRST_CHECK_MS


class Mark(NamedTuple):
    """A cursor into the index: a position, and the number of jobs already read at that position."""

    position: int = -NUMBER_MAX
    passed: int = 0


class _Pushing(Protocol):
    def push_within(self, jobs: Sequence[NewJob], connection: object) -> PushReceipt: ...


def lists_of(store: JobStore, tag: str) -> list[str]:
    """Return the lists that may hold a tag's jobs, ignoring case. New jobs go into the first."""
    encoded = tag.lower().encode("utf-8", "surrogatepass")
    sealing = sealing_of(store)
    return [
        one.hex()[:_DIGITS] for one in ([sha256(encoded).digest()] if sealing is None else sealing.digests(encoded))
    ]


# Writing --------------------------------------------------------------------------------------------------------------


def index(store: JobStore, jobs: Sequence[NewJob], now_us: int | None = None) -> list[list[Put]]:
    """Index jobs that are about to be pushed, and return the writes by batch. Idempotent.

    Untagged jobs need no store call. `now_us` is the sort key within a tag, by default the store's time.
    """
    if not (batches := _batches(store, jobs)):
        return []
    with before_push():
        now_us = store.store_now_ms() * 1000 if now_us is None else now_us
        written = [_puts(batch, now_us + number) for number, batch in enumerate(batches)]
        pending: list[Put] = []
        for puts in written:
            if pending and len(pending) + len(puts) > _WRITE_MAX:
                store.apply_changes([Change(pending)])
                pending = []
            pending += puts
        store.apply_changes([Change(pending)])  # the push makes it durable
    return written


def push(store: JobStore, jobs: Sequence[NewJob], now_us: int | None = None) -> PushReceipt:
    """Index the jobs, and push them with `JobStore.push`."""
    written = index(store, jobs, now_us)
    receipt = store.push(jobs)
    if written and not receipt.new and set(receipt.ids).isdisjoint(ids_in(jobs)):  # others hold their unique keys
        with suppress(StoreUnavailable):  # the leader also removes entries without a job, as after a failed push
            store.apply_changes([Change([Drop(one.kind, one.id) for puts in written for one in puts])])
    return receipt


def push_within(store: JobStore, jobs: Sequence[NewJob], connection: object, now_us: int) -> PushReceipt:
    """Push and index jobs in the caller's transaction, so that both commit or neither does."""
    receipt = cast("_Pushing", store).push_within(jobs, connection)
    for number, batch in enumerate(_batches(store, jobs) if receipt.new else ()):
        # Use new entries: an existing one would stay locked until the caller commits, and block the leader.
        cast("Joining", store).claim_within(_puts(batch, now_us + number, str(now_us)), connection, topic=TAG)
    return receipt


def _tagged(jobs: Sequence[NewJob]) -> Iterator[tuple[str, Sequence[str]]]:
    flow, inherited = "", list[str]()
    for part in parts_in(jobs):
        job, bodies = (part.job, part.bodies) if isinstance(part, NewBatch) else (part, (part.body,))
        if may_have_tags(job.body):  # either all jobs of a batch have tags, or none
            for job_id, body in zip(ids_from(job.id, len(bodies)), bodies, strict=True):
                if tags := _tags_in(body):
                    yield job_id, tags
        if job.name == FLOW_NAME:
            flow, inherited = job.id, [_OF_WORKFLOW + tag for tag in _tags_in(job.body)]
        elif inherited and flow_of(job.id) == flow:
            yield job.id, inherited


def _tags_in(body: bytes) -> Sequence[str]:
    try:
        tags: Sequence[str] | None = read_body(body).options.get("tags")
    except CodecError:  # it is pushed all the same: the node that gets it says what is wrong with it
        return ()
    return tags or ()


def _batches(store: JobStore, jobs: Sequence[NewJob]) -> list[Batch]:
    coming, found, known = _tagged(jobs), list[Batch](), dict[str, str]()
    while some := list(islice(coming, _BATCH)):
        lists: dict[str, list[int]] = {}
        for position, (_, tags) in enumerate(some):
            for tag in tags:
                if tag not in known:
                    known[tag] = lists_of(store, tag)[0]
                lists.setdefault(known[tag], []).append(position)
        found.append(Batch([job_id for job_id, _ in some], lists))
    return found


def _puts(batch: Batch, at_us: int, salt: str = "") -> list[Put]:
    """Return a batch's writes. The same jobs and `salt` always give the same entry ids."""
    data = _packed(batch)
    name = sha256(data + salt.encode()).hexdigest()[:_DIGITS]
    return [
        Put(TAGGED, name, data, position=batch.pause_ms, from_now=True),
        *(
            Put(TAG, f"{name} {list_name}", encode([[batch.ids[at] for at in positions]], flat=True), list_name, -at_us)
            for list_name, positions in batch.lists.items()
        ),
    ]


def _packed(batch: Batch) -> bytes:
    return encode(list(batch), what="the index of tags", flat=True)


# Reading --------------------------------------------------------------------------------------------------------------


def in_use(store: JobStore) -> bool:
    """Return True if the index has any job."""
    return bool(store.read_entries([ASK_FIRST]).entries[0])


def read(store: JobStore, tag: str, mark: Mark, most: int) -> tuple[list[str], Mark | None]:
    """Return the ids of jobs that may have the tag, newest first, and the next cursor or None. One round trip."""
    found = store.read_entries(
        [InList(TAG, list_name, _READ, mark.position) for list_name in lists_of(store, tag)]
    ).entries
    entries = sorted((entry for some in found for entry in some), key=lambda entry: (entry.position, entry.id))[:_READ]
    every = [(entry.position, job_id) for entry in entries for job_id in reversed(_ids_in(entry))]
    start = min(mark.passed, sum(position == mark.position for position, _ in every))
    stop = min(start + most, len(every))
    ids = [job_id for _, job_id in every[start:stop]]
    if stop == len(every) and len(entries) < _READ:
        return ids, None
    if not ids:
        return ids, Mark(entries[-1].position + 1)
    last = every[stop - 1][0]
    return ids, Mark(last, sum(position == last for position, _ in every[:stop]))


def newest_ids(store: JobStore, tags: Sequence[str]) -> list[str]:
    """Return the ids of the newest jobs that may have each of these tags, in any order. One round trip."""
    asks = [InList(TAG, list_name, _READ) for tag in tags for list_name in lists_of(store, tag)]
    return [job_id for entries in store.read_entries(asks).entries for entry in entries for job_id in _ids_in(entry)]


def all_ids(store: JobStore, tag: str) -> tuple[set[str], set[str]]:
    """Return the ids of all jobs that may have the tag, and of those whose workflow may have it."""
    found = set[str](), set[str]()
    for ids, name in zip(found, (tag, _OF_WORKFLOW + tag), strict=True):
        mark: Mark | None = Mark()
        while mark is not None:
            page, mark = read(store, name, mark, _READ * _BATCH)
            ids.update(page)
    return found


def all_lists(store: JobStore, tag: str) -> list[str]:
    """Return the lists that `all_ids` reads."""
    return lists_of(store, tag) + lists_of(store, _OF_WORKFLOW + tag)


def _ids_in(entry: KvEntry) -> list[str]:
    """Decode an entry's job ids. A malformed entry gives none, and the search continues without it."""
    match decode_or_none(entry.data):
        case [[*ids], *_]:
            return [one for one in ids if isinstance(one, str) and one.isprintable()]
        case _:
            return []


# Removing -------------------------------------------------------------------------------------------------------------


def is_due(first: Sequence[KvEntry], now_ms: int, retention_s: float) -> bool:
    """Return True if the answer to ASK_FIRST needs a sweep. A retention below FIRST_CHECK_MS brings all forward."""
    return bool(first) and first[0].position <= now_ms + _early_ms(retention_s)


def _early_ms(retention_s: float) -> int:
    return round(max(0, FIRST_CHECK_MS - retention_s * 1000))


def sweep(store: JobStore, epoch: Epoch, batches_max: int, retention_s: float = math.inf) -> tuple[int, bool]:
    """Remove deleted jobs from the first batches that are due. Raises as `LeaderStore` operations do.

    Returns:
        The number of batches to request next, or 0 if no more are due; and whether any job was removed.
    """
    early_ms = _early_ms(retention_s)
    ask = ANY_DUE._replace(last=store.store_now_ms() + early_ms) if early_ms else ANY_DUE
    (entries,) = store.read_entries([ask._replace(limit=batches_max)], epoch).entries
    due: list[tuple[KvEntry, Batch | None]] = []
    ids: list[str] = []
    for entry in entries:
        if len(ids) >= _SCAN_MAX:
            break
        due.append((entry, batch := _batch_in(entry)))
        ids += () if batch is None else batch.ids
    if not due:
        return 0, False
    there = {job_id for job_id, state in states_of(store, ids).items() if state is not JobState.FORGOTTEN}
    # Pushing the same jobs again rewrites the batch first, so a new batch is never taken for stale.
    store.apply_changes(
        [
            Change(_after_check(entry, batch, there, early_ms), [Expect(TAGGED, entry.id, entry.version)])
            for entry, batch in due
        ],
        epoch,
    )
    removed = not there.issuperset(ids)
    if len(due) == len(entries) < batches_max:
        return 0, removed
    return max(1, min(_BATCH, _SCAN_MAX * len(due) // max(1, len(ids)))), removed


def _after_check(entry: KvEntry, batch: Batch | None, there: set[str], early_ms: int) -> list[Put | Drop]:
    if batch is None:  # a newer version may know what it means
        return [Put(TAGGED, entry.id, None, position=CHECK_MAX_MS, from_now=True)]
    ids, lists, _ = _only(batch, there)
    over = [Drop(TAG, f"{entry.id} {list_name}") for list_name in batch.lists if list_name not in lists]
    if not lists:
        return [*over, Drop(TAGGED, entry.id)]
    pause_ms = 2 * max(batch.pause_ms, FIRST_CHECK_MS) - early_ms  # doubles the part that is waited for
    rest = Batch(ids, lists, min(pause_ms, CHECK_MAX_MS))
    return [*over, Put(TAGGED, entry.id, _packed(rest), position=rest.pause_ms, from_now=True)]


def _only(batch: Batch, there: Collection[str]) -> Batch:
    left = {old: new for new, old in enumerate(at for at, job_id in enumerate(batch.ids) if job_id in there)}
    lists = {
        list_name: kept
        for list_name, positions in batch.lists.items()
        if (kept := [left[at] for at in positions if at in left])
    }
    return Batch([batch.ids[at] for at in left], lists, batch.pause_ms)


def list_without(job_ids: Collection[str], lists: Collection[str], entry: KvEntry) -> bytes | None:
    """Return the data of a `tag` entry without these jobs and lists, or None if nothing is left."""
    ids = _ids_in(entry)
    left = [] if entry.list_name in lists else [job_id for job_id in ids if job_id not in job_ids]
    return entry.data if left == ids else encode([left], flat=True) if left else None


def batch_without(job_ids: Collection[str], deleted: Collection[str], entry: KvEntry) -> bytes | None:
    """Return the data of a `tagged` entry without these jobs, and without the lists of deleted `tag` entries."""
    if (batch := _batch_in(entry)) is None:
        return entry.data
    rest = _only(batch, {job_id for job_id in batch.ids if job_id not in job_ids})
    rest = rest._replace(
        lists={name: rest.lists.get(name, []) for name in batch.lists if f"{entry.id} {name}" not in deleted}
    )
    return entry.data if rest == batch else _packed(rest) if rest.lists else None


def _batch_in(entry: KvEntry) -> Batch | None:
    """Decode a batch, or return None if it is malformed."""
    match decode_or_none(entry.data, array_max=_ELEMENTS_MAX):
        case [[*ids], {**lists}, int(pause_ms), *_]:
            batch = Batch(ids, cast("dict[str, list[int]]", lists), pause_ms)
        case _:
            return None
    sane = all(type(one) is str and one.isprintable() for one in (*batch.ids, *batch.lists)) and all(
        type(positions) is list and all(type(at) is int for at in positions) for positions in batch.lists.values()
    )
    return batch if sane else None
