"""Debounce: of many pushes with one key, only the last runs. Until due, it is two key-value entries and no job row.

| kind | id | list | position | data |
|---|---|---|---|---|
| `debounce` | key | | due time | the job's id, name and queue, and the time of the first push |
| `debounced` | job | key | | the job from the last push; encrypted if there is a payload key |
| `debounce_request` | a digest of an idempotency key | | its expiry | the id that its push returned |

A key is scoped to a job name. The first job to use a key gets the entries above. Meanwhile, jobs of other names use the
key plus a digest of their name.

Every write or delete is conditional on the first entry's version, and the transaction that deletes them pushes the job.
So a push either joins that job or starts the next one, whichever node leads.
"""

from __future__ import annotations

from dataclasses import replace
from itertools import compress
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.body import may_have_tags
from callboard.core.checks import PAGE_MAX
from callboard.core.codec import FRAME_MAX_BYTES, decode, decode_or_none, encode
from callboard.core.errors import CodecError, PushOutcomeUnknown, QueueFull, StoreUnavailable, WriteOutcomeUnknown
from callboard.core.kv.compare_and_set import ask_guard, decide_and_write, touch_guard
from callboard.core.kv.kinds import DEBOUNCED, SCHEDULE_GUARD
from callboard.core.kv.store import scan
from callboard.core.kv.values import ABSENT, ByIds, Change, Drop, Expect, InList, Put
from callboard.core.records import CancelResult, JobRecord, JobState
from callboard.core.scheduling.cron_format import job_data, job_in
from callboard.core.storage.key_lists import is_of_tenant
from callboard.core.storage.unique_keys import bare_key, suffix_of

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import Found, KvEntry
    from callboard.core.ports import JobStore
    from callboard.core.records import Epoch, NewJob

DEBOUNCE: Final = "debounce"
REQUEST: Final = "debounce_request"
REQUEST_TTL_MS: Final = 86_400_000
"""The time for which a request is remembered after its job's latest due time. Later requests delete it."""
PUT_OFF_MAX: Final = 10
"""A job is due no later than this multiple of its `debounce` after the first push."""
WAIT_LIST: Final = "~debounce"
"""The `JobRecord.list_name` of a debounced job, which has no row yet."""
_MAX_BYTES: Final = FRAME_MAX_BYTES + (16 << 10)  # a body and its metadata
_PART: Final = 50
"""Jobs per transaction. Each may be a megabyte."""
_AGAIN_MS: Final = 5_000
"""The delay after which a job that can't be pushed is tried again, so that it blocks no others."""
_CANCEL_S: Final = 60.0
"""The delay of a job that is pushed only to be cancelled, so that no node gets it between the two operations."""


class Head(NamedTuple):
    """The data of a key's `debounce` entry."""

    job_id: str
    name: str
    queue: str
    first_ms: int


class Released(NamedTuple):
    """The result of the leader's check for due jobs.

    Attributes:
        next_s: The seconds until the next debounced job is due; None if there is none.
        stuck: The reason why a job was not pushed, by debounce key.
    """

    next_s: float | None
    stuck: dict[str, CodecError | QueueFull]


def due_ms(first_ms: int, now_ms: int, debounce_s: float) -> int:
    """Return the due time of a job that is pushed again now."""
    return min(now_ms + round(debounce_s * 1000), first_ms + round(PUT_OFF_MAX * debounce_s * 1000))


def push(
    store: KvStore,
    key: str,
    job: NewJob,
    debounce_s: float,
    *,
    request_id: str | None = None,
    before_replace: Callable[[str], None] | None = None,
) -> str:
    """Durably make this the key's pending job. Return its id, which is that of the first push.

    A push that repeats a `request_id` changes nothing. `before_replace` gets the pending job's id, and may raise.
    """
    second = key + suffix_of(job.name)

    def decide(found: Found) -> tuple[Change | None, str]:
        guard, plain, named, *requests = found.entries
        if requests and requests[0]:
            return None, requests[0][0].data.decode(errors="replace")
        holder = _head(plain[0]) if plain else None
        taken = holder is not None and holder.name not in (job.name, *job.aliases)
        entry_id, own = (second, named) if named or taken else (key, plain)
        before = _head(own[0]) if own else None
        head = Head(job.id, job.name, job.queue, found.now_ms)
        if before is not None:
            if before_replace is not None:
                before_replace(before.job_id)
            head = head._replace(job_id=before.job_id, first_ms=before.first_ms)
        at_ms = due_ms(head.first_ms, found.now_ms, debounce_s)
        data = encode([job_data(replace(job, id=head.job_id))], max_bytes=_MAX_BYTES, what="a job", flat=True)
        writes: list[Put | Drop] = [
            Put(DEBOUNCE, entry_id, encode(list(head)), position=at_ms),
            Put(DEBOUNCED, head.job_id, data, entry_id),
        ]
        if not own or at_ms < own[0].position:  # else the leader checks in time, and sees the new due time
            writes.append(touch_guard(SCHEDULE_GUARD, exists=bool(guard)))
        expects = [Expect(DEBOUNCE, entry_id, own[0].version if own else ABSENT)]
        if entry_id == key:
            expects.append(Expect(DEBOUNCE, second, ABSENT))
        elif not named:  # else a push of this job may take the plain key meanwhile
            expects.append(Expect(DEBOUNCE, key, plain[0].version))
        if request_id is not None:
            expires_ms = found.now_ms + round(PUT_OFF_MAX * debounce_s * 1000) + REQUEST_TTL_MS
            writes += [
                Put(REQUEST, request_id, head.job_id.encode(), position=expires_ms),
                *(Drop(REQUEST, expired.id) for expired in requests[1]),
            ]
            expects.append(Expect(REQUEST, request_id, ABSENT))
        return Change(writes, expects), head.job_id

    asks: list[ByIds | InList] = [ask_guard(SCHEDULE_GUARD), ByIds(DEBOUNCE, [key]), ByIds(DEBOUNCE, [second])]
    if request_id is not None:
        asks += [ByIds(REQUEST, [request_id]), InList(REQUEST, limit=_PART, last=None)]
    return _write_push(store, key, asks, decide)


def _write_push(
    store: KvStore, key: str, asks: Sequence[ByIds | InList], decide: Callable[[Found], tuple[Change | None, str]]
) -> str:
    """Write a push and return its job's id. Raises PushOutcomeUnknown if the write gets no reply."""
    sent_ids: list[str] = []

    def recording(found: Found) -> tuple[Change | None, str]:
        change, job_id = decide(found)
        sent_ids.append(job_id)
        return change, job_id

    try:
        return decide_and_write(store, asks, recording, f"the debounced job of {key!r}", durable=True)
    except WriteOutcomeUnknown as error:
        if not sent_ids:  # only the read went unanswered
            raise StoreUnavailable(error.message, cause=error) from error
        raise PushOutcomeUnknown(
            f"{error.message}; whether the push was carried out is unknown: push again, without "
            "an id, which replaces the job while it is debounced",
            (sent_ids[-1],),
            cause=error,
        ) from error


def release_due(store: JobStore, epoch: Epoch) -> Released:
    """Push the next batch of debounced jobs that are due. Raises as `LeaderStore` operations do."""
    found = store.read_entries([InList(DEBOUNCE, limit=_PART)])
    (first,) = found.entries
    due = [entry for entry in first if entry.position <= found.now_ms]
    if not due:
        return Released((first[0].position - found.now_ms) / 1000 if first else None, {})
    stuck: dict[str, CodecError | QueueFull] = {}
    changes: dict[str, Change] = {}
    for entry, kept in zip(due, store.read_entries([InList(DEBOUNCED, one.id) for one in due]).entries, strict=True):
        try:
            changes[entry.id] = _end(entry, kept)._replace(jobs=[_job(entry, kept)])
        except CodecError as error:
            stuck[entry.id] = error
    _index(store, [job for change in changes.values() for job in change.jobs])
    stuck |= _carry_out(store, epoch, changes)
    if not (left := [entry for entry in due if entry.id in stuck]):
        return Released(0.0, {})
    done = store.apply_changes(
        [
            Change(
                [Put(DEBOUNCE, entry.id, None, position=_AGAIN_MS, from_now=True)],
                [Expect(DEBOUNCE, entry.id, entry.version)],
            )
            for entry in left
        ],
        epoch,
    ).done
    return Released(0.0, {entry.id: stuck[entry.id] for entry in compress(left, done)})  # others have changed the rest


def _index(store: JobStore, jobs: Sequence[NewJob]) -> None:
    if any(may_have_tags(job.body) for job in jobs):
        from callboard.core import tags  # noqa: PLC0415 - only needed for such jobs

        tags.index(store, jobs)


def _carry_out(store: KvStore, epoch: Epoch, changes: dict[str, Change]) -> dict[str, QueueFull]:
    """Apply the changes, and return the errors of the keys whose queue was full."""
    try:
        if changes:
            store.apply_changes(list(changes.values()), epoch, durable=True)
    except QueueFull as error:
        if len(changes) == 1:
            return dict.fromkeys(changes, error)
        return {key: full for key, one in changes.items() for full in _carry_out(store, epoch, {key: one}).values()}
    return {}


def waiting_in(store: KvStore, queues: Sequence[str] | None) -> list[KvEntry]:
    """Return the `debounce` entries for these queues (None: all), earliest first."""
    found = {
        entry.id: entry
        for page in scan(store, DEBOUNCE, PAGE_MAX)
        for entry in page
        if (head := _head(entry)) is not None and (queues is None or head.queue in queues)
    }
    return sorted(found.values(), key=lambda entry: (entry.position, entry.id))


def due_queues(store: KvStore, limit: int) -> list[str]:
    """Return the queue of each of the first jobs that are due."""
    return [queue for queue, _ in due_times(store, limit)]


def due_times(store: KvStore, limit: int) -> list[tuple[str, int]]:
    """Return the queue and the due time of each of the first jobs that are due."""
    (due,) = store.read_entries([InList(DEBOUNCE, limit=limit, last=None)]).entries
    return [(head.queue, entry.position) for entry in due if (head := _head(entry)) is not None]


def find_job(store: JobStore, job_id: str) -> JobRecord | None:
    """Return the job of an id, also while it is debounced."""
    return store.job(job_id) or record_of(store, job_id, store.job)


def record_of(store: KvStore, job_id: str, row: Callable[[str], JobRecord | None]) -> JobRecord | None:
    """Return the record of a debounced job that `row` did not find. If it is not debounced now, ask `row` again."""
    (kept,) = store.read_entries([ByIds(DEBOUNCED, [job_id])]).entries
    own = next(iter(store.read_entries([ByIds(DEBOUNCE, [kept[0].list_name])]).entries[0]), None) if kept else None
    head = None if own is None else _head(own)
    if own is None or head is None or head.job_id != job_id:
        return row(job_id)
    return _record(own, head, kept)


def records_from(
    store: KvStore, first_ms: int, passed: int, limit: int
) -> tuple[list[JobRecord], tuple[int, int] | None]:
    """Return a page of debounced jobs by due time, and `first_ms` and `passed` for the next one, if there may be one.

    It begins at the due time `first_ms`, and leaves out the first `passed` jobs from there.
    """
    (read,) = store.read_entries([InList(DEBOUNCE, limit=passed + limit, first=first_ms)]).entries
    heads = [(own, head) for own in read[passed:] if (head := _head(own)) is not None]
    ids = [head.job_id for _, head in heads]
    kept = {one.id: one for one in store.read_entries([ByIds(DEBOUNCED, ids)]).entries[0]} if ids else {}
    records = [_record(own, head, [kept[head.job_id]]) for own, head in heads if head.job_id in kept]
    if len(read) < passed + limit:
        return records, None
    return records, (read[-1].position, sum(own.position == read[-1].position for own in read))


def _record(own: KvEntry, head: Head, kept: Sequence[KvEntry]) -> JobRecord:
    at_ms = own.position
    record = JobRecord(
        head.job_id,
        head.name,
        head.queue,
        JobState.DELAYED,
        0,
        0,
        0,
        None,
        head.first_ms,
        at_ms,
        None,
        None,
        None,
        kept[0].data,
        None,
        unique=bare_key(own.id),
        stored_name=head.name,
        list_name=WAIT_LIST,
        position=at_ms,
    )
    try:
        job = _job(own, kept)
    except CodecError:
        return record  # decoding its body gives the reader the error
    return record._replace(
        body=job.body,
        priority=job.priority,
        max_attempts=job.max_attempts,
        at_most_once=job.at_most_once,
        key_spec=job.key_spec,
    )


def cancel(store: JobStore, job_id: str) -> CancelResult:
    """Cancel a job that `JobStore.cancel` did not find. A debounced job becomes a cancelled row.

    If its queue is full or this process can't decrypt it, it is deleted instead.
    """
    (kept,) = store.read_entries([ByIds(DEBOUNCED, [job_id])]).entries
    if kept:
        key = kept[0].list_name
        try:
            _take_out(store, key, job_id, pushes=True)
        except CodecError, QueueFull:
            if _take_out(store, key, job_id, pushes=False):
                return CancelResult.CANCELLED
    return store.cancel(job_id)


def reschedule(store: KvStore, job_id: str, at_ms: int) -> bool:
    """Give a debounced job a new due time, until the next push of its key. Return False if it is not debounced."""
    (kept,) = store.read_entries([ByIds(DEBOUNCED, [job_id])]).entries
    if not kept:
        return False
    key = kept[0].list_name

    def decide(found: Found) -> tuple[Change | None, bool]:
        (own,) = found.entries
        if not own or (head := _head(own[0])) is None or head.job_id != job_id:
            return None, False
        writes = [Put(DEBOUNCE, key, None, position=at_ms), touch_guard(SCHEDULE_GUARD)]
        return Change(writes, [Expect(DEBOUNCE, key, own[0].version)]), True

    return decide_and_write(store, [ByIds(DEBOUNCE, [key])], decide, f"the debounced job of {key!r}", durable=True)


def purge(store: KvStore, queue: str, tenant: str | None = None, until_ms: int | None = None) -> tuple[int, int]:
    """Delete the debounced jobs of a queue, or of one tenant in it. Call it before purging rows, which they become.

    One whose first push came after `until_ms` stays.

    Returns:
        The number deleted, and the number left because their tenant can't be read.
    """
    purged = unreadable = 0
    for entry in waiting_in(store, [queue]):
        if (head := _head(entry)) is not None and (until_ms is None or head.first_ms <= until_ms):
            try:
                purged += _take_out(store, entry.id, head.job_id, pushes=False, tenant=tenant)
            except CodecError:
                unreadable += 1
    return purged, unreadable


def _take_out(store: KvStore, key: str, job_id: str, *, pushes: bool, tenant: str | None = None) -> bool:
    """Remove a key's entries early if they still belong to this job and tenant. Return True if they did."""

    def decide(found: Found) -> tuple[Change | None, bool]:
        own, kept = found.entries
        if not own or [one.id for one in kept] != [job_id]:
            return None, False
        if tenant is not None and not is_of_tenant(_job(own[0], kept).key_spec, tenant):
            return None, False
        jobs = [replace(_job(own[0], kept), delay_s=_CANCEL_S, expires_s=None)] if pushes else []
        return _end(own[0], kept)._replace(jobs=jobs), True

    return decide_and_write(
        store,
        [ByIds(DEBOUNCE, [key]), ByIds(DEBOUNCED, [job_id])],
        decide,
        f"the debounced job of {key!r}",
        durable=True,
    )


def _end(entry: KvEntry, kept: Sequence[KvEntry]) -> Change:
    """Return the change that deletes both entries. `kept` was read second, so a push in between makes it fail."""
    return Change(
        [Drop(DEBOUNCE, entry.id), *(Drop(DEBOUNCED, one.id) for one in kept)],
        [Expect(DEBOUNCE, entry.id, entry.version)],
    )


def _head(entry: KvEntry) -> Head | None:
    """Decode a `debounce` entry, or return None if it is malformed. The next push then replaces it."""
    match decode_or_none(entry.data):
        case [str(job_id), str(name), str(queue), int(first_ms), *_]:
            return Head(job_id, name, queue, first_ms)
        case _:
            return None


def _job(entry: KvEntry, kept: Sequence[KvEntry]) -> NewJob:
    """Decode the job that a `debounce` entry refers to. Raises CodecError."""
    head = _head(entry)
    try:
        (data,) = (one.data for one in kept if head is not None and one.id == head.job_id)
        return job_in(decode(data, max_bytes=_MAX_BYTES)[0])
    except (AttributeError, TypeError, LookupError, ValueError) as error:
        raise CodecError(f"another program has written it: {error!r}", cause=error) from error
