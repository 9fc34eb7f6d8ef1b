"""Fair promotion of due jobs, so that one queue's backlog does not delay other queues.

A SQL store orders the delayed jobs of all queues by due time. Promoting only the first ones would reach another queue's
job only after the whole backlog. So while more jobs are due than one operation moves, half of each operation goes to
jobs that were read ahead: newly due ones, and those at the back, newest first. Only their numbers are kept, with a cap
per queue.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

Position = tuple[int, int]
"""A delayed job's position: its due time in ms, and its number."""
READ_MAX: Final = 5_000
"""Maximum jobs per read."""
KEPT_MAX: Final = 2_000
"""Maximum job numbers kept per queue."""
_FIRST: Final[Position] = (-1, 0)


class Backlog:
    """The due jobs that a leader has read ahead.

    Attributes:
        newest: Positions after this one are unread.
        oldest: Positions before this one are unread.
    """

    def __init__(self, now_ms: int) -> None:
        self.newest: Position = (now_ms, 0)
        self.oldest: Position = self.newest
        self._found: dict[str, deque[int]] = {}
        self._passed: dict[str, Position] = {}  # by queue, where jobs beyond `KEPT_MAX` were skipped

    def saw_newer(self, rows: Iterable[tuple[int, int, str]], now_ms: int) -> None:
        """Record the rows (due time, number, queue) after `newest`, given in ascending order."""
        for due_ms, n, queue in rows:
            if due_ms > now_ms:
                return
            self.newest = due_ms, n
            self._keep(queue, n, (due_ms, n + 1))

    def saw_older(self, rows: Collection[tuple[int, int, str]]) -> None:
        """Record the rows before `oldest`, given in descending order."""
        for due_ms, n, queue in rows:
            self.oldest = due_ms, n
            self._keep(queue, n, (due_ms, n + 1))
        if len(rows) < READ_MAX:
            self.oldest = _FIRST

    def _keep(self, queue: str, n: int, position: Position) -> None:
        kept = self._found.setdefault(queue, deque())
        if len(kept) < KEPT_MAX:
            kept.append(n)
        else:
            self._passed[queue] = max(position, self._passed.get(queue, _FIRST))

    def turns(self, most: int, served: Collection[str]) -> list[int]:
        """Return up to `most` numbers of jobs to promote next, skipping the queues in `served`.

        The jobs may have been cancelled or moved since they were read.
        """
        queues = [queue for queue in self._found if queue not in served][:most]
        chosen: list[int] = []
        for queue in queues:
            kept = self._found.pop(queue)
            chosen += [kept.popleft() for _ in range(min(len(kept), max(1, most // len(queues))))]
            if kept:
                self._found[queue] = kept  # this queue goes last next time
            elif queue in self._passed:
                self.oldest = max(self.oldest, self._passed.pop(queue))
        return chosen
