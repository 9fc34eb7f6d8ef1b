"""Notification of the leader once a caller's transaction has committed.

A NOTIFY within that transaction would hold a lock of the whole server until the commit is on the disk, so the
application's commits would take turns. Instead a thread asks the server whether the transaction has ended.
"""

from __future__ import annotations

import atexit
import logging
import threading
import time
from typing import TYPE_CHECKING, Final, NamedTuple
from weakref import WeakSet

from callboard.backends.forks import notice_fork, renew_in_children
from callboard.backends.locks import new_lock
from callboard.backends.threads import started
from callboard.core.errors import QueueError

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence

_LOG: Final = logging.getLogger(__name__)
PAUSE_MIN_S: Final = 0.01
"""The pause before each check, which serves all transactions of the store."""
PAUSE_MAX_S: Final = 0.25
_PAUSE_SHARE: Final = 0.1
"""The pause grows by this share of the time since the last push."""
_CLOSE_S: Final = 1.0
"""The time that a closing store, or an ending program, waits for the last check."""


class _Pushed(NamedTuple):
    """What one transaction has written so far."""

    payloads: frozenset[str] = frozenset()
    jobs: int = 0


class CommitWatcher:
    """The callers' open transactions that have pushed. Its thread runs only while there are any."""

    def __init__(self, notify_committed: Callable[[Sequence[tuple[int, str]]], Collection[int]]) -> None:
        """Take the check: for pairs of a transaction id and a payload, it notifies, and returns the ids that ended."""
        self._notify_committed = notify_committed
        self._has_failed = False
        self._begin()
        renew_in_children(self)
        _watchers.add(self)

    def after_fork(self) -> None:
        """Reset in a forked child. The transactions are its parent's."""
        self._begin()

    def _begin(self) -> None:
        self._lock = new_lock()
        self._open: dict[int, _Pushed] = {}
        self._pushed_s = 0.0
        self._thread: threading.Thread | None = None
        self._changed = threading.Event()
        self._closed = threading.Event()

    def watch(self, transaction_id: int, payloads: Collection[str], jobs: int) -> None:
        """Send these payloads once the transaction has committed. Never blocks or raises."""
        notice_fork()
        with self._lock:
            before = self._open.get(transaction_id, _Pushed())
            self._open[transaction_id] = _Pushed(before.payloads.union(payloads), before.jobs + jobs)
            self._pushed_s = time.monotonic()
            self._changed.set()
            if self._thread is None or not self._thread.is_alive():
                try:
                    self._thread = started(self._run, "callboard-commits")
                except RuntimeError as error:
                    self._open.clear()
                    self._report(error)

    def uncommitted_jobs(self) -> int:
        """Return the number of jobs in the transactions that were open at the last check, or have pushed since."""
        notice_fork()
        with self._lock:
            return sum(pushed.jobs for pushed in self._open.values())

    def close(self) -> None:
        """Check once more, so that a program that commits and ends at once still notifies."""
        notice_fork()
        self._closed.set()
        self._changed.set()
        if (thread := self._thread) is not None:
            thread.join(_CLOSE_S)

    def _run(self) -> None:
        while True:
            is_last = self._closed.wait(PAUSE_MAX_S if self._has_failed else PAUSE_MIN_S)
            with self._lock:
                self._changed.clear()
                asked = dict(self._open)
            ended = self._check(asked)
            with self._lock:
                for transaction_id in ended:
                    if self._open[transaction_id] is asked[transaction_id]:  # else it pushed more before it ended
                        del self._open[transaction_id]
                if is_last or not self._open:
                    self._open.clear()
                    self._thread = None
                    return
                quiet_s = time.monotonic() - self._pushed_s
            if not self._closed.is_set():
                self._changed.wait(min(quiet_s * _PAUSE_SHARE, PAUSE_MAX_S - PAUSE_MIN_S))

    def _check(self, asked: dict[int, _Pushed]) -> set[int]:
        """Return the transactions that need no more checks. After an error that is all of them."""
        try:
            ended = self._notify_committed(
                [(one, payload) for one, pushed in asked.items() for payload in pushed.payloads]
            )
        except QueueError as error:
            self._report(error)
            return set(asked)
        self._has_failed = False
        return set(ended)

    def _report(self, error: Exception) -> None:
        if not self._has_failed:
            _LOG.warning(
                "the leader is not notified of jobs that are pushed in transactions, and finds them by polling: %s",
                error,
            )
        self._has_failed = True


_watchers: Final[WeakSet[CommitWatcher]] = WeakSet()


@atexit.register
def _close_all() -> None:
    for watcher in list(_watchers):
        watcher.close()
