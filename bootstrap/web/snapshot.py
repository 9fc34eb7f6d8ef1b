"""What all pages are drawn of: the cluster at one moment, and its last hour."""

from __future__ import annotations

import threading
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from callboard.core.monitoring.minutes import MINUTE_MS, History
from callboard.core.text.printable import span
from callboard.web.failed import PAST_MINUTES, Failures
from callboard.web.redaction import NodeNames
from callboard.web.stream_tail import StreamTails

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.client import Client
    from callboard.core.ports import JobStore
    from callboard.core.records import DueTime, MinuteEntry, ScheduleRow
    from callboard.status import QueueView, Status
    from callboard.web.failed import Failed

DUE_MAX: Final = 500
"""Delayed jobs whose instants are shown."""
_LATE_MINUTES: Final = 3
"""A minute's notes come when it is over; so old ones may still change."""


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The cluster at one moment.

    Attributes:
        now_ms: the store's clock.
        history: the last hour's whole minutes.
        first_ms: since when the job waits for a slot or a limit that has done so longest in its queue, counted within
            its opening hours.
        due: the next delayed jobs.
    """

    now_ms: int
    status: Status
    history: History
    schedules: tuple[ScheduleRow, ...]
    first_ms: Mapping[str, int]
    due: tuple[DueTime, ...]
    failed: Failed

    def age(self, since_ms: int | None) -> str:
        """How long ago that was; empty where it is not known."""
        return "" if since_ms is None else span(max(0, self.now_ms - since_ms))

    def queue(self, name: str) -> QueueView | None:
        """A queue that the store or a node knows."""
        return next((queue for queue in self.status.queues if queue.queue == name), None)


class Past:
    """The notes of the last hour: those of minutes that are long over are read once."""

    def __init__(self) -> None:
        """Nothing was read yet."""
        self._lock = threading.Lock()
        self._notes: dict[tuple[int, str], MinuteEntry] = {}
        self._until = 0

    def read(self, store: JobStore, now_ms: int) -> History:
        """The minutes before this one."""
        last = now_ms // MINUTE_MS - 1
        first = last - PAST_MINUTES + 1
        with self._lock:
            known = self._until if first <= self._until <= last else first
            for note in store.minutes(max(first, known - _LATE_MINUTES), last):
                self._notes[note.minute, note.part] = note
            self._until = last
            self._notes = {key: note for key, note in self._notes.items() if key[0] >= first}
            return History(self._notes.values(), first, last)


class Kept:
    """What this process keeps between two looks.

    Attributes:
        failures: the failed list by causes.
        searching: held while a search goes on: one at a time.
    """

    def __init__(self) -> None:
        """Nothing yet."""
        self.past = Past()
        self.failures = Failures()
        self.task_names = NodeNames()
        self.streams = StreamTails()
        self.searching = threading.Lock()


def read_snapshot(client: Client, kept: Kept) -> Snapshot:
    """Read the store, and ask the nodes. Raises StoreUnavailable."""
    store = client.store
    now_ms = store.store_now_ms()
    history = kept.past.read(store, now_ms)
    status = client.status(history)
    first_ms = {one.queue: at_ms for one in status.queues if (at_ms := one.waits.due_since_ms) is not None}
    return Snapshot(
        now_ms=now_ms, status=status, history=history, schedules=store.schedules(),
        first_ms=first_ms, due=store.due_times(DUE_MAX),
        failed=kept.failures.read(store, status.jobs.failed_jobs, now_ms),
    )
