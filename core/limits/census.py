"""The lines in which jobs wait to be let in, put together: as few rows for 100,000 keys of a family as for ten."""

from __future__ import annotations

from enum import StrEnum
from heapq import nlargest
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.limits.lines import TENANT, key_of_line, queue_of_line, resting_queue

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from callboard.core.records import KeyRow

CROWDS_MAX: Final = 50
"""Of each kind; the largest. The others are there as one, without a name."""
LINES_MAX: Final = 5
"""Lines that a crowd names; the longest."""


class For(StrEnum):
    """What a line is for."""

    KEY = "key"
    TENANT = "tenant"
    QUEUE = "queue"
    TIME = "time"


class Crowd(NamedTuple):
    """Lines that are alike.

    Attributes:
        name: of a key or a family; of the queue whose tenants take turns, or that gives nothing away.
        keys: how many keys they are for.
        lines: the longest, each with its jobs.
    """

    kind: For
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


def crowds_of(lengths: Mapping[str, int], names: Names) -> tuple[Crowd, ...]:
    """All these lines; of each kind the largest crowd first."""
    found: dict[For, dict[str, list[str]]] = {kind: {} for kind in For}
    for line in lengths:
        kind, name = _crowd_of(line, names)
        found[kind].setdefault(name, []).append(line)
    crowds: list[Crowd] = []
    for kind, named in found.items():
        sizes = {name: sum(lengths[line] for line in lines) for name, lines in named.items()}
        order = sorted(named, key=lambda name: (-sizes[name], name))
        crowds += [_crowd(kind, name, named[name], lengths) for name in order[:CROWDS_MAX]]
        if others := [line for name in order[CROWDS_MAX:] for line in named[name]]:
            crowds.append(_crowd(kind, "", others, lengths))
    return tuple(crowds)


def _crowd_of(line: str, names: Names) -> tuple[For, str]:
    if (key := key_of_line(line)) is not None:
        return For.KEY, names.of(key)
    if line.startswith(TENANT):
        return For.TENANT, queue_of_line(line)
    queue = resting_queue(line)
    return (For.TIME, "") if queue is None else (For.QUEUE, queue)


def _crowd(kind: For, name: str, lines: list[str], lengths: Mapping[str, int]) -> Crowd:
    longest = nlargest(LINES_MAX, lines, key=lengths.__getitem__)
    return Crowd(kind, name, sum(lengths[line] for line in lines),
                 len({key_of_line(line) for line in lines}) if kind is For.KEY else 0,
                 tuple((line, lengths[line]) for line in longest))
