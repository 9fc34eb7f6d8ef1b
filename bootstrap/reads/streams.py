"""`queue.stream`: one thread reads for all readers of a store, when it is notified or a poll is due."""

from __future__ import annotations

import contextvars
import math
import threading
import time
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

from callboard.backends.forks import notice_fork, renew_in_children
from callboard.backends.locks import new_lock, new_rlock
from callboard.backends.threads import started
from callboard.core.durable.streams import Cursor, Piece, topic_of
from callboard.core.errors import CodecError, ResultTimeout, StoreUnavailable, StreamReset
from callboard.core.kv.kinds import DATA
from callboard.core.kv.values import ByIds
from callboard.core.lifecycle import LIVE
from callboard.core.records import JobState
from callboard.core.scheduling.debounce import record_of
from callboard.core.storage.job_states import states_of
from callboard.reads.results import POLL_S, Outage, deadline_of, unknown

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Generator, Mapping, Sequence
    from datetime import timedelta

    from callboard.core.ports import JobStore, Subscription

_POLL_MIN_S: Final = 1 / 32
_READERS_MAX: Final = 100
"""The maximum readers that share one store request."""


class Reader:
    """One reader of one stream. The store is read for it only while it waits for a page."""

    def __init__(self, store: JobStore, job_id: str, after: str | None, timeout: float | timedelta | None) -> None:
        """Validate the arguments without reading the store. Raises InvalidArgument."""
        if not job_id.isprintable():  # it would fail the request that other readers share
            raise unknown(job_id)
        self.store, self.job_id, self.topic = store, job_id, topic_of(job_id)
        self.cursor = Cursor(job_id, after)
        self.page: Future[list[Piece]] | None = None
        self.is_notified = False
        self.poll_s = 0.0
        self._timeout, self._deadline_s = timeout, deadline_of(timeout)
        self._active_s = time.monotonic()
        self._has_ended = self._is_late = False
        self._outage: Outage | None = None

    def pieces(self) -> Generator[Piece]:
        """Yield the pieces until the job has ended."""
        hub = _hubs.join(self)
        try:
            while self._has_more():
                yield from hub.ask(self).result()
        finally:
            hub.leave(self)

    async def apieces(self) -> AsyncGenerator[Piece]:
        """Yield the pieces asynchronously until the job has ended."""
        from asyncio import wrap_future  # noqa: PLC0415 - async callers have imported it already

        hub = _hubs.join(self)
        try:
            while self._has_more():
                for piece in await wrap_future(hub.ask(self)):
                    yield piece
        finally:
            hub.leave(self)

    def _has_more(self) -> bool:
        if self._is_late and not self._has_ended:
            raise ResultTimeout(
                f"job {self.job_id} has not ended within {self._timeout} s; to read on, give the id "
                "of the last piece as after=",
                self.job_id,
            )
        return not self._has_ended

    # In the hub's thread

    def take(self, entries: Mapping[str, bytes], state: JobState | None) -> None:
        """Deliver what was read. `state` is the job's from before that read, if it was asked for."""
        if state is JobState.FORGOTTEN:
            return self.fail(unknown(self.job_id))
        try:
            pieces = self.cursor.advance(entries)
        except (StreamReset, CodecError) as error:
            self.poll_s = 0.0  # first see whether the job is gone
            return None if state is None else self.fail(error)
        now_s, self._outage = time.monotonic(), None
        if pieces:
            self._active_s = now_s
        if self.cursor.is_behind:
            self.poll_s = 0.0
        elif pieces or state is not None:
            self._has_ended = state is not None and state not in LIVE
            self._is_late = state is not None and now_s >= self._deadline_s
            self.poll_s = min(self._deadline_s, _next_poll_s(now_s, now_s - self._active_s))
        if (pieces or self._has_ended or self._is_late) and (page := self._take_page()) is not None:
            page.set_result(pieces)
        return None

    def fail(self, error: Exception) -> None:
        """Deliver an error, unless it is a short outage."""
        if isinstance(error, StoreUnavailable):
            self._outage = self._outage or Outage(self._deadline_s, "a stream")
            with suppress(StoreUnavailable):
                self.poll_s = time.monotonic() + self._outage.pause_s(error)
                return
        if (page := self._take_page()) is not None:
            page.set_exception(error)

    def _take_page(self) -> Future[list[Piece]] | None:
        page, self.page = self.page, None
        return page if page is not None and page.set_running_or_notify_cancel() else None


def _next_poll_s(now_s: float, quiet_s: float) -> float:
    """Return when to check for the job's end: soon after a piece, and on a grid so that readers share requests."""
    every_s = min(POLL_S, 2.0 ** math.floor(math.log2(max(_POLL_MIN_S, quiet_s / 2))))
    return (now_s // every_s + 1) * every_s


class _Hub:
    """The readers of one store. It ends with the last of them."""

    def __init__(self, store: JobStore, first: Reader) -> None:
        self._store = store
        self._readers = {first}
        self._subscriptions: dict[str, Subscription] = {}
        self._notified: set[str] = set()
        self._lock = new_rlock()  # an interrupt can leave `with` on a Condition holding it
        self._changed = threading.Condition(self._lock)
        self._is_over = False
        contextvars.Context().run(started, self._run, "callboard-streams")  # a job may read, and end before it

    def join(self, reader: Reader) -> bool:
        with self._lock:
            self._readers.add(reader)
            return not self._is_over

    def leave(self, reader: Reader) -> None:
        with self._lock:
            self._readers.discard(reader)
            self._changed.notify()

    def ask(self, reader: Reader) -> Future[list[Piece]]:
        with self._lock:
            reader.page = page = Future[list[Piece]]()
            self._changed.notify()
            return page

    def _notify(self, topic: str) -> None:
        with self._lock:
            self._notified.add(topic)
            self._changed.notify()

    def _run(self) -> None:
        while due := self._wait():
            for start in range(0, len(due), _READERS_MAX):
                readers = due[start : start + _READERS_MAX]
                try:
                    self._read(readers)
                except Exception as error:  # noqa: BLE001 - it is raised where each reader waits
                    for reader in readers:
                        reader.fail(error)
        for subscription in self._subscriptions.values():
            subscription.close()

    def _wait(self) -> list[Reader]:
        """Return the readers to read for; none once all have left."""
        with self._lock:
            while readers := self._readers.copy():  # the garbage collector may close a reader in this thread
                now_s, notified, self._notified = time.monotonic(), self._notified, set[str]()
                for reader in readers:
                    reader.is_notified |= reader.topic in notified
                waiting = [reader for reader in readers if reader.page is not None]
                if due := [reader for reader in waiting if reader.is_notified or reader.poll_s <= now_s]:
                    return sorted(due, key=lambda reader: reader.job_id)
                self._changed.wait(min((reader.poll_s - now_s for reader in waiting), default=POLL_S))
            self._is_over = True
            return []

    def _read(self, readers: Sequence[Reader]) -> None:
        store, now_s = self._store, time.monotonic()
        for reader in readers:
            reader.is_notified = False
        for topic in {reader.topic for reader in readers} - self._subscriptions.keys():
            self._subscriptions[topic] = store.listen(topic, partial(self._notify, topic))
        # States first: a job that has ended has written its last piece.
        polled = sorted({reader.job_id for reader in readers if reader.poll_s <= now_s})
        states = states_of(store, polled)
        for job_id in set(polled) - states.keys():
            record = record_of(store, job_id, store.job)
            states[job_id] = JobState.FORGOTTEN if record is None else record.state
        entry_ids = dict.fromkeys(entry_id for reader in readers for entry_id in reader.cursor.entry_ids())
        entries = {entry.id: entry.data for entry in store.read_entries([ByIds(DATA, list(entry_ids))]).entries[0]}
        for reader in readers:
            reader.take(entries, states.get(reader.job_id))


class _Hubs:
    """The hubs of this process, by the identity of their stores."""

    def __init__(self) -> None:
        self.after_fork()
        renew_in_children(self)

    def after_fork(self) -> None:
        self._lock = new_lock()
        self._hubs = WeakValueDictionary[int, _Hub]()

    def join(self, reader: Reader) -> _Hub:
        notice_fork()
        with self._lock:
            hub = self._hubs.get(id(reader.store))
            if hub is None or not hub.join(reader):
                hub = self._hubs[id(reader.store)] = _Hub(reader.store, reader)
            return hub


_hubs: Final = _Hubs()
