"""Change notifications from Consul, through threads that wait in blocking queries."""

from __future__ import annotations

import logging
import random
import threading
from functools import partial
from typing import TYPE_CHECKING, Final

from callboard.backends.forks import notice_fork, renew_in_children
from callboard.backends.threads import join_thread, started
from callboard.core.errors import ClusterUnavailable

from .client import NOT_FOUND, OK

if TYPE_CHECKING:
    from collections.abc import Callable

    from .client import ConsulClient

HOLD_S: Final = 10.0
"""The wait time of a blocking query. Consul adds up to a sixteenth."""
_AGAIN_S: Final = (0.1, 0.5)
_LOG: Final = logging.getLogger(__name__)


class ConsulNotifier:
    """A notifier with a dedicated client. It watches nothing until `listen` is called."""

    def __init__(self, client: ConsulClient, notify: Callable[[], None]) -> None:
        self._client = client
        self._notify = notify
        self._closed = threading.Event()
        self._begin()
        renew_in_children(self)

    def after_fork(self) -> None:
        """Forget the parent's threads in a forked child."""
        self._begin()

    def _begin(self) -> None:
        self._threads: dict[str, threading.Thread] = {}
        self._lock = threading.Lock()

    def listen(self, path: str, *params: tuple[str, str | int]) -> None:
        """Notify whenever the result of this query changes. Idempotent."""
        notice_fork()
        with self._lock:
            if path in self._threads or self._closed.is_set():
                return
            self._threads[path] = started(partial(self._run, path, params), "callboard-consul-bells")

    def _run(self, path: str, params: tuple[tuple[str, str | int], ...]) -> None:
        index = 0
        while not self._closed.is_set():
            seen = self._wait(path, params, index)
            if self._closed.is_set():
                return
            if seen is None:
                index = 0
                # jitter: all nodes come back to a server that has restarted
                self._closed.wait(random.uniform(*_AGAIN_S))  # noqa: S311 - no secret
                continue
            if seen != index:
                self._notify()
            index = seen if seen >= index else 0  # an index that went back belongs to another log: start over

    def _wait(self, path: str, params: tuple[tuple[str, str | int], ...], index: int) -> int | None:
        try:
            answer = self._client.get(path, *params, ("index", index), ("wait", f"{round(HOLD_S)}s"))
        except ClusterUnavailable as error:
            if not self._closed.is_set():
                _LOG.debug("cluster notifications from Consul are unavailable for now: %s", error)
            return None
        if answer.status not in {OK, NOT_FOUND}:
            return None
        return max(answer.cursor, 1)  # 0 would not wait

    def close(self) -> None:
        """End the threads."""
        notice_fork()
        with self._lock:
            self._closed.set()
            threads = list(self._threads.values())
        self._client.close()
        for thread in threads:
            join_thread(thread)
