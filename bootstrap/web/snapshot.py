"""The data behind all pages: a snapshot of the cluster and its last hour."""

from __future__ import annotations

import threading
from dataclasses import dataclass
from functools import lru_cache
from typing import TYPE_CHECKING, Final

from callboard.core.monitoring.minutes import MINUTE_MS, History
from callboard.core.text.printable import elapsed
from callboard.reads.periods import Periods
from callboard.web.failed import PAST_MINUTES, Failures
from callboard.web.redaction import NodeNames
from callboard.web.stream_tail import StreamTail

if TYPE_CHECKING:

    from callboard.client import Client
    from callboard.core.monitoring.throughput import Series
    from callboard.core.ports import JobStore
    from callboard.core.records import DueTime, MinuteEntry, ScheduleRow
    from callboard.status import QueueView, Status
    from callboard.web.failed import Failed

DUE_MAX: Final = 500
"""The maximum delayed jobs whose due times are shown."""
_STREAMS_MAX: Final = 32
_LATE_MINUTES: Final = 3
"""A minute's statistics arrive after it ends, so minutes this recent may still change."""


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The cluster at one moment.

    Attributes:
        now_ms: The store's clock.
        history: The last hour's complete minutes.
        due: The next delayed jobs.
    """

    now_ms: int
    status: Status
    history: History
    schedules: tuple[ScheduleRow, ...]
    due: tuple[DueTime, ...]
    failed: Failed

    def age(self, since_ms: int | None) -> str:
        """Format the time elapsed since `since_ms`, or return "" for None."""
        return "" if since_ms is None else elapsed(max(0, self.now_ms - since_ms))

    def queue(self, name: str) -> QueueView | None:
        """Return a queue known to the store or a node, or None."""
        return next((queue for queue in self.status.queues if queue.queue == name), None)


class Past:
    """A cache of the last hour's statistics. Settled minutes are read once."""

    def __init__(self) -> None:
        """Start empty."""
        self._lock = threading.Lock()
        self._entries: dict[tuple[int, str], MinuteEntry] = {}
        self._until = 0

    def read(self, store: JobStore, now_ms: int) -> History:
        """Return the history up to the last complete minute."""
        last = now_ms // MINUTE_MS - 1
        first = last - PAST_MINUTES + 1
        with self._lock:
            known = self._until if first <= self._until <= last else first
            for entry in store.minutes(max(first, known - _LATE_MINUTES), last):
                self._entries[entry.minute, entry.part] = entry
            self._until = last
            self._entries = {key: entry for key, entry in self._entries.items() if key[0] >= first}
            return History(self._entries.values(), first, last)


class Kept:
    """State that this process retains between requests.

    Attributes:
        failures: Failed jobs by cause.
        few_jobs: The overview's chart of a store with few jobs, after a value that changes with them.
        searching: A lock that allows one search at a time.
    """

    def __init__(self) -> None:
        """Start empty."""
        self.past = Past()
        self.periods = Periods()
        self.failures = Failures()
        self.task_names = NodeNames()
        self.stream_tail = lru_cache(_STREAMS_MAX)(StreamTail)
        self.few_jobs: tuple[object, Series | None] | None = None
        self.searching = threading.Lock()


def read_snapshot(client: Client, kept: Kept) -> Snapshot:
    """Read the store, and ask the nodes. Raises StoreUnavailable."""
    store = client.store
    now_ms = store.store_now_ms()
    history = kept.past.read(store, now_ms)
    status = client.status(history)
    failed = sum(one.failed for one in store.counts()) if status.jobs.failed_jobs else 0
    return Snapshot(
        now_ms=now_ms, status=status, history=history, schedules=store.schedules(),
        due=store.due_times(DUE_MAX),
        failed=kept.failures.read(store, failed, now_ms),
    )
