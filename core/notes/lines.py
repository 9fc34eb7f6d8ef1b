"""The act that reads who stands first in the lines of jobs, and what is composed of it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from callboard.core.checks import check_page
from callboard.core.records import DueTime, Front
from callboard.core.storing.lines import LATER

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.records import Lines



class LineStore(Protocol):
    """See `core/storing/lines.py`."""

    def lines(self, fronts: Sequence[Front], *, lengths_of: str = "") -> Lines:
        """Read the first jobs of lines in one round trip; with them how long each line of a kind is.

        Args:
            fronts: each of `core.checks.PAGE_MAX` jobs at most.
            lengths_of: the prefix of a kind, which ends with a space. Its jobs are counted, however many they are.
        """
        ...


class LineReads(LineStore, Protocol):
    """Composed of that."""

    def due_times(self, limit: int) -> tuple[DueTime, ...]:
        """When the next delayed jobs are due, earliest first, 1,000 at most; without those on shelves."""
        check_page(limit)
        (first,) = self.lines([Front(LATER, limit)]).fronts
        return tuple(DueTime(one.queue, one.place) for one in first)

    def first_in_line(self, queues: Sequence[str]) -> Mapping[str, int]:
        """Since when (in ms) the job waits that is given away next, by queue; without those that have none."""
        fronts = self.lines([Front(queue, 1) for queue in queues]).fronts
        return {first[0].queue: first[0].due_ms for first in fronts if first}
