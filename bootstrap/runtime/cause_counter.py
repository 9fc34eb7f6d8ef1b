"""Counts of failure causes, updated each minute by the leader so that readers need not scan the failed jobs."""

from __future__ import annotations

import threading
import time
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from callboard.backends.threads import started
from callboard.core.errors import CodecError, QueueError
from callboard.core.monitoring.causes import Counted
from callboard.core.monitoring.stored_causes import count_on, keep_counted, read_counted

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import QueueCounts

_PAUSE_FACTOR: Final = 3
"""The pause after each page, as a multiple of that page's duration: the leader's own work comes first."""
_CLOSE_S: Final = 2.0


class CauseCounter:
    """A background counter that runs only when the store's counts have changed. No decision depends on its output."""

    def __init__(self, store: JobStore, emit: Callable[..., None]) -> None:
        self._store = store
        self._emit = emit
        self._seen: Sequence[QueueCounts] = ()
        self._thread: threading.Thread | None = None
        self._closed = threading.Event()

    def see(self, counts: Sequence[QueueCounts]) -> None:
        """Start a background count if the store's counts have changed. Does not block."""
        busy = self._thread is not None and self._thread.is_alive()
        if busy or counts == self._seen or not any(one.failed for one in (*counts, *self._seen)):
            return
        try:
            self._thread = started(lambda: self.count(counts), "callboard-causes")
        except RuntimeError as error:  # the system is out of threads
            self._emit("node", "node.causes_lost", error=str(error))

    def count(self, counts: Sequence[QueueCounts]) -> None:
        """Update the stored count, on the calling thread."""
        try:
            known = Counted()
            with suppress(CodecError):  # written by another program or encrypted with another key: replaced
                known = read_counted(self._store)
            found, began_s = known, time.perf_counter()
            for so_far in count_on(self._store, known, sum(one.failed for one in counts), self._store.store_now_ms()):
                if self._closed.wait(_PAUSE_FACTOR * (time.perf_counter() - began_s)):
                    return
                found, began_s = so_far, time.perf_counter()
            if found != known:
                keep_counted(self._store, found)
        except QueueError as error:
            self._emit("node", "node.causes_lost", error=str(error))
        else:
            self._seen = counts

    def close(self) -> None:
        """Stop counting. Call before the store is closed."""
        self._closed.set()
        if self._thread is not None:
            self._thread.join(_CLOSE_S)
