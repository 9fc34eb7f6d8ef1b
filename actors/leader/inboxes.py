"""The leader's part of inboxes: when a key's reader has ended, it pushes the next one or deletes the inbox."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Final

from callboard.actors.framework.base import DISPATCHER
from callboard.core import tags
from callboard.core.durable.events import WakeRequest, call_in, put_call
from callboard.core.durable.inbox import (
    BY_QUEUE,
    READER,
    Inbox,
    ask_job,
    ask_messages,
    inbox_id_in,
    put_job,
    reader_id,
    stored_job,
)
from callboard.core.errors import CodecError, QueueFull
from callboard.core.execution.run_entries import TOPIC
from callboard.core.kv.kinds import INBOX, MAIL
from callboard.core.kv.values import Change, Cursor, Expect, InList, Scan
from callboard.core.lifecycle import FINISHED, LIVE
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.job_states import in_parts, states_of

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.actors.framework.base import Parts
    from callboard.actors.leader.sagas import Logged
    from callboard.core.ports import JobStore
    from callboard.core.records import Epoch, FlowChanges

_BATCH: Final = 20
_RETRY_MS: Final = 10_000
_ENDED_READER: Final = LIMITED + READER


def inboxes_to_check(found: FlowChanges) -> list[str]:
    """Return the inboxes whose readers have ended, and those whose postponed check is due."""
    ids = [
        one.job_id.removeprefix(LIMITED)
        for one in found.feed
        if one.job_id.startswith(_ENDED_READER) and one.state not in LIVE
    ]
    ids += [
        call.mailbox_id
        for entry in found.calls
        if entry.id.startswith(READER)
        and entry.position <= found.now_ms
        and (call := call_in(entry)) is not None
        and not call.name
    ]
    return sorted(set(map(inbox_id_in, ids)))


def check_inboxes(store: JobStore, epoch: Epoch, inbox_ids: Sequence[str]) -> tuple[int, list[Logged]]:
    """Act on those of these inboxes whose reader has ended. Return how many were changed, and the events to log."""
    changed = 0
    errors = dict[str, str]()
    for part in in_parts(inbox_ids, _BATCH):
        changed += _apply(store, epoch, _decide(store, part, errors), errors)
    if errors:
        later = [put_call(WakeRequest(reader, ""), _RETRY_MS * bool(error)) for reader, error in errors.items()]
        store.apply_changes([Change(later, notify=[TOPIC])], epoch)
    return changed, [
        ("dispatcher.reader_delayed", {"job": reader, "error": error}) for reader, error in errors.items() if error
    ]


def _decide(store: JobStore, inbox_ids: Sequence[str], errors: dict[str, str]) -> dict[str, Change]:
    """Return the changes by reader. The messages are read last, when their reader can take no more."""
    lists = store.read_entries([InList(INBOX, inbox_id) for inbox_id in inbox_ids]).entries
    inboxes = {
        one.head.reader if one.head else one.inbox_id: one
        for one in map(Inbox, inbox_ids, lists, strict=False)
        if one.versions or one.waiter
    }
    states = states_of(store, list(inboxes))
    ended = {
        reader: one
        for reader, one in inboxes.items()
        if states.get(reader) not in (LIVE if one.is_of_key else LIVE | FINISHED)
    }
    asks = [ask for one in ended.values() for ask in (ask_messages(one.inbox_id, 1), ask_job(one.inbox_id))]
    found = store.read_entries(asks).entries if asks else ()
    changes = dict[str, Change]()
    for (reader, inbox), oldest, stored in zip(ended.items(), found[::2], found[1::2], strict=True):
        if not (inbox.is_of_key and (oldest or inbox.continues(states.get(reader)))):
            changes[reader] = inbox.close()
            continue
        try:
            job = replace(
                stored_job(stored), id=reader_id(inbox.inbox_id, f"{reader} {inbox.versions.get(inbox.inbox_id)}")
            )
        except CodecError as error:
            errors[reader] = error.message
        else:
            start = inbox.start_reader(job, oldest[0].id if oldest else "", states.get(reader))
            # Written with each reader, so that it keeps no old payload key in use. A post may have named another job.
            changes[reader] = start._replace(
                writes=[*start.writes, put_job(inbox.inbox_id, job)],
                expects=[*start.expects, Expect(MAIL, inbox.inbox_id, stored[0].version)],
            )
    tags.index(store, [job for change in changes.values() for job in change.jobs])
    return changes


def _apply(store: JobStore, epoch: Epoch, changes: Mapping[str, Change], errors: dict[str, str]) -> int:
    """Return the number of changes applied. One that a post has overtaken gets an empty error."""
    try:
        done = store.apply_changes(list(changes.values()), epoch).done if changes else ()
    except QueueFull as error:
        if len(changes) > 1:
            return sum(_apply(store, epoch, {reader: change}, errors) for reader, change in changes.items())
        errors.update(dict.fromkeys(changes, error.message))
        return 0
    errors.update((reader, "") for reader, is_done in zip(changes, done, strict=True) if not is_done)
    return sum(done)


class InboxSweep:
    """The search for stored inboxes whose job has ended or was pruned, with no check left in the change feed."""

    def __init__(self, parts: Parts) -> None:
        self._parts = parts
        self._cursor: Cursor | None = None

    def check(self, epoch: Epoch) -> tuple[bool, bool]:
        """Check a page. Return whether more follow, and whether it had such an inbox. Store errors propagate."""
        found = self._parts.store.read_entries([Scan(INBOX, _BATCH, self._cursor)])
        self._cursor = found.cursor
        inbox_ids = {
            one.id.removeprefix(BY_QUEUE) if one.id.startswith(BY_QUEUE) else one.list_name for one in found.entries[0]
        }
        changed, logged = check_inboxes(self._parts.store, epoch, sorted(inbox_ids))
        for event, fields in logged:
            self._parts.emit(DISPATCHER, event, **fields)
        return found.cursor is not None, changed > 0
