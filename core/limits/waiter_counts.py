"""The lines in which jobs wait for keys, put together: as few rows for 100,000 keys of a family as for ten."""

from __future__ import annotations

from heapq import nlargest
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.limits.wait_lists import key_of_line

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from callboard.core.records import KeyRow

CROWDS_MAX: Final = 50
"""The largest. The others are there as one, without a name."""
LINES_MAX: Final = 5
"""Lines that a crowd names; the longest."""


class WaiterGroup(NamedTuple):
    """Who waits for a key, or for the keys of a family.

    Attributes:
        keys: how many keys they wait for.
        lines: the longest, each with its jobs.
    """

    name: str
    jobs: int
    keys: int
    lines: tuple[tuple[str, int], ...]


class Names:
    """Under which name a key is listed."""

    def __init__(self, keys: Iterable[KeyRow], own: str = "") -> None:
        """`keys`: those that have numbers or a stop count. `own`: one more name that is listed by itself."""
        self.given = {row.key for row in keys if row.limit is not None or row.stop is not None} | ({own} - {""})
        self._families = sorted((name for name in self.given if name.endswith("*") and name != "*"), key=len,
                                reverse=True)

    def of(self, key: str) -> str:
        """Its own, if an operator named it; else its family's: the longest that he named, or what its colon says."""
        if key in self.given:
            return key
        head, colon, _ = key.partition(":")
        return next((name for name in self._families if key.startswith(name[:-1])), f"{head}:*" if colon else key)


def crowds_of(lengths: Mapping[str, int], names: Names) -> tuple[WaiterGroup, ...]:
    """Those of these lines that are for a key; the largest crowd first."""
    named: dict[str, list[str]] = {}
    for line in lengths:
        if (key := key_of_line(line)) is not None:
            named.setdefault(names.of(key), []).append(line)
    order = sorted(named, key=lambda name: (-sum(lengths[line] for line in named[name]), name))
    crowds = [_crowd(name, named[name], lengths) for name in order[:CROWDS_MAX]]
    if others := [line for name in order[CROWDS_MAX:] for line in named[name]]:
        crowds.append(_crowd("", others, lengths))
    return tuple(crowds)


def _crowd(name: str, lines: list[str], lengths: Mapping[str, int]) -> WaiterGroup:
    longest = nlargest(LINES_MAX, lines, key=lengths.__getitem__)
    return WaiterGroup(name, sum(lengths[line] for line in lines), len({key_of_line(line) for line in lines}),
                 tuple((line, lengths[line]) for line in longest))
