"""A duplicate in a caller's transaction follows its key's holder if that starts before the commit.

Such a holder reads the rows as they were, so it does not do the duplicate's work. A lock could hold it back, but would
stall the leader's rounds too. So the transaction stores the duplicate, and the leader decides once that is committed.
It can't tell a start just after the commit from one before, and then pushes the duplicate too.

| kind | id | list | position | data |
|---|---|---|---|---|
| `follower` | `follower.` and a random id | the holder | write time | a `Follower` |
| `data` | that id and a number | the holder | | one of the duplicate's jobs; encrypted if there is a payload key |

For each push, one item of the change feed tells the leader. It has the first entry's id.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

from callboard.core.codec import FRAME_MAX_BYTES, decode, decode_or_none, encode
from callboard.core.durable.sleepers import is_asleep
from callboard.core.errors import CodecError, QueueFull
from callboard.core.kv.kinds import DATA, FOLLOWER
from callboard.core.kv.store import entries_by_id, scan
from callboard.core.kv.values import Change, Drop, Put
from callboard.core.lifecycle import LIVE
from callboard.core.records import JobState, UniqueUntil
from callboard.core.scheduling import replace as replacing
from callboard.core.scheduling.cron_format import job_data, job_in
from callboard.core.storage.ids import flow_of
from callboard.core.storage.job_states import in_parts

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore
    from callboard.core.records import Epoch, JobRecord, NewJob

PREFIX: Final = "follower."
_PAGE: Final = 100
_MAX_BYTES: Final = FRAME_MAX_BYTES + (16 << 10)  # a body and its metadata
_NOT_TAKEN: Final = 0


class Joining(Protocol):
    """A store that writes in a caller's transaction."""

    def startable_within(self, job_ids: Sequence[str], connection: object) -> Sequence[JobRecord]:
        """Return those of these jobs that others can see, and so may start before the transaction ends."""
        ...

    def claim_within(self, puts: Sequence[Put], connection: object, *, topic: str, feed_id: str = "") -> bool:
        """Write entries with the transaction, and an item of the change feed."""
        ...


class Follower(NamedTuple):
    """What the leader needs to know of a stored duplicate. It has none of the user's data.

    Attributes:
        watched: The job whose start counts: the holder or, of a workflow, its first job.
        taken_ms: When a node had last fetched that, as the push saw it.
        jobs: The number of the duplicate's jobs.
        awaits_end: The holder keeps its key until it ends.
    """

    watched: str
    taken_ms: int
    jobs: int
    awaits_end: bool


class Settled(NamedTuple):
    """The result of the leader's check.

    Attributes:
        is_pending: Some duplicates still wait, so another check is due.
        stuck: The reason why a duplicate was not pushed, by its holder's id.
    """

    is_pending: bool
    stuck: dict[str, CodecError | QueueFull]


def store_duplicates(
    store: Joining, jobs: Sequence[NewJob], stored_ids: Sequence[str], connection: object, new_id: Callable[[], str]
) -> None:
    """Store, in the caller's transaction, the jobs of a push whose keys are held by jobs that have yet to start.

    A key that is held for a period allows no second job, whenever the first one starts. A job that is refused with
    `Duplicate` does not follow either.
    """
    duplicates: dict[str, list[NewJob]] = {}
    for job, holder_id in zip(jobs, stored_ids, strict=True):
        may_follow = job.unique_until is not UniqueUntil.PERIOD and job.on_duplicate != "raise"
        if holder_id != job.id and may_follow and holder_id not in duplicates:
            duplicates[holder_id] = [one for one in jobs if flow_of(one.id) == job.id] if job.waits else [job]
    watched = {holder_id: _watched(holder_id, own) for holder_id, own in duplicates.items()}
    seen = {
        job.id: job for part in in_parts(list(watched.values())) for job in store.startable_within(part, connection)
    }
    puts: list[Put] = []
    for holder_id, own in duplicates.items():
        awaits_end = own[0].unique_until is UniqueUntil.DONE
        # A key that is held until the start was still held at the push, even if its job has started since.
        if (first := seen.get(watched[holder_id])) is not None and (_waits(first) or not awaits_end):
            taken_ms = (first.taken_ms or _NOT_TAKEN) if _waits(first) else _NOT_TAKEN
            puts += _puts(PREFIX + new_id(), holder_id, Follower(first.id, taken_ms, len(own), awaits_end), own)
    if puts:
        store.claim_within(puts, connection, topic="", feed_id=puts[0].id)


def _watched(holder_id: str, own: Sequence[NewJob]) -> str:
    return holder_id if len(own) == 1 else holder_id + own[1].id.removeprefix(own[0].id)


def _waits(job: JobRecord) -> bool:
    """Return True if the job has all of its work before it, also if that is a retry."""
    return job.state in LIVE and job.state is not JobState.RUNNING and not is_asleep(job)


def _puts(entry_id: str, holder_id: str, follower: Follower, jobs: Sequence[NewJob]) -> list[Put]:
    return [
        Put(FOLLOWER, entry_id, encode(list(follower)), holder_id, from_now=True),
        *(
            Put(DATA, data_id, encode([job_data(job)], max_bytes=_MAX_BYTES, what="a job", flat=True), holder_id)
            for data_id, job in zip(_data_ids(entry_id, follower), jobs, strict=True)
        ),
    ]


def _data_ids(entry_id: str, follower: Follower) -> list[str]:
    return [f"{entry_id} {number}" for number in range(follower.jobs)]


def _follower_in(entry: KvEntry) -> Follower:
    """Decode an entry. A malformed one watches no job, and is dropped."""
    match decode_or_none(entry.data):
        case [str(watched), int(taken_ms), int(jobs), bool(awaits_end), *_]:
            return Follower(watched, taken_ms, jobs, awaits_end)
        case _:
            return Follower("", _NOT_TAKEN, 0, awaits_end=False)


def has_missed_commit(follower: Follower, holder: JobRecord | None, watched: JobRecord | None) -> bool:
    """Return True if the holder may have started too early. To cancel or remove it calls off its duplicates too."""
    if holder is None or watched is None or holder.state in (JobState.CANCELLED, JobState.FORGOTTEN):
        return False
    return not _waits(watched) and watched.taken_ms not in (None, follower.taken_ms)


def settle_all(store: JobStore, epoch: Epoch) -> Settled:
    """Push or drop the committed duplicates. Of those of one holder, the first stands for all."""
    entries = sorted((entry for page in scan(store, FOLLOWER, _PAGE) for entry in page), key=lambda one: one.position)
    followers = {entry.id: _follower_in(entry) for entry in entries}
    jobs = _records(store, {*(entry.list_name for entry in entries), *(one.watched for one in followers.values())})
    missed: dict[str, KvEntry] = {}
    for entry in entries:
        follower = followers[entry.id]
        if has_missed_commit(follower, jobs.get(entry.list_name), jobs.get(follower.watched)):
            missed.setdefault(entry.list_name, entry)
    kept, stuck = set[str](), dict[str, CodecError | QueueFull]()
    for holder_id, entry in missed.items():
        follower = followers[entry.id]
        try:
            if (follower.awaits_end and jobs[holder_id].state in LIVE) or not _push(store, entry, follower):
                kept.add(entry.id)
        except (CodecError, QueueFull) as error:
            kept.add(entry.id)
            stuck[holder_id] = error
    _drop(store, epoch, followers.keys() - kept, followers)
    return Settled(bool(kept), stuck)


def _records(store: JobStore, job_ids: Collection[str]) -> dict[str, JobRecord]:
    return {job.id: job for part in in_parts(sorted(filter(None, job_ids)), _PAGE) for job in store.records(part)}


def _push(store: JobStore, entry: KvEntry, follower: Follower) -> bool:
    """Push a duplicate under its own id, so that a repeat is harmless. Return False if it must wait for another job."""
    data_ids = _data_ids(entry.id, follower)
    stored = entries_by_id(store, DATA, data_ids)
    if len(stored) < len(data_ids):  # they were deleted with the holder
        return True
    waited_s = (store.store_now_ms() - entry.position) / 1000
    jobs = [
        replace(job, delay_s=max(0.0, job.delay_s - waited_s)) for job in (_job_in(stored[one]) for one in data_ids)
    ]
    if (holder_id := replacing.push(store, jobs).ids[0]) == jobs[0].id:
        return True
    newer = store.job(_watched(holder_id, jobs))
    return newer is not None and _waits(newer)


def _job_in(entry: KvEntry) -> NewJob:
    try:
        return job_in(decode(entry.data, max_bytes=_MAX_BYTES)[0])
    except (TypeError, LookupError, ValueError) as error:
        raise CodecError(f"it can't be read from the store: {error!r}", cause=error) from error


def _drop(store: JobStore, epoch: Epoch, entry_ids: Iterable[str], followers: Mapping[str, Follower]) -> None:
    for part in in_parts(sorted(entry_ids), _PAGE):
        drops = [Drop(DATA, data_id) for entry_id in part for data_id in _data_ids(entry_id, followers[entry_id])]
        store.apply_changes([Change([*drops, *(Drop(FOLLOWER, entry_id) for entry_id in part)])], epoch)
