"""A worker within the tests' own process: it runs what is pushed, from a queue in memory."""

from __future__ import annotations

import threading
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final

from callboard import testing
from callboard.celery.current import apps
from callboard.connections import stand_in

if TYPE_CHECKING:
    from collections.abc import Generator

    from callboard.queue import Queue

__all__ = ["TestWorker", "start_worker"]

_STOP_S: Final = 10.0
_POLL_S: Final = 0.01
"""The poll interval. The memory store sends no notification for delayed jobs, and this worker skips their delays."""


class TestWorker:
    """A worker that runs tasks on a thread.

    Attributes:
        app: The app whose tasks it runs.
    """

    __test__ = False  # for pytest it looks like a test

    def __init__(self, app: Any, queue: Queue) -> None:
        self.app = app
        self._queue = queue
        self._ends = threading.Event()
        self._thread = threading.Thread(target=self._run, name="callboard-celery-worker", daemon=True)

    def reload(self, *_: Any, **__: Any) -> None:
        """Do nothing: tasks defined after the start are known already."""

    def start(self) -> None:
        """Start running waiting and new tasks."""
        self._thread.start()

    def stop(self, timeout_s: float = _STOP_S) -> None:
        """Stop and wait for the running task. Raises RuntimeError if it does not end within `timeout_s`."""
        self._ends.set()
        self._thread.join(timeout_s)
        if self._thread.is_alive():
            raise RuntimeError(f"a task still runs after {timeout_s:g} s")

    def _run(self) -> None:
        while not self._ends.wait(_POLL_S):
            testing.drain(self._queue, delayed=True)


@contextmanager
def in_memory() -> Generator[Queue]:
    """Send all pushes in the block to a memory queue, reusing the test's own if there is one."""
    present = stand_in(None)
    queue = testing.memory_queue(cron=False) if present is None else present
    stand_in(queue)
    try:
        yield queue
    finally:
        stand_in(present)


@contextmanager
def start_worker(app: Any, *_: Any, shutdown_timeout: float = _STOP_S, **__: Any) -> Generator[TestWorker]:
    """Run the app's tasks on a thread during the block. Delays are skipped, and Celery's other options ignored.

    Args:
        app: The app, which becomes the current one.
        shutdown_timeout: Seconds to wait for a running task at the end. Defaults to 10.

    Raises:
        RuntimeError: A task is still running after that.
    """
    before = apps.current
    app.finalize()
    app.set_current()
    with in_memory() as queue:
        worker = TestWorker(app, queue)
        worker.start()
        try:
            yield worker
        finally:
            worker.stop(shutdown_timeout)
            apps.current = before
