"""What a pool must tell the store about its jobs' keys and permits before it sends their outcomes."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

from callboard.core.limits.start_permits import hand_over, report_started, return_prefetched_permits
from callboard.core.storage.job_states import in_parts

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from callboard.core.limits.handover import Handover
    from callboard.core.ports import JobStore
    from callboard.core.records import Held


class PermitReports:
    """Queues that the Worker appends to, and its I/O thread writes to the store.

    Attributes:
        handovers: Keys that were passed to prefetched jobs.
        starts: Runs under a rate limit, each with a time by which it had started.
        unstarted: Prefetched runs under a rate limit that will never start.
    """

    def __init__(self, store: JobStore, clock: Callable[[], float]) -> None:
        self._store = store
        self._clock = clock
        self.handovers: deque[Handover] = deque()
        self.starts: deque[tuple[Held, float]] = deque()
        self.unstarted: deque[Held] = deque()

    def flush(self) -> None:
        """Write all that is queued. If the store raises, the next call writes the rest."""
        # Copied first, so that no start is reported before the handover that led to it.
        starts, unstarted = _copy(self.starts), _copy(self.unstarted)
        for handovers in _consume(self.handovers, _copy(self.handovers)):
            hand_over(self._store, handovers)
        for started in _consume(self.starts, starts):
            now_s = self._clock()
            report_started(self._store, {run: now_s - started_s for run, started_s in started})
        for runs in _consume(self.unstarted, unstarted):
            return_prefetched_permits(self._store, runs)


def _copy[T](queue: deque[T]) -> list[T]:
    """Copy by index: iteration fails if the Worker appends meanwhile."""
    return [queue[at] for at in range(len(queue))]


def _consume[T](queue: deque[T], first: Sequence[T]) -> Iterator[Sequence[T]]:
    """Yield a queue's first items in parts, and remove each part once the caller has processed it."""
    for part in in_parts(first):
        yield part
        for _ in part:
            queue.popleft()
