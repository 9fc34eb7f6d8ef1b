"""The store interface for the dashboard's queries."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    from callboard.core.records import JobsInOrder, JobState, PageMark, WaitingCount


WAITING_MAX: Final = 10_000
"""The limit up to which jobs that wait for something other than time are counted."""


class BoardStore(Protocol):
    """Reads that cost the same however much the store holds. Each is one transaction."""

    def in_order(
        self, state: JobState, queue: str | None, limit: int, after: PageMark | None = None
    ) -> JobsInOrder:
        """Return a sorted page of up to 1,000 jobs in one state. `after` continues from an earlier page.

        Ready jobs come in assignment order, and need a queue. Delayed and waiting jobs sort by wait list, position and
        push order (`core.storage.wait_lists.SPANS`): delayed ones by due time, unroutable ones last. Finished jobs
        come most recently finished first. For other states, use `jobs`.

        At most 10,000 rows are scanned, so a page filtered by queue may be short or empty and still have a next page.

        Raises:
            InvalidArgument: Raised for another state, for ready jobs without a queue, or for a limit out of bounds.
        """
        ...

    def workflows(self, state: JobState, limit: int, after: PageMark | None = None) -> JobsInOrder:
        """Return a page of workflows' own jobs, waiting or finished, newest first.

        Raises:
            InvalidArgument: Raised for another state, or for a limit out of bounds.
        """
        ...

    def waiting(self) -> tuple[WaitingCount, ...]:
        """Count each queue's jobs that wait for something other than time, up to WAITING_MAX of each kind."""
        ...
