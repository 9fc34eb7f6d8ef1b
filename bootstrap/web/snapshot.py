"""The data behind all pages: a snapshot of the cluster and its last hour."""

from __future__ import annotations

import threading
from dataclasses import dataclass
from functools import lru_cache
from itertools import chain
from typing import TYPE_CHECKING, Final

from callboard.core.monitoring.minutes import MINUTE_MS, History, read_minutes
from callboard.core.monitoring.throughput import BARS_MIN, minute_runs
from callboard.core.text.printable import elapsed
from callboard.reads.masks import NodeNames
from callboard.reads.periods import Periods
from callboard.web.failed import PAST_MINUTES, Failures
from callboard.web.stream_tail import StreamTail

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.client import Client
    from callboard.core.monitoring.throughput import MinuteRuns
    from callboard.core.ports import JobStore
    from callboard.core.records import DueTime, MinuteEntry
    from callboard.reads.status import QueueView, Status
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
        runs: The executions by minute, up to the current one.
    """

    now_ms: int
    status: Status
    history: History
    due: tuple[DueTime, ...]
    failed: Failed
    runs: Mapping[int, MinuteRuns]

    @property
    def minutes(self) -> int:
        """The minutes that a page's charts show. A young cluster has fewer than an hour's, so that they fill them."""
        first = min([*self.runs, *(one.known.oldest_ms // MINUTE_MS for one in self.failed.groups)], default=0)
        return max(BARS_MIN, min(PAST_MINUTES, self.now_ms // MINUTE_MS - first + 1))

    def age(self, since_ms: int | None) -> str:
        """Format the time elapsed since `since_ms`, or return "" for None."""
        return "" if since_ms is None else elapsed(max(0, self.now_ms - since_ms))

    def queue(self, name: str) -> QueueView | None:
        """Return a queue known to the store or a node, or None."""
        return next((queue for queue in self.status.queues if queue.queue == name), None)


class Past:
    """A cache of the last hour's statistics. Settled minutes are read and summed once."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._entries: dict[int, list[MinuteEntry]] = {}
        self._runs: dict[int, MinuteRuns] = {}
        self._until = 0

    def read(self, store: JobStore, now_ms: int) -> tuple[History, dict[int, MinuteRuns]]:
        """Return the history up to the last complete minute, and the runs by minute up to the current one."""
        current = now_ms // MINUTE_MS
        first = current - PAST_MINUTES
        with self._lock:
            known = self._until if first <= self._until < current else first
            read: dict[int, list[MinuteEntry]] = {}
            for entry in read_minutes(store, max(first, known - _LATE_MINUTES), current):
                read.setdefault(entry.minute, []).append(entry)
            self._runs |= {
                minute: minute_runs(entries) for minute, entries in read.items() if entries != self._entries.get(minute)
            }
            self._entries = {minute: entries for minute, entries in (self._entries | read).items() if minute >= first}
            self._runs = {minute: self._runs[minute] for minute in self._entries}
            self._until = current - 1
            return History(chain.from_iterable(self._entries.values()), first, current - 1), dict(self._runs)


class Kept:
    """State that this process retains between requests.

    Attributes:
        failures: Failed jobs by cause.
        searching: A lock that allows one search at a time.
    """

    def __init__(self) -> None:
        self.past = Past()
        self.periods = Periods()
        self.failures = Failures()
        self.task_names = NodeNames()
        self.stream_tail = lru_cache(_STREAMS_MAX)(StreamTail)
        self.searching = threading.Lock()


def read_snapshot(client: Client, kept: Kept) -> Snapshot:
    """Read the store, and ask the nodes. Raises StoreUnavailable."""
    store = client.store
    now_ms = store.store_now_ms()
    history, runs = kept.past.read(store, now_ms)
    status = client.status(history, runs)
    failed = sum(one.failed for one in store.counts()) if status.jobs.failed_jobs else 0
    return Snapshot(
        now_ms=now_ms,
        status=status,
        history=history,
        runs=runs,
        due=store.due_times(DUE_MAX),
        failed=kept.failures.read(store, failed, now_ms),
    )
