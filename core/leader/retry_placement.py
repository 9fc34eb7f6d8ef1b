"""The failed runs whose retries are to go to another pool; `placement.py` chooses it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.execution.run_reports import RETRY_S

if TYPE_CHECKING:
    from collections.abc import Mapping

    from callboard.core.execution.run_reports import PoolId, Retry, RunReport

READY_MAX: Final = 100
"""With more ready jobs, every free slot is filled at once, and the ids are not worth a read."""
WAIT_S: Final = 2.0
"""Time for which a retry waits for another node's slot while its own pool keeps failing. It holds up its queue."""
EARLY_S: Final = 0.5
"""Allowance for the error in a reported due time."""


class FailedRun(NamedTuple):
    """A job's last failure. `is_failing` means that the pool's latest run has failed too."""

    pool: PoolId
    retry: Retry
    is_failing: bool

    def may_wait(self, now_s: float) -> bool:
        """Return whether the retry had better wait for a slot in another pool."""
        return self.is_failing and now_s < self.retry.due_s + WAIT_S


def pending(reports: Mapping[PoolId, RunReport], now_s: float) -> dict[int, FailedRun]:
    """Return the last failure of each job that is to run again, by its digest."""
    runs = [
        FailedRun(key, retry, report.is_failing)
        for key, report in reports.items()
        for retry in report.retries
        if now_s < retry.due_s + RETRY_S
    ]
    return {one.retry.digest: one for one in sorted(runs, key=lambda one: one.retry.token)}
