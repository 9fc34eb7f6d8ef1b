"""The writer and the reader of Celery's events, commands and replies. Neither imports Celery."""

from __future__ import annotations

import logging
import os
import time
from collections import deque
from contextvars import Context
from typing import TYPE_CHECKING, Final

from callboard.backends.forks import notice_fork, renew_in_children
from callboard.backends.locks import new_lock, new_rlock
from callboard.backends.threads import started
from callboard.core.celery_broker import broadcasts
from callboard.core.errors import QueueError, StoreUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.celery_broker.broadcasts import Broadcast
    from callboard.core.ports import JobStore

_LOG: Final = logging.getLogger("callboard.celery_broker")
_GATHER_S: Final = 0.1
_RETRY_S: Final = 1.0
_SWEEP_MS: Final = 10_000
_BUFFER_MAX_BYTES: Final = 16 << 20
_BATCH_BYTES: Final = 256 << 10
_RENEW_S: Final = broadcasts.SUBSCRIPTION_TTL_MS / 3000


def _new_write_id() -> str:
    """Return an id that keeps one process's writes of the same millisecond in order."""
    return f"{time.time_ns()} {os.urandom(6).hex()}"


def send(store: JobStore, topic: str, messages: Sequence[Broadcast]) -> int:
    """Write messages now, and return the store's time."""
    return broadcasts.write(store, topic, _new_write_id(), messages)


class EventWriter:
    """A buffer of events. A thread writes them together, if they have a reader."""

    def __init__(self, store: Callable[[], JobStore]) -> None:
        """Start without a thread."""
        self._store = store
        self.after_fork()
        renew_in_children(self)

    def after_fork(self) -> None:
        """Leave the parent's events to the parent."""
        self._lock, self._flush_lock = new_rlock(), new_lock()
        self._events: deque[tuple[str, Broadcast]] = deque()
        self._batch: tuple[str, str, list[Broadcast]] | None = None
        self._size_bytes = self._dropped = self._swept_ms = 0
        self._subscribed_until_s: dict[str, float] = {}
        self._has_thread = False

    def add(self, topic: str, event: Broadcast) -> None:
        """Buffer an event. Never waits for the store."""
        notice_fork()
        size_bytes = event.size_bytes
        with self._lock:
            if size_bytes > min(broadcasts.MESSAGE_MAX_BYTES, _BUFFER_MAX_BYTES - self._size_bytes):
                self._dropped += 1
            else:
                self._events.append((topic, event))
                self._size_bytes += size_bytes
            if not self._has_thread:
                Context().run(started, self._run, "callboard-events")  # not as a part of the current job
                self._has_thread = True

    def flush(self) -> None:
        """Write what is buffered, before the process ends."""
        notice_fork()
        if not self._write_all():
            _LOG.warning("dropped the last events of Celery, since the store can't be reached")

    def _run(self) -> None:
        pause_s = _GATHER_S
        while True:
            time.sleep(pause_s)
            with self._lock:
                if not (self._events or self._batch or self._dropped):
                    self._has_thread = False
                    return
            pause_s = _GATHER_S if self._write_all() else _RETRY_S

    def _write_all(self) -> bool:
        """Write the events that are there now. Return False if they have to wait for the store."""
        with self._flush_lock:
            left = len(self._events)
            while self._batch or left > 0:
                if self._batch is None:
                    self._batch = self._take()
                    left -= len(self._batch[2])
                try:
                    self._write(*self._batch)
                except StoreUnavailable:
                    return False
                except QueueError as error:
                    _LOG.warning("dropped %d events of Celery: %s", len(self._batch[2]), error)
                self._batch = None
        with self._lock:
            dropped, self._dropped = self._dropped, 0
        if dropped:
            _LOG.warning("dropped %d events of Celery: one had over 4 MiB, or 16 MiB waited for the store", dropped)
        return True

    def _take(self) -> tuple[str, str, list[Broadcast]]:
        """Return the topic, id and events of the next write."""
        events: list[Broadcast] = []
        with self._lock:
            topic, size_bytes = self._events[0][0], 0
            while self._events and self._events[0][0] == topic and size_bytes < _BATCH_BYTES:
                events.append(self._events.popleft()[1])
                size_bytes += events[-1].size_bytes
            self._size_bytes -= size_bytes
        return topic, _new_write_id(), events

    def _write(self, topic: str, write_id: str, events: list[Broadcast]) -> None:
        store = self._store()
        if self._subscribed_until_s.get(topic, 0.0) <= time.monotonic():
            if not (left_ms := broadcasts.subscribed_ms(store, topic)):
                return
            self._subscribed_until_s[topic] = time.monotonic() + left_ms / 1000
        now_ms = broadcasts.write(store, topic, write_id, events)
        if now_ms >= self._swept_ms + _SWEEP_MS:
            self._swept_ms = now_ms
            broadcasts.sweep(store, now_ms)


class Reader:
    """A subscription to a topic. A notification makes a read due, and a poll backs that up.

    Attributes:
        due_s: The monotonic time of the next read.
    """

    def __init__(self, store: JobStore, topic: str, since_ms: int, wake: Callable[[], None]) -> None:
        """Begin at a time of the store. `wake` is called from another thread when `due_s` has changed."""
        self._store, self._topic, self._wake = store, topic, wake
        self.cursor = broadcasts.Cursor(topic, since_ms, _LOG.warning)
        self.due_s = 0.0
        self._subscription = store.listen(topic, self._notified)

    def _notified(self) -> None:
        self.due_s = 0.0
        self._wake()

    def read(self, poll_s: float = 1.0) -> list[Broadcast]:
        """Return the new messages if a read is due. Raises StoreUnavailable."""
        if (now_s := time.monotonic()) < self.due_s:
            return []
        self.due_s = now_s + (poll_s if self._store.notifications_reliable() else poll_s / 4)
        messages = self.cursor.read(self._store)
        if self.cursor.has_more:
            self.due_s = 0.0
        return messages

    def close(self) -> None:
        """Stop listening."""
        self._subscription.close()


class EventReader(Reader):
    """A reader of events, which are stored only while there is one."""

    def __init__(self, store: JobStore, topic: str, wake: Callable[[], None]) -> None:
        """Ask for the events from now on."""
        self._renewed_s = time.monotonic()
        super().__init__(store, topic, broadcasts.subscribe(store, topic), wake)

    def read(self, poll_s: float = 1.0) -> list[Broadcast]:
        """Also renew the subscription."""
        if time.monotonic() >= self._renewed_s + _RENEW_S:
            broadcasts.subscribe(self._store, self._topic)
            self._renewed_s = time.monotonic()
        return super().read(poll_s)
