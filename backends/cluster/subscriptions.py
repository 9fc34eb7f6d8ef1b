"""The thread that serves a cluster backend's subscribers and watchers, woken by notifications and a slow poll."""

from __future__ import annotations

import logging
import math
import threading
import time
from typing import TYPE_CHECKING, Final, Protocol

from callboard.backends.forks import notice_fork, renew_in_children
from callboard.backends.threads import join_thread, started
from callboard.core.errors import ClusterUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

_LOG: Final = logging.getLogger(__name__)
POLL_S: Final = 0.5
"""The default poll interval, which bounds the delay after a lost notification."""
REST_S: Final = 10.0
"""The poll interval while notifications are reliable, as far as this process knows."""
_MOMENT_S: Final = 0.001
_BATCH: Final = 200
_NOTHING: Final = object()  # differs from every poll result


class Source(Protocol):
    """The backend that a Follower polls. Each method may raise ClusterUnavailable."""

    def messages_after(self, number: int, limit: int) -> Sequence[tuple[int, bytes | None]]:
        """Return up to `limit` broadcasts numbered above `number`, in order. A body of None is to be skipped."""
        ...

    def poll(self) -> tuple[object, float | None]:
        """Return a comparable snapshot of leadership and membership, and the seconds until the next expiry."""
        ...


class Following:
    """A subscription or watch; `callboard.core.ports.Subscription`."""

    def __init__(self, follower: Follower, call: Callable[..., None], after: int | None) -> None:
        """Create a subscription or watch.

        Args:
            follower: Its owner.
            call: The callback. A subscription's gets each broadcast, and a watch's no argument.
            after: The number of the last broadcast to skip; None for a watch.
        """
        self.after = after
        self.closed = False
        self.call = call
        self._follower = follower

    def close(self) -> None:
        """Stop calling back. Idempotent."""
        self.closed = True
        self._follower.forget(self)


class Follower:
    """A thread that calls subscribers and watchers.

    The thread starts with the first of them, and is a daemon: a program that forgets to close still ends.
    """

    def __init__(
        self, source: Source, name: str, poll_s: float = POLL_S, is_listening: Callable[[], bool] = lambda: False
    ) -> None:
        """Create the follower without starting its thread.

        Args:
            source: The backend to poll.
            name: The thread's name.
            poll_s: The poll interval, which bounds the delay after a lost notification.
            is_listening: Returns True while every change causes a notification.
        """
        self._is_listening = is_listening
        self._source = source
        self._name = name
        self._poll_s = poll_s
        self._closed = False
        self._begin()
        renew_in_children(self)

    def after_fork(self) -> None:
        """Drop the parent's thread and subscriptions in a forked child."""
        self._begin()

    def _begin(self) -> None:
        self._subscribe_lock = threading.Lock()
        self._subscribed = False
        self._wake = threading.Condition()
        self._notified = False
        self._thread: threading.Thread | None = None
        self._subscribers: tuple[Following, ...] = ()
        self._watchers: tuple[Following, ...] = ()
        self._seen: object = _NOTHING
        self._deliver_at_s = -math.inf
        self._renewed_until_s = -math.inf
        self._failing: type[Exception] | None = None

    def subscribe(self, callback: Callable[[bytes], None], after: int) -> Following:
        """Call back with each broadcast numbered above `after`."""
        return self._add(Following(self, callback, after))

    def watch(self, callback: Callable[[], None]) -> Following:
        """Call back once soon, and whenever leadership or membership have changed."""
        return self._add(Following(self, callback, None))

    def start_listening(self, listen: Callable[[str, Callable[[], None]], object]) -> None:
        """Subscribe to the cluster's notifications, on the first call only. Raises as `listen` does."""
        notice_fork()
        with self._subscribe_lock:
            if not self._subscribed:
                self._subscribed = True
                listen("cluster", self.notify)

    def notify(self) -> None:
        """Trigger a poll now."""
        notice_fork()
        with self._wake:
            self._notified = True
            self._wake.notify()

    def renewed(self, until_s: float) -> None:
        """Record that the only watched lease lasts at least until this monotonic time, so its expiry needs no poll."""
        self._renewed_until_s = until_s

    def forget(self, following: Following) -> None:
        """Remove a subscription or watch."""
        notice_fork()
        with self._wake:
            self._subscribers = tuple(one for one in self._subscribers if one is not following)
            self._watchers = tuple(one for one in self._watchers if one is not following)

    def close(self) -> None:
        """End the thread, and wait for it up to 5 s; called from a callback, it does not wait."""
        notice_fork()
        with self._wake:
            self._closed = True
            self._subscribers = self._watchers = ()
            self._wake.notify()
            thread = self._thread
        join_thread(thread)

    def _add(self, following: Following) -> Following:
        notice_fork()
        with self._wake:
            if self._closed:
                raise ClusterUnavailable("this cluster backend was closed; open another")
            if following.after is None:
                self._watchers += (following,)
                self._seen = _NOTHING  # so that the next poll calls the new watcher
            else:
                self._subscribers += (following,)
            self._notified = True
            self._wake.notify()
            if self._thread is None:
                self._thread = started(self._run, self._name)
        return following

    def _run(self) -> None:
        while True:
            with self._wake:
                if self._notified:
                    self._deliver_at_s = -math.inf
                    self._renewed_until_s = -math.inf  # the lease may have changed hands
                self._notified = False
                if self._closed:
                    return
            wait_s = self._round()
            with self._wake:
                if not self._notified and not self._closed:
                    self._wake.wait(wait_s)

    def _round(self) -> float:
        """Deliver new broadcasts and changes, and return the seconds until the next poll."""
        try:
            if time.monotonic() >= self._deliver_at_s or not self._is_listening():  # else only a lease is due
                self._deliver()
                self._deliver_at_s = time.monotonic() + REST_S
            elif (left_s := min(self._renewed_until_s, self._deliver_at_s) - time.monotonic()) > 0.0:
                return left_s
            wait_s = self._watch()
        except Exception as error:  # noqa: BLE001 - nobody would start the thread again; a bug is logged
            if self._failing is not type(error):
                bug = None if isinstance(error, ClusterUnavailable) else error
                _LOG.warning("the cluster backend can't be followed, trying again: %s", error, exc_info=bug)
            self._failing = type(error)
            self._renewed_until_s = -math.inf  # the failed poll may have been for a notification
            return max(self._poll_s, POLL_S)
        if self._failing is not None:
            _LOG.info("the cluster backend can be followed again")
        self._failing = None
        return wait_s

    def _deliver(self) -> None:
        while subscribers := self._subscribers:
            messages = self._source.messages_after(min(one.after or 0 for one in subscribers), _BATCH)
            for number, message in messages:
                for one in subscribers:
                    if one.after is not None and number > one.after and not one.closed:
                        one.after = number
                        if message is not None:
                            _call(one, message)
            if len(messages) < _BATCH:
                return

    def _watch(self) -> float:
        poll_s = max(self._poll_s, REST_S) if self._is_listening() else self._poll_s
        if not self._watchers:
            return poll_s
        with self._wake:
            before = self._seen
        seen, until_s = self._source.poll()
        with self._wake:
            # A watcher that came meanwhile has cleared `_seen`, and is called in the next round.
            changed = seen != before
            if self._seen is before:
                self._seen = seen
            watchers = self._watchers
        if changed:
            for one in watchers:
                if not one.closed:
                    _call(one)
        return poll_s if until_s is None else min(max(until_s, 0.0) + _MOMENT_S, poll_s)


def _call(following: Following, *arguments: bytes) -> None:
    try:
        following.call(*arguments)
    except Exception:  # noqa: BLE001 - one listener's bug must not silence the others; it is logged
        _LOG.exception("a callback of the cluster backend failed; the others are still called")
