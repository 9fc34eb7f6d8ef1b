"""The rules for a job that times out because of other jobs' items in a batched function.

Such a job runs again without losing an attempt, and its items then get calls of their own. So the item that hangs
ends up alone, and only its job is charged.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

FREE_TIMEOUTS_MAX: Final = 10
"""The most free timeouts of one job in a pool. Without a limit, no job of an overloaded model would ever fail."""
_JOBS_MAX: Final = 4_000
_FINISHED_SHARE: Final = 0.5
_UNFINISHED_SHARE: Final = 0.1


@dataclass(slots=True, eq=False)
class Caller:
    """One run of a job, as batched functions see it.

    Attributes:
        timeouts: The earlier runs that a batch has held up. After the first, its items share no call with others.
        finished_s: Its longest wait for one call with other jobs' items, among the calls that have ended.
        unfinished_s: The same, among those that went on when it stopped waiting.
        given_up_s: The same, among those that hung until it was snoozed.
        waits: For each of its open requests, a function that takes the time and updates `unfinished_s`.
    """

    timeouts: int = 0
    finished_s: float = 0.0
    unfinished_s: float = 0.0
    given_up_s: float = 0.0
    waits: dict[object, Callable[[float], None]] = field(default_factory=dict[object, Callable[[float], None]])

    def is_timeout_free(self, timeout_s: float, now_s: float) -> bool:
        """Return True if one call with other jobs' items took so much of the timeout that the job is not at fault."""
        for record_wait in list(self.waits.values()):  # of threads that the job has started
            record_wait(now_s)
        unfinished_s = max(self.unfinished_s, self.given_up_s)
        is_held_up = self.finished_s > timeout_s * _FINISHED_SHARE or unfinished_s > timeout_s * _UNFINISHED_SHARE
        return is_held_up and self.timeouts < FREE_TIMEOUTS_MAX


def remember(timeouts: dict[str, int], job_key: str, count: int) -> None:
    """Set a job's number of timeouts, and forget the oldest job if there are too many."""
    timeouts.pop(job_key, None)
    timeouts[job_key] = count
    if len(timeouts) > _JOBS_MAX:
        del timeouts[next(iter(timeouts))]
