"""Our own short retry: SQLite's starves a waiter for seconds."""

from __future__ import annotations

import random
import sqlite3
import time
from typing import TYPE_CHECKING, Final, TypeVar

from .errors import is_busy, translate

if TYPE_CHECKING:
    from collections.abc import Callable

_T = TypeVar("_T")
_PAUSE_MIN_S: Final = 0.000_05
_PAUSE_MAX_S: Final = 0.000_5  # two waiters cost a few percent of a core, and the file is seldom free and unused
_STUCK_S: Final = 0.5
_PAUSE_STUCK_S: Final = 0.005  # whoever holds the lock for so long was stopped, or its disk is slow


def patiently(act: Callable[[], _T], path: str, busy_s: float, undo: Callable[[], None] = lambda: None) -> _T:
    """Again and again while another process is in the way; what failed is undone. Raises what `translate` says."""
    start_s = time.monotonic()
    pause_s = _PAUSE_MIN_S
    while True:
        try:
            return act()
        except sqlite3.Error as error:
            undo()
            waited_s = time.monotonic() - start_s
            if not is_busy(error) or waited_s >= busy_s:
                raise translate(error, path) from error
        except BaseException:
            undo()
            raise
        time.sleep(random.uniform(pause_s / 2, pause_s))  # noqa: S311 - jitter, no secret
        pause_s = min(pause_s * 1.5, _PAUSE_MAX_S if waited_s < _STUCK_S else _PAUSE_STUCK_S)
