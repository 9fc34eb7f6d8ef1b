"""`queue.query`: the wait for a value that a job publishes."""

from __future__ import annotations

import math
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

from callboard.core.durable.inbox import Inbox, ask_messages, inbox_id_of
from callboard.core.durable.published import last_publisher, read_value, value_name
from callboard.core.errors import NotFound, StoreUnavailable
from callboard.core.kv.kinds import INBOX
from callboard.core.kv.values import InList
from callboard.core.leader.stored_holds import read_holds
from callboard.core.lifecycle import LIVE
from callboard.core.records import JobState
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.storage.key_lists import serial_key, tenant_and_keys
from callboard.reads.results import POLL_S, returned_by

if TYPE_CHECKING:
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord

_FIRST_POLL_S: Final = 0.02
_POLL_GROWTH: Final = 1.25


class Query:
    """An `AwaitedStep` for a published value."""

    def __init__(self, store: JobStore, job_id: str, name: str) -> None:
        """Validate the name without reading the store. Raises InvalidArgument."""
        self._store, self._job_id, self._name = store, job_id, value_name(name)
        self.goal = f"published {name!r}"
        self.value: Any = None
        self.poll_s = math.inf

    def peek(self) -> bool:
        """Read the value once. A wait also needs a subscription and the job's record, and retries in an outage."""
        with suppress(StoreUnavailable):
            return self._read(self._job_id)
        return False

    def _read(self, job_id: str) -> bool:
        found = read_value(self._store, job_id, self._name)
        self.value = found.get(self._name)
        return bool(found)

    def is_there(self, record: JobRecord) -> bool:
        """Read the value. Raises JobFailed or NotFound if the job has ended without it."""
        if record.name == FLOW_NAME:
            raise NotFound(
                f"{record.id} is a workflow, which publishes nothing: query its job {record.id}~STEP", record.id
            )
        if (is_found := self._read(record.id)) or record.state in LIVE:
            return is_found
        if (inbox_id := inbox_id_of(record.id, serial_key(record.key_spec))) != record.id:
            # First: a reader stores its values before it ends or sleeps.
            may_come = self._may_come_later(inbox_id, record)
            if (is_found := self._read_later(inbox_id, record)) or may_come:
                self.poll_s = _FIRST_POLL_S if math.isinf(self.poll_s) else min(POLL_S, self.poll_s * _POLL_GROWTH)
                return is_found
        if record.state is not JobState.COMPLETED:
            returned_by(self._store, record)
        raise NotFound(
            f"job {record.id} ({record.name}) has completed, and has not {self.goal}: `callboard job "
            f"{record.id}` shows its values",
            record.id,
        )

    def _read_later(self, inbox_id: str, ended: JobRecord) -> bool:
        """Read the value from a later reader, which may have taken the message that was posted to this one."""
        publisher = last_publisher(self._store, inbox_id, self._name)
        later = None if publisher is None else self._store.job(publisher)
        return later is not None and _succeeds(self._store, later, ended) and self._read(later.id)

    def _may_come_later(self, inbox_id: str, ended: JobRecord) -> bool:
        """Return True if a later reader is live or will start."""
        messages, entries = self._store.read_entries([ask_messages(inbox_id, 1), InList(INBOX, inbox_id)]).entries
        inbox = Inbox(inbox_id, entries)
        if inbox.head is None or tenant_and_keys(inbox.head.key_spec)[0] != tenant_and_keys(ended.key_spec)[0]:
            return False
        if messages:
            return True
        if ended.state is not JobState.COMPLETED and inbox.waiter is not None:
            return False  # all other messages are handled, so the sender's is among those that the failed one keeps
        state = self._store.job_states([inbox.head.reader]).get(inbox.head.reader)
        return state in LIVE or inbox.continues(state)


def _succeeds(store: JobStore, later: JobRecord, ended: JobRecord) -> bool:
    """Return True for a later reader of the same function and tenant, which are what a token is limited to."""
    return (
        (later.pushed_ms, later.token or (0, 0)) > (ended.pushed_ms, ended.token or (0, 0))
        and tenant_and_keys(later.key_spec)[0] == tenant_and_keys(ended.key_spec)[0]
        and _is_same_function(store, later.name.partition("@")[0], ended.name.partition("@")[0])
    )


def _is_same_function(store: JobStore, name: str, other: str) -> bool:
    """Return True for equal names, and for two that the nodes know as those of one renamed job."""
    return name == other or read_holds(store).covers(name, other)
