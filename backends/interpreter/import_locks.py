"""The locks of the import system, which have no public interface."""

from __future__ import annotations

import importlib
import threading
from typing import Any


def waits_for_our_import(thread: threading.Thread) -> bool:
    """Return True if a thread waits for a module that the calling thread is importing."""
    waiting: Any = getattr(importlib, "_bootstrap")._blocking_on.get(thread.ident)  # noqa: B009, SLF001 - not in the stubs
    locks: list[Any] = list(waiting) if isinstance(waiting, list) else [waiting]  # pyright: ignore[reportUnknownArgumentType]  # a list since Python 3.12
    return any(getattr(lock, "owner", None) == threading.get_ident() for lock in locks)
