"""Access to modules that a worker process does not import itself, but must clean up after if a job did."""

from __future__ import annotations

import sys
import threading
from typing import Any


def imported(name: str) -> Any:
    """Return a module if it is fully imported, or else None.

    A module is in `sys.modules` from the beginning of its import on, which may be under way in another job's thread.
    """
    module = sys.modules.get(name)
    return None if module is None or getattr(getattr(module, "__spec__", None), "_initializing", False) else module


def is_importing() -> bool:
    """Return True if the calling thread is within an import, where it holds that module's lock."""
    locks = [reference() for reference in list(sys.modules["_frozen_importlib"]._module_locks.values())]  # noqa: SLF001 - nothing public tells the thread
    return any(getattr(lock, "owner", None) == threading.get_ident() for lock in locks)
