"""A check by reference counts that only its holder can reach some plain data, which then needs no copy."""

from __future__ import annotations

import gc
import sys
from numbers import Number
from typing import Final

_CONTAINERS: Final[frozenset[type]] = frozenset({dict, list, tuple})
_LEAVES: Final = (str, bytes, int, float, type(None), Exception, Number)


def is_unshared(holder: list[object]) -> bool:
    """Return True if a list holds only plain data, and nothing else refers to any of its dicts, lists and tuples.

    It reads a whole level of nesting at a time, which is several times faster than a call for each part. A cycle ends
    the walk, since it makes a second reference.
    """
    level = gc.get_referents(holder)
    while True:
        kinds: set[type] = set(map(type, level))
        if not all(issubclass(kind, _LEAVES) for kind in kinds - _CONTAINERS):
            return False
        if kinds.isdisjoint(_CONTAINERS):
            return True
        level = [one for one in level if type(one) in _CONTAINERS]
        if _references_max(level) > _ONE_OWNER:
            return False
        level = gc.get_referents(*level)


def _references_max(values: list[object]) -> int:
    return max(map(sys.getrefcount, values))


_ONE_OWNER: Final = _references_max([[]]) + 1
"""The count for a value with one owner. It is measured, since the references of the count itself vary by version."""
