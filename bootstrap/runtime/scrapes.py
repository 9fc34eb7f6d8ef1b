"""Store reads for metrics scrapes, bounded so that an unavailable or hanging store does not block the response."""

from __future__ import annotations

import logging
import threading
import time
from concurrent.futures import Future, wait
from typing import TYPE_CHECKING, Final

from callboard.core.errors import QueueError

if TYPE_CHECKING:
    from collections.abc import Callable

STORE_S: Final = 5.0
"""Timeout for the store: half of Prometheus's default scrape timeout."""
_LOG: Final = logging.getLogger(__name__)


class StoreReading[T]:
    """A store read on its own thread. Concurrent scrapes share one read, so threads don't pile up."""

    def __init__(self, read: Callable[[], T]) -> None:
        self._read = read
        self._lock = threading.Lock()
        self._last: Future[T] | None = None
        self._until_s = 0.0
        self._is_down = False

    def get(self) -> T | None:
        """Return the read's result, or None if the store fails or times out. Each outage is logged once."""
        with self._lock:
            if self._last is None or self._last.done():
                begun = Future[T]()
                threading.Thread(target=self._run, args=(begun,), name="callboard-scrape", daemon=True).start()
                self._last, self._until_s = begun, time.monotonic() + STORE_S
            reading, until_s = self._last, self._until_s
        if not wait([reading], max(0.0, until_s - time.monotonic())).done:
            self._log_outage(f"it has not answered within {STORE_S:g} s")
            return None
        try:
            found = reading.result()
        except QueueError as error:
            self._log_outage(error.message)
            return None
        self._is_down = False
        return found

    def _run(self, reading: Future[T]) -> None:
        try:
            reading.set_result(self._read())
        except Exception as error:  # noqa: BLE001 - re-raised in the waiting thread
            reading.set_exception(error)

    def _log_outage(self, why: str) -> None:
        if not self._is_down:
            self._is_down = True
            _LOG.warning("/metrics omits the store's metrics until it answers again: %s", why)
