"""A background thread that processes items for callers that must not block."""

from __future__ import annotations

import threading
import time
from collections import deque
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from callboard.backends.threads import started
from callboard.runtime.log_writer import echo_aside

if TYPE_CHECKING:
    from collections.abc import Callable


WAITING_MAX: Final = 100_000
"""The maximum pending items. Further ones are dropped."""


class BackgroundThread[T]:
    """A thread that processes items in order. It starts with the first item.

    Args:
        action: Processes one item. It must not raise.
        name: The thread's name.
        items: A description of the backlog, for the warning on standard error when items are dropped.
    """

    def __init__(self, action: Callable[[T], None], name: str, items: str) -> None:
        self._action = action
        self._name = name
        self._items = items
        self._waiting: deque[T] = deque()
        self._changed = threading.Condition()
        self._thread: threading.Thread | None = None
        self._finishing = False
        self._warned = False
        self._warner: threading.Thread | None = None

    def put(self, item: T) -> None:
        """Queue an item without blocking."""
        with self._changed:
            if len(self._waiting) >= WAITING_MAX:
                if not self._warned:
                    self._warner = echo_aside(
                        f"callboard: {len(self._waiting):,} {self._items}; more are left out meanwhile"
                    )
                self._warned = True
                return
            self._warned = self._warned and bool(self._waiting)
            self._waiting.append(item)
            if self._thread is None:
                with suppress(RuntimeError):  # out of threads: the next item tries again
                    self._thread = started(self._run, self._name)
            self._changed.notify_all()

    def finish(self, timeout_s: float) -> None:
        """Wait up to `timeout_s` for pending items. The rest are still processed later. From `action`, do not wait."""
        with self._changed:
            thread, warner = self._thread, self._warner
            self._finishing = thread is not None
            self._changed.notify_all()
        end_s = time.monotonic() + timeout_s
        for one in (thread, warner):
            if one is not None and thread is not threading.current_thread():
                one.join(max(0.0, end_s - time.monotonic()))

    def _run(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._waiting or self._finishing)
                if not self._waiting:
                    self._thread, self._finishing = None, False
                    return
                item = self._waiting.popleft()
            self._action(item)
