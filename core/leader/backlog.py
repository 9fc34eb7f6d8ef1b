"""Due jobs where one queue has a heap of them: the others' have their turn all the same.

A SQL store has the delayed jobs of all queues in one order, by when they are due. A leader that moves the first ones
comes to another queue's job when the heap before it is gone. So while there are more than one act moves, half of each
act is for jobs that were read ahead: what has become due since, and what stands further back, the newest first. Only
their numbers are remembered, some of each queue.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

Place = tuple[int, int]
"""Where a delayed job stands: when it is due, in ms, and its number."""
READ_MAX: Final = 5_000
"""Jobs that one look reads."""
KEPT_MAX: Final = 2_000
"""Numbers of one queue that are remembered."""
_FIRST: Final[Place] = (-1, 0)


class Backlog:
    """What a leader has read ahead.

    Attributes:
        newest: what is behind this has not been read.
        oldest: nor has what is before this.
    """

    def __init__(self, now_ms: int) -> None:
        """Nothing is known of what is due by now, nor of what comes."""
        self.newest: Place = (now_ms, 0)
        self.oldest: Place = self.newest
        self._found: dict[str, deque[int]] = {}
        self._passed: dict[str, Place] = {}  # where there were too many of a queue

    def saw_newer(self, rows: Iterable[tuple[int, int, str]], now_ms: int) -> None:
        """What stands behind `newest`, in order: when each is due, its number, its queue."""
        for due_ms, n, queue in rows:
            if due_ms > now_ms:
                return
            self.newest = due_ms, n
            self._keep(queue, n, (due_ms, n + 1))

    def saw_older(self, rows: Collection[tuple[int, int, str]]) -> None:
        """What stands before `oldest`, the last one first."""
        for due_ms, n, queue in rows:
            self.oldest = due_ms, n
            self._keep(queue, n, (due_ms, n + 1))
        if len(rows) < READ_MAX:
            self.oldest = _FIRST

    def _keep(self, queue: str, n: int, place: Place) -> None:
        kept = self._found.setdefault(queue, deque())
        if len(kept) < KEPT_MAX:
            kept.append(n)
        else:
            self._passed[queue] = max(place, self._passed.get(queue, _FIRST))

    def turns(self, most: int, served: Collection[str]) -> list[int]:
        """Numbers of jobs whose turn it is, at most so many; none of the queues that are served otherwise.

        They may be no longer due: somebody may have cancelled or moved them.
        """
        queues = [queue for queue in self._found if queue not in served][:most]
        chosen: list[int] = []
        for queue in queues:
            kept = self._found.pop(queue)
            chosen += [kept.popleft() for _ in range(min(len(kept), max(1, most // len(queues))))]
            if kept:
                self._found[queue] = kept  # behind the others, next time
            elif queue in self._passed:
                self.oldest = max(self.oldest, self._passed.pop(queue))
        return chosen
