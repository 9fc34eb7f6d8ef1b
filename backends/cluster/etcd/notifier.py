"""Change notifications from etcd, through a thread that watches keys."""

from __future__ import annotations

import logging
import random
import threading
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.forks import notice_fork, renew_in_children
from callboard.backends.locks import new_lock
from callboard.backends.threads import join_thread, started
from callboard.core.errors import ClusterUnavailable

from .connection import CallFailed

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from .client import EtcdClient

STREAM_S: Final = 60.0
"""The longest life of a watch stream. It is then restarted, in case it has failed silently."""
_PAUSE_S: Final = 0.5
_LOG: Final = logging.getLogger(__name__)


class EtcdNotifier:
    """A notifier that fires when a watched key changes, and when a watch begins so that no change is missed.

    Watches are never resumed. The receiver reads the current state by revision, so compaction loses nothing.
    """

    def __init__(self, client: EtcdClient, requests: Sequence[Any], notify: Callable[[], None]) -> None:
        """Create the notifier without starting its thread.

        Args:
            client: A dedicated client.
            requests: The watch requests.
            notify: The callback, which runs in the notifier's thread.
        """
        self._client = client
        self._requests = requests
        self._notify = notify
        self._closing = threading.Event()
        self.after_fork()
        renew_in_children(self)

    def after_fork(self) -> None:
        """Forget the parent's thread in a forked child."""
        self._lock = new_lock()
        self._thread: threading.Thread | None = None

    def listen(self) -> None:
        """Start watching. Idempotent."""
        notice_fork()
        with self._lock:
            if self._thread is None and not self._closing.is_set():
                self._thread = started(self._run, "callboard-etcd-bells")

    def close(self) -> None:
        """Close the client, end the thread, and wait for it up to 5 s, unless it is this one. Idempotent."""
        notice_fork()
        with self._lock:
            self._closing.set()
            thread = self._thread
        self._client.close()
        join_thread(thread)

    def _run(self) -> None:
        while not self._closing.is_set():
            timeout_s = STREAM_S * (0.5 + random.random() / 2)  # noqa: S311 - spreads reconnects, no secret
            try:
                self._client.watch(self._requests, timeout_s, self._read_stream)
            except CallFailed as error:
                if error.status != "DEADLINE_EXCEEDED" and not self._closing.is_set():
                    self._client.failed()
                    _LOG.debug("no notifications from etcd, trying again: %s", error)
            except ClusterUnavailable as error:
                _LOG.debug("no notifications from etcd, trying again: %s", error)
            self._closing.wait(_PAUSE_S * (0.5 + random.random()))  # noqa: S311 - as above

    def _read_stream(self, answers: Iterator[Any]) -> None:
        """Notify for each event of one stream, until it ends."""
        for answer in answers:
            if answer.canceled:
                return
            self._notify()
