"""The one view of an inbox, for `queue.inbox`, `callboard job`, `why`, the dashboard and the HTTP API."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from callboard.core.durable.inbox import Inbox, ask_messages, inbox_id_of
from callboard.core.errors import CodecError, ResultLost
from callboard.core.execution.result import decode_result
from callboard.core.kv.kinds import AWAITS, INBOX
from callboard.core.kv.values import ByIds, InList
from callboard.core.lifecycle import LIVE
from callboard.core.storage.key_lists import serial_key

if TYPE_CHECKING:
    from callboard.core.kv.store import KvStore
    from callboard.core.records import JobRecord


@dataclass(frozen=True, slots=True)
class InboxView:
    """The messages that a job has not taken, as returned by `Queue.inbox`.

    Attributes:
        count: Their number. Beyond the limit of `messages`, it may be off by a few.
        messages: The oldest ones, in their order.
        left_over: True if the job has ended, and no other job will take them.
        summary: All that in words; empty if there are none.
        unreadable: Why `messages` can't be read, such as a missing payload key; otherwise empty.
    """

    count: int = 0
    messages: list[Any] = field(default_factory=list[Any], repr=False)
    left_over: bool = False
    summary: str = ""
    unreadable: str = ""


def read_inbox(store: KvStore, job: JobRecord, limit: int = 20) -> InboxView:
    """Read a job's inbox. A reader that has a successor has none."""
    inbox_id = inbox_id_of(job.id, serial_key(job.key_spec))
    queries = ask_messages(inbox_id, limit + 1), InList(INBOX, inbox_id), ByIds(AWAITS, [job.id])
    messages, entries, awaits = store.read_entries(queries).entries
    inbox, is_live = Inbox(inbox_id, entries), job.state in LIVE
    if not messages or inbox.head is None or not (is_live or inbox.head.reader == job.id):
        return InboxView()
    count = len(messages) if len(messages) <= limit else max(len(messages), inbox.posted - messages[0].position + 1)
    where = "in its inbox" if is_live else "waiting for the next reader" if inbox.is_of_key else "left over"
    summary = f"{count:,} {'message is' if count == 1 else 'messages are'} {where}"
    if (
        is_live
        and inbox.waiter is not None
        and (missing := inbox.waiter.wake_at - inbox.posted) > 0
        and any(one.version == inbox.waiter.awaits_version for one in awaits)
    ):  # else that take is over
        summary += f", of {count + missing:,} that it waits for"
    if inbox.head.idle and is_live and job.token is None:
        summary += f"; its start is delayed, as {inbox.head.idle:,} reader(s) in a row ended without taking one"
    try:
        values, unreadable = [decode_result(one.data) for one in messages[:limit]], ""
    except (CodecError, ResultLost) as error:
        values, unreadable = [], error.message
    return InboxView(count, values, not (is_live or inbox.is_of_key), summary, unreadable)
