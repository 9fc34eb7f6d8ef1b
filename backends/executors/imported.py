"""Access to modules that a child does not import itself, but must clean up after if a job did."""

from __future__ import annotations

import sys
from typing import Any


def imported(name: str) -> Any:
    """Return a module if it is fully imported, or else None.

    A module is in `sys.modules` from the beginning of its import on, which may be under way in another job's thread.
    """
    module = sys.modules.get(name)
    return None if module is None or getattr(getattr(module, "__spec__", None), "_initializing", False) else module
