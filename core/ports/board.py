"""The contract of a job store: what the operators' page reads."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    from callboard.core.records import JobsInOrder, JobState, PageMark, WaitingCount


WAITING_MAX: Final = 10_000
"""Jobs that wait for something else than time are counted up to here."""


class BoardStore(Protocol):
    """Reads that cost the same however much the store holds. Each is one transaction."""

    def in_order(
        self, state: JobState, queue: str | None, limit: int, after: PageMark | None = None
    ) -> JobsInOrder:
        """Jobs of one state in its own order, 1,000 at most: `after` goes on from an earlier page.

        Ready ones: those that are given away next come first; a queue must be named. Delayed and waiting ones: by line,
        place and push (`core.storing.lines.SPANS`), so delayed ones by when they are due, and shelves last. Those that
        ended: the newest end first. Others have no order but that of `jobs`.
        It looks at 10,000 rows at most: where a queue is named, a page may have fewer jobs than asked for, or none,
        and go on all the same.

        Raises:
            InvalidArgument: Raised for another state, for ready jobs without a queue, or for a limit out of bounds.
        """
        ...

    def workflows(self, state: JobState, limit: int, after: PageMark | None = None) -> JobsInOrder:
        """The same of workflows' own jobs, which are waiting, or have ended: of both the newest first.

        Raises:
            InvalidArgument: Raised for another state, or for a limit out of bounds.
        """
        ...

    def waiting(self) -> tuple[WaitingCount, ...]:
        """How many jobs of each queue wait for something else than time; of each kind, WAITING_MAX are counted."""
        ...
