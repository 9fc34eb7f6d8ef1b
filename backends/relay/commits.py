"""Group commit: one thread reads the small writes of all worker processes, and stores them in shared transactions.

It declines a write that it can't store soon. The worker process then sends that as an ordinary call.
"""

from __future__ import annotations

import logging
import math
import selectors
import socket
import threading
import time
from collections import deque
from contextlib import suppress
from functools import partial
from itertools import chain, islice
from typing import TYPE_CHECKING, Final

from callboard.backends.relay.wire import DECLINED, commit_reply, decode_commit
from callboard.backends.store.lock_waits import waits_briefly
from callboard.backends.system import WINDOWS
from callboard.backends.threads import started
from callboard.backends.waker import Waker
from callboard.core.errors import CodecError, StoreUnavailable
from callboard.core.kv.groups import shared_keys, split_written

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.backends.relay.wire import Connection
    from callboard.core.kv.values import Change
    from callboard.core.ports import JobStore

_LOG: Final = logging.getLogger(__name__)
STALL_S: Final = 0.25
"""While a commit has taken longer, as it does behind a lock, other writes are declined."""
GATHER_MIN_S: Final = 0.001
GATHER_MAX_S: Final = 0.002
"""After a commit of at least the minimum, the next waits as long for the same jobs, up to the maximum."""
SLOW_S: Final = 0.002
SLOW_COMMITS: Final = 16
"""After so many slow commits in a row, as across a network, a second thread commits the next group meanwhile."""
_STALL_POLL_S: Final = 0.01
GROUP_MAX: Final = 64
SOCKETS_MAX: Final = 500 if WINDOWS else math.inf
"""Windows can't wait for more than 512 at once."""


class GroupCommit:
    """The shared commits of one node. Thread-safe.

    Attributes:
        shared_at_s: The last time at which several writes shared a commit.
    """

    def __init__(self, store: JobStore, *, may_overlap: bool) -> None:
        """Start its threads. Raises OSError, or RuntimeError if they can't be started."""
        self._store = store
        self._waker = Waker()
        self._selector = selectors.DefaultSelector()
        self._selector.register(self._waker, selectors.EVENT_READ)
        self._connections: set[Connection] = set()
        self._new: deque[Connection] = deque()
        self._waiting: dict[Connection, Sequence[Change]] = {}
        self._reading = threading.Lock()  # guards the selector, reads from the sockets, and `_waiting`
        self._active, self._closed = threading.Event(), threading.Event()
        self._may_overlap, self._overlaps, self._slow_commits = may_overlap, threading.Event(), 0
        self._begun_s: dict[int, float] = {}  # the commits in progress, by thread
        self.shared_at_s = -math.inf
        try:
            started(self._watch, "callboard-commits-watch")
            for number in range(1 + may_overlap):
                started(partial(self._run, number), "callboard-commits")
        except RuntimeError:
            self.close()
            self._release()
            raise

    def adopt(self, connection: Connection) -> bool:
        """Take over a connection for commits. Return False if there is no room for it."""
        if len(self._connections) >= SOCKETS_MAX or self._closed.is_set():
            return False
        connection.sock.settimeout(0)
        self._connections.add(connection)
        self._new.append(connection)
        self._waker.notify()
        return True

    def close(self) -> None:
        """End all connections. A commit in progress ends first."""
        self._closed.set()
        self._active.set()
        self._overlaps.set()
        self._waker.notify()

    def _release(self) -> None:
        with self._reading:
            self._selector.close()
            self._waker.close()
            while self._connections:
                _shut_down(self._connections.pop())

    def _run(self, number: int) -> None:
        """Read a group, commit it and reply, in turns with the other thread."""
        group: dict[Connection, Sequence[Change]] = {}
        took_s = 0.0
        try:
            while (not number or self._overlaps.wait()) and not self._closed.is_set():
                with self._reading:
                    if took_s >= GATHER_MIN_S and not self._overlaps.is_set():
                        self._gather(set(group), min(took_s, GATHER_MAX_S))
                    group.clear()
                    while not self._waiting and not self._closed.is_set():
                        self._read(None)
                    group = self._take_group()
                took_s = self._serve(group, number) if group else 0.0
        finally:
            self.close()
            self._release()

    def _serve(self, group: Mapping[Connection, Sequence[Change]], number: int) -> float:
        """Commit a group and reply. Return the duration of the commit."""
        self._begun_s[number] = time.monotonic()
        if not self._active.is_set():
            self._active.set()
        replies = self._commit(list(group.values()))
        took_s = time.monotonic() - self._begun_s.pop(number)
        self._slow_commits = self._slow_commits + 1 if took_s >= SLOW_S else 0
        if self._may_overlap and (is_slow := self._slow_commits >= SLOW_COMMITS) != self._overlaps.is_set():
            (self._overlaps.set if is_slow else self._overlaps.clear)()
        for connection, reply in zip(group, replies, strict=True):
            _send(connection, reply)
        return took_s

    def _gather(self, answered: set[Connection], wait_s: float) -> None:
        """Wait for most jobs to come back. Else they form two groups, and each short step waits for two commits."""
        self._read(0.0)
        expected = min(GROUP_MAX, len(answered.union(self._waiting)) * 3 // 4)
        until_s = time.monotonic() + wait_s
        while len(self._waiting) < expected and time.monotonic() < until_s and not self._closed.is_set():
            self._read(until_s - time.monotonic())

    def _take_group(self) -> dict[Connection, Sequence[Change]]:
        group: dict[Connection, Sequence[Change]] = {}
        named: set[tuple[str, str]] = set()
        for connection, changes in list(islice(self._waiting.items(), GROUP_MAX)):
            if (keys := shared_keys(changes)) is None:
                self._decline(connection)
            elif named.isdisjoint(keys):
                named |= keys
                group[connection] = self._waiting.pop(connection)
        return group

    def _commit(self, writes: Sequence[Sequence[Change]]) -> list[bytes]:
        """Return the reply to each write."""
        waits_briefly.set(len(writes) > 1)
        if len(writes) > 1:
            self.shared_at_s = time.monotonic()
        try:
            written = self._store.apply_changes(list(chain(*writes)), durable=True)
        except Exception as error:  # noqa: BLE001 - it is raised in the jobs
            # After a refusal or a locked row each is sent alone, so that only the one at fault fails or waits.
            is_for_all = len(writes) == 1 or isinstance(error, StoreUnavailable)
            return [commit_reply(error) if is_for_all else DECLINED] * len(writes)
        return list(map(commit_reply, split_written(written, writes)))

    def _watch(self) -> None:
        """Decline the writes that wait behind a stalled commit. Sleep while there are no commits."""
        while self._active.wait() and not self._closed.wait(STALL_S / 2):
            while self._is_stalled() and self._reading.acquire(blocking=False):
                try:
                    self._read(_STALL_POLL_S)
                    while self._waiting:
                        self._decline(next(iter(self._waiting)))
                finally:
                    self._reading.release()
            self._active.clear()
            if self._begun_s or self._closed.is_set():
                self._active.set()

    def _is_stalled(self) -> bool:
        latest_s = max(self._begun_s.copy().values(), default=math.inf)
        return time.monotonic() - latest_s > STALL_S and not self._closed.is_set()

    def _read(self, timeout_s: float | None) -> None:
        for key, _ in () if self._closed.is_set() else self._selector.select(timeout_s):
            if key.data is not None:
                self._receive(key.data)
                continue
            self._waker.clear()
            while self._new:
                connection = self._new.popleft()
                self._selector.register(connection.sock, selectors.EVENT_READ, connection)
                self._receive(connection)  # its buffer may have a write already

    def _receive(self, connection: Connection) -> None:
        try:
            if (changes := decode_commit(connection.receive_body())) is None:
                self._decline(connection)
            else:
                self._waiting[connection] = changes
        except BlockingIOError:  # the rest of the frame comes later
            return
        except OSError:  # the job was interrupted, or its process has ended
            self._drop(connection)
        except CodecError as error:
            _LOG.warning("a worker process's connection for store calls was closed: %s", error)
            self._drop(connection)

    def _decline(self, connection: Connection) -> None:
        self._waiting.pop(connection, None)
        _send(connection, DECLINED)

    def _drop(self, connection: Connection) -> None:
        self._waiting.pop(connection, None)
        self._connections.discard(connection)
        self._selector.unregister(connection.sock)
        _shut_down(connection)


def _send(connection: Connection, reply: bytes) -> None:
    try:
        connection.sock.sendall(reply)  # it fits, since a connection has one small reply at a time
    except OSError:  # the next read drops it
        _shut_down(connection)


def _shut_down(connection: Connection) -> None:
    """End a connection. Its descriptor closes with the last reference, since the other thread may be replying."""
    with suppress(OSError):  # the other end has closed it
        connection.sock.shutdown(socket.SHUT_RDWR)
