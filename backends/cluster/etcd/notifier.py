"""Change notifications from etcd, through a thread that watches keys."""

from __future__ import annotations

import logging
import queue
import random
import threading
from typing import TYPE_CHECKING, Any, Final

import grpc  # type: ignore[import-untyped]  # the package has no types

from callboard.backends.threads import join_thread, started
from callboard.core.errors import ClusterUnavailable

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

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
        self._lock = threading.Lock()
        self._stream: Any = None
        self._thread: threading.Thread | None = None

    def listen(self) -> None:
        """Start watching. Idempotent."""
        with self._lock:
            if self._thread is None and not self._closing.is_set():
                self._thread = started(self._run, "callboard-etcd-bells")

    def close(self) -> None:
        """End the thread, and wait for it up to 5 s, unless it is this one. Idempotent."""
        with self._lock:
            self._closing.set()
            if self._stream is not None:
                self._stream.cancel()
            thread = self._thread
        join_thread(thread)

    def _run(self) -> None:
        while not self._closing.is_set():
            try:
                self._read_stream()
            except grpc.RpcError as error:
                if not self._closing.is_set() and getattr(error, "code", None):
                    self._on_stream_error(error)
            except (ClusterUnavailable, ValueError) as error:  # ValueError: the channel was closed
                _LOG.debug("no notifications from etcd, trying again: %s", error)
            self._closing.wait(_PAUSE_S * (0.5 + random.random()))  # noqa: S311 - spreads reconnects, no secret

    def _on_stream_error(self, error: Any) -> None:
        if error.code() is grpc.StatusCode.DEADLINE_EXCEEDED:
            return  # the call reached its deadline
        _LOG.debug("no notifications from etcd, trying again: %s", self._client.failed(error))

    def _read_stream(self) -> None:
        """Notify for each event of one stream, until it ends."""
        asked: queue.SimpleQueue[Any] = queue.SimpleQueue()
        for request in self._requests:
            asked.put(request)
        stream = self._client.watch(iter(asked.get, None), STREAM_S * (0.5 + random.random() / 2))  # noqa: S311 - as above
        with self._lock:
            self._stream = stream
            if self._closing.is_set():
                stream.cancel()
        try:
            for answer in stream:
                if answer.canceled:
                    return
                self._notify()
        finally:
            asked.put(None)  # ends the requests, which half-closes the stream
            stream.cancel()
