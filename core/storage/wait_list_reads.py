"""The store operation that reads the heads of wait lists, and the queries built on it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, Protocol

from callboard.core.checks import check_page
from callboard.core.records import DueTime, ListHead
from callboard.core.storage.wait_lists import LATER

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.records import WaitLists

LENGTHS_MAX: Final = 5_000
"""The most wait lists that one statement or script counts. Each is counted whole, since jobs move within it."""


class WaitListStore(Protocol):
    """Reading of wait lists; see `core/storage/wait_lists.py`."""

    def read_wait_lists(self, heads: Sequence[ListHead], *, lengths_of: str = "") -> WaitLists:
        """Read the heads of wait lists, and optionally the lengths of all lists of one kind.

        It takes one round trip, and another for each `LENGTHS_MAX` lists.

        Args:
            heads: The wait-list heads to read, each of at most `core.checks.PAGE_MAX` jobs.
            lengths_of: The prefix of a kind of wait list, ending with a space. All their jobs are counted.
        """
        ...


class WaitListReads(WaitListStore, Protocol):
    """Queries built on `WaitListStore.read_wait_lists`."""

    def due_times(self, limit: int) -> tuple[DueTime, ...]:
        """Return the due times of up to 1,000 delayed jobs, earliest first, excluding unroutable ones."""
        check_page(limit)
        (first,) = self.read_wait_lists([ListHead(LATER, limit)]).heads
        return tuple(DueTime(one.queue, one.position) for one in first)

    def waiting_since(self, queues: Sequence[str]) -> Mapping[str, int]:
        """Return the time (ms) since which each queue's next job has waited, omitting queues with no ready job."""
        heads = self.read_wait_lists([ListHead(queue, 1) for queue in queues]).heads
        return {first[0].queue: first[0].due_ms for first in heads if first}
