"""Which keys' stored entries the leader has in memory: all while there are few, and else those that it has used."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable

UNUSED_MAX: Final = 2_000
"""Approximate maximum of keys that stay in memory although no job waits for them or holds them."""


class LoadedKeys:
    """The index of a cache. Only the leader writes the entries, so it is right about a loaded key."""

    def __init__(self, *, is_partial: bool) -> None:
        """Start with no keys if `is_partial`, and else with all."""
        self.is_partial = is_partial
        self._keys: set[str] = set()
        self._used = 0

    def missing(self, keys: Iterable[str]) -> list[str]:
        """Return those of these keys that must be read before a decision."""
        return sorted(set(keys) - self._keys) if self.is_partial else []

    def add(self, keys: Iterable[str]) -> None:
        """Record that these keys were read, whether or not they have entries."""
        self._keys.update(keys)

    def evict(self, cached: Collection[str], in_use: Callable[[], set[str]]) -> list[str]:
        """Return the keys to remove from the cache, if it has grown too large. All its changes must be stored."""
        if max(len(cached), len(self._keys)) <= UNUSED_MAX + 2 * self._used:
            return []
        used = in_use()
        unused = [key for key in cached if key not in used]
        self._used = len(used)
        if unused or self.is_partial:
            self._keys = used.difference(self.missing(used))
            self.is_partial = True
        return unused
