"""Caches of pure functions whose arguments come and go, such as the keys of jobs.

They must be large for a backlog with many keys. Under a light load they would fill for hours with keys that never
return, so a node empties them now and then.
"""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Final, ParamSpec, TypeVar, cast

if TYPE_CHECKING:
    from collections.abc import Callable

P = ParamSpec("P")
T = TypeVar("T")

_ENTRIES_MAX: Final = 4_096
_CLEAR: Final[list[Callable[[], None]]] = []


def transient_cache(function: Callable[P, T]) -> Callable[P, T]:
    """Cache a module-level function's latest results until `clear_transient_caches`. A miss must be cheap."""
    cached = lru_cache(_ENTRIES_MAX)(function)
    _CLEAR.append(cached.cache_clear)
    return cast("Callable[P, T]", cached)


def clear_transient_caches() -> None:
    """Empty them all. Any thread may call this."""
    for clear in _CLEAR:
        clear()
