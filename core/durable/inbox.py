"""The stored inbox of a job or a serial key. `docs/internals/durable.md` has the rules.

Its entries are in one list, the `inbox_id`: the job's id, or a digest of the key, which its readers' ids contain.
"""

from __future__ import annotations

import re
from dataclasses import replace
from hashlib import sha256
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.codec import FRAME_MAX_BYTES, decode, decode_or_none, encode
from callboard.core.durable.children import only_job_of
from callboard.core.durable.events import WakeRequest, put_call
from callboard.core.durable.history_format import TAKE
from callboard.core.errors import CodecError
from callboard.core.kv.kinds import INBOX, MAIL
from callboard.core.kv.store import scan
from callboard.core.kv.values import ABSENT, NUMBER_MAX, ByIds, Change, Drop, Expect, InList, Put, Sweep
from callboard.core.records import JobState
from callboard.core.scheduling.cron_format import job_data, job_in
from callboard.core.storage.ids import CHILD
from callboard.core.storage.job_states import IDS_MAX
from callboard.core.storage.key_lists import is_of_tenant, spec_of

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import KvEntry
    from callboard.core.ports import JobStore
    from callboard.core.records import NewJob

MESSAGES_MAX: Final = 10_000
SHARDS: Final = 16
READER: Final = "inbox."
"""The id prefix of a key's readers."""
_READER_ID: Final = re.compile(r"inbox\.([0-9a-f]{24})\.[0-9a-f]{16}")
_OF_KEY: Final = "~"  # no job's id begins with it
BY_QUEUE: Final = "~ "
"""The prefix of a queue's list of the keys' inboxes, and of the ids in it."""
_JOB_POSITION: Final = NUMBER_MAX >> 1
_JOB_MAX_BYTES: Final = 2 * FRAME_MAX_BYTES
_PURGED_AT_ONCE: Final = 100
_DELAY_MAX_S: Final = 3_600


class Head(NamedTuple):
    """The reader of an inbox.

    Attributes:
        key_spec: That of a key's reader, which has its tenant.
        first_message: The oldest message when a key's reader was pushed. For a job's inbox, a value that no earlier
            job with its id had.
        idle: The number of readers in a row that have ended without taking or continuing.
    """

    reader: str
    key_spec: bytes = b""
    first_message: str = ""
    idle: int = 0
    continues: bool = False


class Waiter(NamedTuple):
    """A job that sleeps in a take until `wake_at` messages were posted in all."""

    job_id: str
    name: str
    wake_at: int
    awaits_version: int

    def request(self) -> Put:
        """Return the write of its wake-up request."""
        return put_call(WakeRequest(self.job_id, TAKE + self.name))


def _digest(text: str) -> str:
    return sha256(text.encode(errors="surrogatepass")).hexdigest()[:24]


def inbox_id_of_key(key: str) -> str:
    """Return the inbox id of a serial key."""
    return _OF_KEY + _digest(key)


def inbox_id_in(job_id: str) -> str:
    """Return the inbox id that an id names. Anyone may choose an id, so only `inbox_id_of` entitles its job to that."""
    return _OF_KEY + found[1] if (found := _READER_ID.fullmatch(job_id)) else job_id


def inbox_id_of(job_id: str, key: str | None) -> str:
    """Return the inbox id from which a job with this serial key takes."""
    return inbox_id if key and (inbox_id := inbox_id_of_key(key)) == inbox_id_in(job_id) else job_id


def addressee(store: JobStore, job_id: str) -> str:
    """Return the job that an id means. A child's id is that of the workflow that wraps it."""
    return only if job_id.startswith(CHILD) and store.job_states([only := only_job_of(job_id)]) else job_id


def reader_id(inbox_id: str, seed: str) -> str:
    """Return the id of a reader of a key's inbox id."""
    return f"{READER}{inbox_id.removeprefix(_OF_KEY)}.{_digest(seed)[:16]}"


def ask_messages(inbox_id: str, limit: int) -> InList:
    """Return the query for the oldest messages."""
    return InList(MAIL, inbox_id, limit, last=_JOB_POSITION - 1)


def posted_ms(message: KvEntry) -> int:
    """Return the time of a message's post, which follows the inbox id in its id."""
    digits = message.id.removeprefix(f"{message.list_name} ").partition(" ")[0]
    return int(digits) if digits.isdecimal() else 0


def put_job(inbox_id: str, job: NewJob | None) -> Put:
    """Return the write of the next reader. Without one, the entry only shows who has the payload key."""
    fields = job and job_data(replace(job, id=""))
    return Put(MAIL, inbox_id, encode(fields, max_bytes=_JOB_MAX_BYTES, flat=True), inbox_id, _JOB_POSITION)


def stored_job(entries: Sequence[KvEntry]) -> NewJob:
    """Decode what `put_job` wrote for a key. Raises CodecError."""
    try:
        return job_in(decode(entries[0].data, max_bytes=_JOB_MAX_BYTES))
    except (TypeError, LookupError, ValueError) as error:
        raise CodecError(f"the inbox's next reader can't be read: {error}", cause=error) from error


class Inbox:
    """The `inbox` entries of an inbox id, as they were read.

    Attributes:
        posted: The number of messages ever posted, which is the sum of its shards.
        floor: A number of messages that are known to be taken.
    """

    def __init__(self, inbox_id: str, entries: Sequence[KvEntry] = ()) -> None:
        self.inbox_id, self.waiter_id, self.is_of_key = inbox_id, f"{inbox_id} waiter", inbox_id.startswith(_OF_KEY)
        self.versions = {entry.id: entry.version for entry in entries if entry.id != self.waiter_id}
        self.head: Head | None = None
        self.waiter: Waiter | None = None
        self.counts, self.floor = dict[str, int](), 0
        for entry in entries:
            match decode_or_none(entry.data):
                case [int(count), int(floor), *_]:
                    self.counts[entry.id], self.floor = count, max(self.floor, floor)
                case [str(reader), bytes(key_spec), str(first), int(idle), bool(continues), *_]:
                    self.head = Head(reader, key_spec, first, idle, continues)
                case [str(job_id), str(name), int(wake_at), int(version), *_]:
                    self.waiter = Waiter(job_id, name, wake_at, version)
                case _:  # the next post or take replaces it
                    pass
        self.posted = sum(self.counts.values())

    @property
    def topic(self) -> str:
        """The topic of its posts, which it shares with others so that their number is bounded."""
        return f"inbox-{_digest(self.inbox_id)[:2]}"

    def unchanged(self, *ids: str) -> list[Expect]:
        """Return the conditions that these entries are as they were read."""
        return [Expect(INBOX, one, self.versions.get(one, ABSENT)) for one in ids]

    def put(self, entry_id: str, fields: Sequence[object] | None = None) -> Put:
        """Return the write of an entry. Without fields it only gets a new version, so that posts in flight retry."""
        return Put(INBOX, entry_id, None if fields is None else encode(list(fields)), self.inbox_id)

    def _put_head(self, head: Head) -> list[Put | Drop]:
        if not self.is_of_key:
            return [self.put(self.inbox_id, head)]
        listed = Put(
            INBOX,
            BY_QUEUE + self.inbox_id,
            head.key_spec,
            BY_QUEUE + spec_of(head.key_spec).queue,
            int(_digest(self.inbox_id)[:12], 16),
        )
        return [self.put(self.inbox_id, head), listed]

    def lock(self) -> Change:
        """Return a change that locks the head and all shards in the senders' order, and holds if there are none."""
        return Change(
            expects=[
                Expect(INBOX, one, ABSENT)
                for one in (self.inbox_id, *(f"{self.inbox_id} {shard}" for shard in range(SHARDS)))
            ]
        )

    def open(self, job_id: str, successor: NewJob | None, nonce: str) -> Change:
        """Return the change that makes an existing job the reader. `successor` is its copy, if it reads for a key."""
        head = self._put_head(Head(job_id, (successor.key_spec or b"") if successor else b"", nonce))
        return Change(
            head if self.head else [*head, put_job(self.inbox_id, successor)],
            self.unchanged(self.inbox_id),
            owner=job_id,
        )

    def post(self, message_id: str, data: bytes, shard: int, *, is_retry: bool = False) -> tuple[Change, Waiter | None]:
        """Return the change that appends a message, and the job that it wakes."""
        number, own, waiter = self.posted + 1, f"{self.inbox_id} {shard}", self.waiter
        others = [] if own in self.versions else [self.inbox_id]
        missing = NUMBER_MAX if waiter is None else waiter.wake_at - number
        woken = waiter if missing <= SHARDS * is_retry or self.head is None else None
        if woken is None and missing <= SHARDS:  # else posts in flight may reach the count unnoticed
            others = list(self.versions.keys() - {own})
        writes: list[Put | Drop] = [
            Put(MAIL, message_id, data, self.inbox_id, number),
            *map(self.put, others),
            self.put(own, [self.counts.get(own, 0) + 1, self.floor]),
        ]
        if woken is not None:
            writes += [woken.request(), Drop(INBOX, self.waiter_id)]
        return Change(writes, self.unchanged(own, *others), notify=[self.topic] if waiter is None else []), woken

    def continues(self, state: JobState | None) -> bool:
        """Return True if the reader, which has ended in this state, has asked for a successor."""
        return self.head is not None and self.head.continues and state not in (JobState.FAILED, JobState.CANCELLED)

    def start_reader(self, job: NewJob, first_message: str, state: JobState | None) -> Change:
        """Return the change that pushes a reader. `state` is that of the last one, which has ended."""
        last = self.head or Head("")
        idle = last.idle + 1 if last.first_message == first_message and not self.continues(state) else 0
        if idle > 0:
            job = replace(job, delay_s=max(job.delay_s, min(2.0 ** min(idle - 1, 20), _DELAY_MAX_S)))
        writes = self._put_head(Head(job.id, job.key_spec or b"", first_message, idle))
        if self.waiter is not None and self.waiter.job_id == last.reader:
            writes.append(Drop(INBOX, self.waiter_id))
        return Change(writes, self.unchanged(self.inbox_id), jobs=[job])

    def close(self) -> Change:
        """Return the change that deletes the inbox, unless a message has come. A retried reader opens it again."""
        waiter, reader = self.waiter, self.head and self.head.reader
        wake = [waiter.request()] if waiter is not None and waiter.job_id != reader else []
        return Change(
            [Sweep(INBOX, self.inbox_id), Sweep(MAIL, self.inbox_id), Drop(INBOX, BY_QUEUE + self.inbox_id), *wake],
            self.unchanged(self.inbox_id, *self.versions),
        )


def key_inboxes(store: KvStore) -> Iterator[tuple[str, Head]]:
    """Yield the inbox id and the head of each key's inbox, some perhaps twice."""
    return (
        (entry.list_name, head)
        for page in scan(store, INBOX, IDS_MAX)
        for entry in page
        if (head := Inbox(entry.list_name, [entry]).head) is not None and head.key_spec
    )


def clear(store: KvStore, inbox_id: str) -> bool:
    """Delete an inbox's messages, and return False if it does not exist. The rest goes when its reader has ended."""
    sweep = Change([Sweep(MAIL, inbox_id, _JOB_POSITION - 1)])
    return not store.apply_changes([Inbox(inbox_id).lock(), sweep], durable=True).done[0]


def delete(store: KvStore, inbox_id: str) -> None:
    """Delete an inbox whose reader is being erased."""
    store.apply_changes([Inbox(inbox_id).lock(), Change(Inbox(inbox_id).close().writes)])


def purge(store: KvStore, queue: str, tenant: str | None, until_ms: int | None = None) -> None:
    """Delete the messages for the readers in a queue, or for a tenant's. Otherwise they would start new readers.

    Messages that were posted after `until_ms` stay.
    """
    first = 0
    while page := store.read_entries([InList(INBOX, BY_QUEUE + queue, IDS_MAX, first)]).entries[0]:
        first = page[-1].position + 1
        if sweeps := [
            _sweep_messages(store, one.id.removeprefix(BY_QUEUE), until_ms)
            for one in page
            if tenant is None or is_of_tenant(one.data, tenant)
        ]:
            store.apply_changes([Change(sweeps)])


def _sweep_messages(store: KvStore, inbox_id: str, until_ms: int | None) -> Sweep:
    """Return the deletion of an inbox's messages before the first that was posted after `until_ms`."""
    if until_ms is None:
        return Sweep(MAIL, inbox_id, _JOB_POSITION - 1)
    first = 0
    while page := store.read_entries([InList(MAIL, inbox_id, _PURGED_AT_ONCE, first, _JOB_POSITION - 1)]).entries[0]:
        if newer := [one.position for one in page if posted_ms(one) > until_ms]:
            return Sweep(MAIL, inbox_id, newer[0] - 1)
        first = page[-1].position + 1
    return Sweep(MAIL, inbox_id, first - 1)


def ask_job(inbox_id: str) -> ByIds:
    """Return the query for what `put_job` wrote."""
    return ByIds(MAIL, [inbox_id])
