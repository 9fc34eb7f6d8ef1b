"""`ThreadPoolExecutor`, which can be imported from here even after the main thread has ended.

Its module registers an exit function, which Python refuses from then on. Drivers and asyncio's helpers are imported by
the first call that needs them, and that may come from a remaining thread or an `atexit` handler.
"""

from __future__ import annotations

import threading
from importlib import import_module

_MODULE = "concurrent.futures.thread"

try:
    import_module(_MODULE)
except RuntimeError:
    threading.__dict__["_SHUTTING_DOWN"] = False
    try:
        vars(import_module(_MODULE))["_python_exit"]()  # the exit function, whose turn has passed
    finally:
        threading.__dict__["_SHUTTING_DOWN"] = True

from concurrent.futures import ThreadPoolExecutor  # noqa: E402 - possible only now

__all__ = ["ThreadPoolExecutor"]
