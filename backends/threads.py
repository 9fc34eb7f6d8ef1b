"""Background threads."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable


def started(target: Callable[[], None], name: str) -> threading.Thread:
    """Start and return a daemon thread. The caller never holds an unstarted one, which could not be joined.

    Raises:
        RuntimeError: The system can't start another thread.
    """
    thread = threading.Thread(target=target, name=name, daemon=True)
    thread.start()
    return thread
