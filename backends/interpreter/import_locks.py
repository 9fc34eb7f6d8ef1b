"""The locks of the import system, which have no public interface."""

from __future__ import annotations

import importlib
import threading
from typing import Any


def waits_for_our_import(thread: threading.Thread) -> bool:
    """Return True if a thread waits for a module that the calling thread is importing."""
    locks: Any = getattr(importlib, "_bootstrap")._blocking_on.get(thread.ident, ())  # noqa: B009, SLF001 - not in the stubs
    return any(lock.owner == threading.get_ident() for lock in list(locks))
