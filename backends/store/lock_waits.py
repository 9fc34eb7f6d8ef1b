"""Short lock waits, for a transaction that other jobs depend on: one job's locked row must not hold them up."""

from __future__ import annotations

from contextvars import ContextVar
from typing import Final

from callboard.core.errors import QueueError

SHORT_WAIT_MS: Final = 100
"""The wait on PostgreSQL. MariaDB and MySQL count in whole seconds, and wait for one."""
waits_briefly: Final = ContextVar("callboard_waits_briefly", default=False)
"""Set while this thread's writes raise `RowLocked` after a short wait."""


class RowLocked(QueueError):
    """Raised under `waits_briefly` when another transaction holds a row. Nothing was written."""


def lock_timeout(usual: QueueError) -> QueueError:
    """Return the error for a lock wait that has timed out."""
    return RowLocked(usual.message, cause=usual.cause) if waits_briefly.get() else usual
