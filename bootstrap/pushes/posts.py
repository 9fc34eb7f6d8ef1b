"""The write path of a message for an inbox."""

from __future__ import annotations

import secrets
import threading
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from callboard.core import tags
from callboard.core.checks import text
from callboard.core.codec import SEALED
from callboard.core.durable import inbox as inboxes
from callboard.core.durable.events import event_id
from callboard.core.durable.inbox import SHARDS, Head, Inbox, ask_job, ask_messages, put_job
from callboard.core.durable.restarts import job_like, job_of
from callboard.core.durable.wakeups import WakeSnapshot, wake_up
from callboard.core.errors import Conflict, InvalidArgument, NotFound, QueueFull, UsageError
from callboard.core.execution.result import LARGE_MAX_BYTES, encode_result
from callboard.core.execution.run_entries import TOPIC
from callboard.core.kv.compare_and_set import TRIES_MAX
from callboard.core.kv.kinds import INBOX
from callboard.core.kv.values import ABSENT, ByIds, Change, Drop, Expect, InList, KvEntry, Put, Sweep
from callboard.core.lifecycle import LIVE
from callboard.core.limits.stored_admission import HOLDS
from callboard.core.records import JobState
from callboard.core.scheduling.debounce import REQUEST, REQUEST_TTL_MS, WAIT_LIST, find_job
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.storage.key_lists import serial_key, tenant_and_keys
from callboard.pushes.job_template import refuse_on_duplicate

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.durable.inbox import Waiter
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, NewJob

_EXPIRED_MAX: Final = 20
_OTHER_KEY: Final = (
    "the message was not posted, as its job could not read it: this process has another payload key "
    "than the job was pushed with, or only one of the two has a key (CALLBOARD_PAYLOAD_KEY)"
)


class _Sender(threading.local):
    """The shard of a thread. It changes when another sender uses it, so concurrent senders soon have one each."""

    shard = 0


_sender: Final = _Sender()


def post(store: JobStore, to: str | NewJob, value: object, post_id: str | None, *, dry_run: bool = False) -> str:
    """See `Queue.post`. A dry run raises the same errors, and writes nothing."""
    data = check_post(to, value, post_id)
    to = inboxes.addressee(store, to) if isinstance(to, str) else to
    message = _Post(store, to, data, post_id, dry_run=dry_run)
    for _ in range(TRIES_MAX):
        if reader := message.attempt():
            return reader
    raise Conflict(f"other writes came first {TRIES_MAX} times, and the message was not posted: try again")


def check_post(to: str | NewJob, value: object, post_id: str | None) -> bytes:
    """Validate a post without reading the store, and return its encoded value. Raises InvalidArgument."""
    data = encode_result(value, "the message")
    encode_result([value], "the message", LARGE_MAX_BYTES)  # `take_many` nests it once more
    if post_id is not None:
        text(post_id, "a message's id")
    if not isinstance(to, str):
        _inbox_id_of_reader(to)
    return data


def _inbox_id_of_reader(job: NewJob) -> str:
    if (key := serial_key(job.key_spec)) is None:
        raise InvalidArgument(
            f"job {job.name!r} has no serial key for an inbox to belong to: give it one, as in "
            '@callboard.job(serial="cart:{user}"), or push it and post to its id'
        )
    if job.unique is not None or job.at_most_once:
        raise InvalidArgument(
            f"job {job.name!r} can't read a key's inbox with unique= or at_most_once=: a key has one "
            "reader anyway, which runs again after each wait; leave the option out"
        )
    if job.on_duplicate == "raise":
        raise refuse_on_duplicate(job.name, "in a post")
    return inboxes.inbox_id_of_key(key)


def _check_tenant(head: Head | None, to: str | NewJob) -> None:
    if head and not isinstance(to, str) and tenant_and_keys(head.key_spec)[0] != tenant_and_keys(to.key_spec)[0]:
        raise Conflict(
            f"the message was not posted: another tenant's job reads the inbox of "
            f"{serial_key(to.key_spec)!r}; make the tenant a part of the key"
        )


def _joined(change: Change, more: Change) -> Change:
    return more._replace(
        writes=[*change.writes, *more.writes], expects=[*change.expects, *more.expects], notify=change.notify
    )


class _Post:
    """One message on its way."""

    def __init__(self, store: JobStore, to: str | NewJob, data: bytes, post_id: str | None, *, dry_run: bool) -> None:
        self._store, self._to, self._data, self._post_id = store, to, data, post_id
        self._inbox_id = inboxes.inbox_id_in(to) if isinstance(to, str) else _inbox_id_of_reader(to)
        self._dry_run = dry_run
        self._nonce = secrets.token_hex(12)
        self._counts: dict[str, int] | None = None  # at the last attempt

    def attempt(self) -> str:
        """Return the reader's id, or an empty string if another write came first."""
        store, inbox_id, to = self._store, self._inbox_id, self._to
        request = [] if self._post_id is None else [event_id("post", f"{inbox_id} {self._post_id}")]
        asks = (ByIds(REQUEST, request), InList(REQUEST, limit=_EXPIRED_MAX, last=None)) if request else ()
        found = store.read_entries([InList(INBOX, inbox_id), ask_job(inbox_id), *asks])
        entries, stored, earlier, expired = (*found.entries, (), ())[:4]
        inbox, message_id = Inbox(inbox_id, entries), f"{inbox_id} {found.now_ms} {self._nonce}"
        head = inbox.head or Head("", first_message=self._nonce)
        _check_tenant(inbox.head, to)
        if earlier and earlier[0].position > found.now_ms:
            origin = earlier[0].data.decode(errors="replace")
            if inbox.is_of_key:
                return self._first_reader(head, origin)
            if origin == head.first_message:
                return head.reader or origin
        if stored and stored[0].data.startswith(SEALED):
            raise UsageError(_OTHER_KEY)
        state = store.job_states([head.reader]).get(head.reader) if head.reader else None
        if isinstance(to, str):
            reader, more = to, Change() if to == head.reader and state in LIVE else self._open(inbox, to, state)
        else:
            more = self._for_key(inbox, to, state, stored, message_id)
            reader = more.jobs[0].id if more.jobs else head.reader
        if self._inbox_id != inbox_id:
            return ""
        self._check_room(inbox, reader)
        change, waiter = inbox.post(message_id, self._data, self._shard(inbox), is_retry=self._counts is not None)
        self._counts = inbox.counts
        for entry_id in request:
            origin = reader if inbox.is_of_key else head.first_message
            put = Put(REQUEST, entry_id, origin.encode(), position=found.now_ms + REQUEST_TTL_MS)
            change = _joined(
                change,
                Change(
                    [*(Sweep(REQUEST, last=one.position) for one in expired[-1:]), put],
                    [Expect(REQUEST, entry_id, earlier[0].version if earlier else ABSENT)],
                ),
            )
        seen = WakeSnapshot(found.now_ms, {} if state is None else {head.reader: state}, ())
        return reader if self._dry_run or self._write(_joined(change, more), waiter, seen) else ""

    def _first_reader(self, head: Head, origin: str) -> str:
        """Return the reader that the first post returned, since a query finds the reply from there, if that is kept."""
        if head.reader in ("", origin):
            return origin
        first = self._store.job(origin)
        is_kept = first is not None and first.state is not JobState.FORGOTTEN
        is_own = first is not None and tenant_and_keys(first.key_spec)[0] == tenant_and_keys(head.key_spec)[0]
        return origin if is_kept and is_own else head.reader

    def _shard(self, inbox: Inbox) -> int:
        """Return the thread's shard. If another post came first there, move to one that was idle meanwhile."""
        if self._counts is not None:
            idle = [
                n for n in range(SHARDS) if inbox.counts.get(own := f"{inbox.inbox_id} {n}") == self._counts.get(own)
            ]
            _sender.shard = _sender.shard if _sender.shard in idle else secrets.choice(idle or range(SHARDS))
        return _sender.shard

    def _open(self, inbox: Inbox, job_id: str, state: JobState | None) -> Change:
        """Return the change that makes a job its inbox's reader, unless another one is live."""
        job = self._live_job(job_id)
        self._inbox_id = inbox_id = inboxes.inbox_id_of(job_id, serial_key(job.key_spec))
        return (
            Change()
            if state in LIVE
            else inbox.open(job_id, None if inbox_id == job_id else job_like(job), self._nonce)
        )

    def _live_job(self, job_id: str) -> JobRecord:
        job = find_job(self._store, job_id) or job_of(self._store, job_id)  # the latter raises NotFound
        if job.name == FLOW_NAME:
            raise InvalidArgument(f"{job_id} is a workflow, which has no inbox: post to one of its jobs", job_id)
        if job.state not in LIVE or job.list_name == WAIT_LIST:
            why = "is still being debounced" if job.state in LIVE else f"has ended ({job.state.name.lower()})"
            raise NotFound(f"the message was not posted: job {job_id} {why}", job_id)
        if job.body.startswith(SEALED):
            raise UsageError(_OTHER_KEY)
        return job

    def _for_key(
        self, inbox: Inbox, job: NewJob, state: JobState | None, stored: Sequence[KvEntry], message_id: str
    ) -> Change:
        """Return the change that stores the next reader, and pushes it unless the last one is live."""
        inbox_id, put = inbox.inbox_id, put_job(inbox.inbox_id, job)
        if state in LIVE:
            return Change([] if stored and stored[0].data == put.data else [put])
        oldest = self._store.read_entries([ask_messages(inbox_id, 1)]).entries[0] if inbox.head else ()
        reader = replace(job, id=inboxes.reader_id(inbox_id, self._nonce))
        if not self._dry_run:
            tags.index(self._store, [reader])
        return _joined(Change([put]), inbox.start_reader(reader, oldest[0].id if oldest else message_id, state))

    def _check_room(self, inbox: Inbox, reader: str) -> None:
        """Raise QueueFull, or else renew the inbox's floor if that is too old to show that there is room."""
        if inbox.posted - inbox.floor >= inboxes.MESSAGES_MAX:
            (oldest,) = self._store.read_entries([ask_messages(inbox.inbox_id, 1)]).entries
            inbox.floor = max(inbox.floor, oldest[0].position - 1 if oldest else inbox.posted)
        if inbox.posted - inbox.floor >= inboxes.MESSAGES_MAX:
            raise QueueFull(
                f"the message was not posted: {inboxes.MESSAGES_MAX:,} wait for job {reader}; post again "
                "when it has taken some (`callboard why` says what it is doing)",
                reader,
            )

    def _write(self, change: Change, waiter: Waiter | None, seen: WakeSnapshot) -> bool:
        """Write the post. A job that is fully asleep is woken in the same transaction, without the leader."""
        changes = [change]
        if (
            waiter is not None
            and not getattr(self._store, "is_stand_in", False)
            and (wake := wake_up(KvEntry(waiter.job_id, waiter.awaits_version, "", 0, b""), seen))
        ):
            unless_admitted = [*change.expects, Expect(HOLDS, waiter.job_id, ABSENT)]
            changes.append(_joined(Change([Drop(*waiter.request()[:2])], unless_admitted), wake))
        is_posted, *is_woken = self._store.apply_changes(changes, durable=True).done
        if is_posted and waiter is not None and not any(is_woken):
            self._store.notify(TOPIC)
        return is_posted
