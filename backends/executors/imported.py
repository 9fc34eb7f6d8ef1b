"""Modules that a child does not load itself, and has to see to where a job has."""

from __future__ import annotations

import sys
from typing import Any


def imported(name: str) -> Any:
    """The module, if its import is over; else None.

    A module is in `sys.modules` from the beginning of its import on, which may be under way in another job's thread.
    """
    module = sys.modules.get(name)
    return None if module is None or getattr(getattr(module, "__spec__", None), "_initializing", False) else module
