"""A fallback handler that turns the log records of callboard and its libraries into node events.

It applies in a node's process if the program has not configured logging.
"""

from __future__ import annotations

import logging
import os
import traceback
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Generator

    from callboard.runtime.logs import EventLog

_OURS: Final = frozenset({"callboard", "psycopg", "pymysql", "redis", "kazoo", "uvicorn", "asyncio", "concurrent"})
"""Loggers of what a node itself runs: drivers of stores and clusters, and the server of `--web`."""


class _AsEvents(logging.Handler):
    def __init__(self, log: EventLog, before: logging.Handler | None) -> None:
        super().__init__(logging.WARNING)
        self._log, self._before, self._pid = log, before, os.getpid()

    def emit(self, record: logging.LogRecord) -> None:
        """Emit a record as an event, except in a fork, which has no writer thread, or after the log is closed."""
        if record.name.partition(".")[0] in _OURS and os.getpid() == self._pid and self._log.writes:
            error = record.exc_info[1] if record.exc_info else None
            more = {} if error is None else {"traceback": "".join(traceback.format_exception(error))}
            event = "node.error" if record.levelno > logging.WARNING else "node.warning"
            self._log.emit("node", event, logger=record.name, text=record.getMessage(), **more)
        elif self._before is not None:
            self._before.handle(record)


@contextmanager
def logged_as_events(log: EventLog) -> Generator[None]:
    """Replace Python's last-resort handler, which writes plain text to standard error."""
    before = logging.lastResort
    logging.lastResort = _AsEvents(log, before)
    try:
        yield
    finally:
        logging.lastResort = before
