"""Caches of pure functions whose arguments come and go, such as the keys of jobs.

They must be large for a backlog with many keys. Under a light load they would fill for hours with keys that never
return, so a node trims them now and then.
"""

from __future__ import annotations

from functools import lru_cache
from typing import TYPE_CHECKING, Final, cast

if TYPE_CHECKING:
    from collections.abc import Callable


_ENTRIES_MAX: Final = 4_096
_TRIMS: Final[list[Callable[[], None]]] = []


def transient_cache[**P, T](function: Callable[P, T]) -> Callable[P, T]:
    """Cache a module-level function's latest results until `trim_caches`. A miss must be cheap."""
    cached = lru_cache(_ENTRIES_MAX)(function)
    _TRIMS.append(cached.cache_clear)
    return cast("Callable[P, T]", cached)


class WorkingSet[K, T]:
    """A module-level cache for a slow function. A result stays as long as it is used between any two trims."""

    def __init__(self, function: Callable[[K], T], entries_max: int) -> None:
        """Start empty. It also trims itself, whenever `entries_max` results have been used since the last trim."""
        self._function, self._entries_max = function, entries_max
        self._used: dict[K, T] = {}
        self._older: dict[K, T] = {}
        _TRIMS.append(self._trim)

    def get(self, key: K) -> T:
        """Return the function's result."""
        used, older = self._used, self._older  # a trim in another thread replaces them, and removes no entry
        if key not in used:
            used[key] = older[key] if key in older else self._function(key)
            if len(used) > self._entries_max:
                self._trim()
        return used[key]

    def _trim(self) -> None:
        self._older, self._used = self._used, {}


def trim_caches() -> None:
    """Empty the transient caches, and drop the unused results of working sets. Any thread may call this."""
    for trim in _TRIMS:
        trim()
