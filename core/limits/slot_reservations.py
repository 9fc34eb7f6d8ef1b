"""The slots that a busy pool keeps free for a moment, for jobs with limit keys that are about to start.

A limit never makes up for a late start, and the pool's next slot may be far off. So a slot is kept just before a job's
rate has room, and just after a run has ended whose key the leader must pass on.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Iterable

    from callboard.core.records import TakenJob

RESERVE_MAX_S: Final = 0.06
"""The longest that a slot is kept free for one job."""


class SlotReservations:
    """One pool's reservations.

    Attributes:
        jobs: One job for each slot that is kept. An ended one stands for its key's next job.
        next_s: The time at which `update` is due, unless jobs start or end before.
    """

    def __init__(self) -> None:
        self.jobs: list[TakenJob] = []
        self.next_s = math.inf
        self._ended: list[tuple[TakenJob, float]] = []

    def __bool__(self) -> bool:
        """Return whether a slot is kept, or is going to be."""
        return bool(self.jobs or self._ended) or self.next_s < math.inf

    def ended(self, jobs: Iterable[TakenJob], now_s: float) -> None:
        """Record runs whose keys no job has taken over, although prefetched jobs wait for those."""
        self._ended += ((job, now_s) for job in jobs)

    def permitted(self, jobs: int) -> None:
        """Record that so many jobs have got their keys from the leader, and take the slots of ended runs."""
        del self._ended[:jobs]

    def update(self, awaiting_rate: Iterable[tuple[TakenJob, float]], expected_ends: int, now_s: float) -> bool:
        """Decide on the slots to keep now, and return whether that has changed.

        Args:
            awaiting_rate: The jobs that wait only for their rates, each with the time of its start.
            expected_ends: The pool's ends within `RESERVE_MAX_S`. No slot is kept once another is likely to be free.
            now_s: The node's clock.
        """
        keep_s = RESERVE_MAX_S / max(1, expected_ends)
        self._ended = [(job, ended_s) for job, ended_s in self._ended if ended_s + keep_s > now_s]
        jobs = [job for job, _ in self._ended]
        changes_s = [ended_s + keep_s for _, ended_s in self._ended]
        for job, start_s in awaiting_rate:
            if start_s - keep_s <= now_s:
                jobs.append(job)
            else:
                changes_s.append(start_s - keep_s)
        has_changed = jobs != self.jobs
        self.jobs = jobs
        self.next_s = min(changes_s, default=math.inf)
        return has_changed
