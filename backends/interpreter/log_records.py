"""Grouping of the lines that a logging handler prints for one record.

A handler of our own would change the app's logging: `basicConfig` does nothing once the root logger has one. So the
app's handlers, filters and formats decide what is printed, and a patch only notes where each record begins and ends.
"""

from __future__ import annotations

import functools
import logging
import threading
from contextvars import ContextVar
from typing import TYPE_CHECKING, Final

from callboard.backends.interpreter import patches

if TYPE_CHECKING:
    from collections.abc import Callable

    Handle = Callable[[logging.Handler, logging.LogRecord], object]


class PrintedRecord:
    """A record that a handler is handling.

    Attributes:
        lines: What the handler has printed, by stream.
        thread: The handler's thread, until it returns. Threads and tasks that it starts inherit this object.
    """

    def __init__(self, record: logging.LogRecord) -> None:
        self.record = record
        self.lines: dict[str, list[bytes]] = {}
        self.thread: int | None = threading.get_ident()


_current: Final[ContextVar[PrintedRecord | None]] = ContextVar("callboard_log_record", default=None)


def current_record() -> PrintedRecord | None:
    """Return the record that the calling thread is handling, if any."""
    printed = _current.get()
    return printed if printed is not None and printed.thread == threading.get_ident() else None


def watch_records(on_printed: Callable[[PrintedRecord], None]) -> None:
    """Call `on_printed` after each handler that has printed lines."""

    def wrap(original: Handle) -> Handle:
        @functools.wraps(original)
        def handle(self: logging.Handler, record: logging.LogRecord) -> object:
            outer = _current.get()
            printed = PrintedRecord(record)
            try:
                _current.set(printed)
                return original(self, record)
            finally:
                printed.thread = None  # before any call, at which a timeout could strike
                _current.set(outer)
                if printed.lines:
                    on_printed(printed)

        return handle

    patches.install("logging:Handler", wrap, owner=logging.Handler)
