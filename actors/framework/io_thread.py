"""An actor's thread for blocking I/O. Calls run in order, and reply by message."""

from __future__ import annotations

import queue
import threading
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable


class IoThread:
    """A thread that runs calls one at a time. Each call sends its own reply to the actor.

    A call must turn its errors into a reply. If it raises, the thread ends and passes the error to `on_death`, so that
    the actor crashes and is restarted.
    """

    def __init__(self, name: str, on_death: Callable[[BaseException], None]) -> None:
        """Start the thread."""
        self._calls: queue.SimpleQueue[Callable[[], object] | None] = queue.SimpleQueue()
        self._on_death = on_death
        self._thread = threading.Thread(target=self._run, name=f"callboard-{name}", daemon=True)
        self._thread.start()

    def run(self, call: Callable[[], object]) -> None:
        """Queue a call. Never blocks."""
        self._calls.put(call)

    def close(self, timeout_s: float | None = 0.0) -> None:
        """Stop the thread after the queued calls, waiting up to `timeout_s` (None: without limit)."""
        self._calls.put(None)
        if timeout_s != 0.0 and self._thread is not threading.current_thread():
            self._thread.join(timeout_s)

    def _run(self) -> None:
        while (call := self._calls.get()) is not None:
            try:
                call()
            except BaseException as error:  # noqa: BLE001 - the actor must learn of any error
                self._on_death(error)
                return
