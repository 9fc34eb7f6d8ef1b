"""In-process notifications. One thread, never the notifier's, calls all listeners of a topic.

That is the thread of `Notifier`. A thread that receives notifications from other processes can use `Listeners`
directly, which saves a thread switch, and runs `keep_connected`.
"""

from __future__ import annotations

import logging
import threading
import time
from functools import partial
from typing import TYPE_CHECKING, Final

from callboard.backends.forks import notice_fork, renew_in_children
from callboard.backends.locks import new_rlock
from callboard.backends.threads import join_thread, started
from callboard.core.definitions.retry import next_pause_s

if TYPE_CHECKING:
    from collections.abc import Callable

_LOG: Final = logging.getLogger(__name__)


def keep_connected(
    serve: Callable[[], bool | None],
    pause: Callable[[float], None],
    is_closed: Callable[[], bool],
    min_s: float = 0.1,
    max_s: float = 5.0,
) -> None:
    """Serve one connection after another until closed, with growing pauses while they fail quickly.

    `serve` returns when its connection has ended: True to reconnect at once. `pause` then gets the seconds to wait.
    """
    pause_s = 0.0
    while not is_closed():
        begun_s = time.monotonic()
        try:
            at_once = serve()
        except Exception:  # noqa: BLE001 - the thread lives as long as the store; a bug is logged
            _LOG.exception("the notification thread had a bug; restarting it")
            at_once = False
        has_lasted = time.monotonic() - begun_s > max_s
        pause_s = 0.0 if at_once else next_pause_s(0.0 if has_lasted else pause_s, min_s, max_s)
        pause(pause_s)


class Listeners:
    """Listeners by topic. Their callbacks run in the thread that uses `call`."""

    def __init__(self) -> None:
        self._next_key = 0  # not reset after a fork, so inherited handles close nothing
        self._begin()
        renew_in_children(self)

    def after_fork(self) -> None:
        """Drop the parent's listeners in a forked child."""
        self._begin()

    def _begin(self) -> None:
        self._lock = new_rlock()  # used directly: an interrupt in `with condition` can leave it locked
        self._wake = threading.Condition(self._lock)
        self._listeners: dict[str, dict[int, Callable[[], None]]] = {}

    def listen(self, topic: str, callback: Callable[[], None]) -> SubscriptionHandle:
        """Register a non-blocking callback for a topic, until the handle is closed."""
        notice_fork()
        with self._lock:
            self._next_key += 1
            self._listeners.setdefault(topic, {})[self._next_key] = callback
            return SubscriptionHandle(partial(self.forget, topic, self._next_key))

    def forget(self, topic: str, key: int) -> None:
        """Stop calling one listener."""
        notice_fork()
        with self._lock:
            listeners = self._listeners.get(topic, {})
            listeners.pop(key, None)
            if not listeners:
                self._listeners.pop(topic, None)

    def topics(self) -> set[str]:
        """Return the topics that have listeners."""
        with self._lock:
            return set(self._listeners)

    def has(self, topic: str) -> bool:
        """Return whether a topic has listeners."""
        return topic in self._listeners

    def call(self, *topics: str) -> None:
        """Call the listeners of these topics."""
        with self._lock:
            callbacks = [call for topic in topics for call in self._listeners.get(topic, {}).values()]
        for callback in callbacks:
            try:
                callback()
            except Exception:  # noqa: BLE001 - one listener's bug must not silence the others; it is logged
                _LOG.exception("a notification callback failed; the others are still called")

    def clear(self) -> None:
        """Remove all listeners."""
        with self._lock:
            self._listeners.clear()


class Notifier(Listeners):
    """Listeners with their own callback thread.

    Notifications of one topic that arrive while the thread is busy are coalesced. The thread starts with the first
    listener. It is a daemon, so a program that forgets to close a store still exits.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._closed = False
        super().__init__()

    def _begin(self) -> None:
        super()._begin()
        self._notified: dict[str, None] = {}  # an ordered set
        self._thread: threading.Thread | None = None

    def listen(self, topic: str, callback: Callable[[], None]) -> SubscriptionHandle:
        """Register a non-blocking callback for a topic, until the handle is closed."""
        notice_fork()
        with self._lock:
            if self._thread is None and not self._closed:
                self._thread = started(self._run, self._name)
        return super().listen(topic, callback)

    def notify(self, topic: str) -> None:
        """Notify a topic's listeners. Never waits for a callback or raises."""
        notice_fork()
        with self._lock:
            if topic in self._listeners and topic not in self._notified and not self._closed:
                self._notified[topic] = None
                self._wake.notify()

    def close(self) -> None:
        """End the thread, and wait for it up to 5 s; called from a callback, it does not wait."""
        notice_fork()
        with self._lock:
            self._closed = True
            self._listeners.clear()
            self._wake.notify()
            thread = self._thread
        join_thread(thread)

    def _run(self) -> None:
        while True:
            with self._lock:
                while not self._notified and not self._closed:
                    self._wake.wait()
                if self._closed:
                    return
                topics = list(self._notified)
                self._notified.clear()
            self.call(*topics)


class SubscriptionHandle:
    """A `callboard.core.ports.Subscription`."""

    def __init__(self, close: Callable[[], None]) -> None:
        """Take the idempotent function that ends the subscription."""
        self.close = close
