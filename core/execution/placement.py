"""Which child gets which waiting job.

Jobs go in order. Each goes to a free slot, else to the child where one is expected to be free first, if that is within
about 20 ms; so a batch never starves behind a long job. A careful job goes to a free slot, and nothing waits behind it
in that child. A job that lost a node or a neighbour before goes to an empty child and has it for itself.
Where the first job of the line finds no place the others wait too: what holds it back (no child has room) holds them
back as well, and a job that waits for an empty child would otherwise wait for ever.

Jobs that are alike are shared out by counts, and each child gets its share in one piece: so their ends come as runs.
"""

from __future__ import annotations

import heapq
from bisect import bisect_right
from enum import IntEnum
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.execution.prefetch import AHEAD_MAX_S, HELD_MAX

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

UNKNOWN: Final = float("inf")
"""Expected seconds of a job whose name never ran here."""

_FREE: Final = -1.0


class Need(IntEnum):
    """What a job needs of its child."""

    ROOM = 0  # it may wait behind others
    SLOT = 1  # it starts at once, and nothing waits behind it
    CHILD = 2  # it has its child for itself


class ChildLoad(NamedTuple):
    """A child that takes jobs.

    Attributes:
        slots: jobs that it runs side by side.
        held: jobs that it has, running and waiting.
        work_s: expected seconds of all of them together.
    """

    slots: int
    held: int
    work_s: float


def place(
    line: Iterable[tuple[float, Need, int]], children: Sequence[ChildLoad], ahead_max_s: float = AHEAD_MAX_S,
) -> list[tuple[int, int]]:
    """Who gets the first jobs of the line, in its order: a child's position, and so many of a group. The rest waits.

    Args:
        line: groups of jobs: the seconds that each is expected to take (UNKNOWN where its name never ran here),
            what that needs of its child, and how many they are: several need no more than room.
        children: those that take jobs now; a child that a job has for itself is not among them.
        ahead_max_s: how long a job may be expected to wait in a child without a free slot.
    """
    loads = _Loads(children, ahead_max_s)
    placed: list[tuple[int, int]] = []
    for expected_s, need, jobs in line:
        if jobs == 1:
            given = loads.give_child() if need is Need.CHILD else loads.give(expected_s, need, 1)
            if given is None:
                break
            placed.append(given)
            continue
        shares: dict[int, int] = {}
        left, step = jobs, -(-jobs // max(len(children), 1))
        while left and (given := loads.give(expected_s, need, min(step, left))) is not None:
            shares[given[0]] = shares.get(given[0], 0) + given[1]
            left -= given[1]
        placed += shares.items()
        if left:
            break
    return placed


class _Loads:
    """The children, by who is to get the next job."""

    def __init__(self, children: Sequence[ChildLoad], ahead_max_s: float) -> None:
        self._children = children
        self._ahead_max_s = ahead_max_s
        self._work_s = [load.work_s for load in children]
        self._heap = [(_key(*load), load.held, position) for position, load in enumerate(children) if load.slots > 0]
        heapq.heapify(self._heap)

    def give_child(self) -> tuple[int, int] | None:
        """An empty one, which gets nothing more."""
        empty = next((entry for entry in self._heap if entry[1] == 0), None)
        if empty is None:
            return None
        self._heap.remove(empty)
        heapq.heapify(self._heap)
        return empty[2], 1

    def give(self, expected_s: float, need: Need, most: int) -> tuple[int, int] | None:
        """The next one, and how many of these jobs it gets; None: none has room."""
        heap = self._heap
        while heap and heap[0][1] >= HELD_MAX:
            heapq.heappop(heap)
        if not heap or heap[0][0] > (_FREE if need else self._ahead_max_s):
            return None
        _, held, position = heap[0]
        slots, work_s, jobs = self._children[position].slots, self._work_s[position], 1
        if most > 1:
            most = min(most, HELD_MAX - held)
            jobs = min(most, slots - held) if held < slots else self._fit(slots, held, work_s, expected_s, most)
        work_s = self._work_s[position] = UNKNOWN if need else work_s + jobs * expected_s
        heapq.heapreplace(heap, (_key(slots, held + jobs, work_s), held + jobs, position))
        return position, jobs

    def _fit(self, slots: int, held: int, work_s: float, expected_s: float, most: int) -> int:
        """How many may wait in a child, where one may."""
        return bisect_right(range(most), self._ahead_max_s, 1,
                            key=lambda before: _key(slots, held + before, work_s + before * expected_s))


def _key(slots: int, held: int, work_s: float) -> float:
    """What children are ordered by: those with a free slot first, then by the seconds until one is free for one more.

    The first of several slots is free after a part of its job's time only.
    """
    return _FREE if held < slots else work_s / held * (held - slots + 1) / slots
