"""Placement of a retry on another node than the one where it failed.

The store deals a queue's ready jobs to a plan's assignments in order. So a leader that has read the first ids decides
where each goes by the order of its plan. If the queue changes in between, a job may land elsewhere.
"""

from __future__ import annotations

from collections import Counter
from itertools import groupby
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.execution.run_reports import RETRY_S
from callboard.core.leader.outliers import queues_of
from callboard.core.records import Assignment

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.execution.run_reports import PoolId, Retry, RunReport
    from callboard.core.records import Plan, PoolView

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


def pending(reports: Mapping[PoolId, RunReport], now_s: float) -> dict[int, FailedRun]:
    """Return the last failure of each job that is to run again, by its digest."""
    runs = [
        FailedRun(key, retry, report.is_failing)
        for key, report in reports.items()
        for retry in report.retries
        if now_s < retry.due_s + RETRY_S
    ]
    return {one.retry.digest: one for one in sorted(runs, key=lambda one: one.retry.token)}


def steered(
    plan: Plan, queue: str, head: Sequence[FailedRun | None], pools: Mapping[PoolId, PoolView], now_s: float
) -> Plan:
    """Return the plan with the queue's retries moved to other pools, by an exchange or to a free slot.

    Args:
        plan: The usual plan.
        queue: The queue's name.
        head: For each of its first ready jobs, the last failure, if any.
        pools: The pools that may receive jobs.
        now_s: The time by the clock of `head`.
    """
    targets = [(one.session, one.pool) for one in plan.assignments if one.queue == queue for _ in range(one.jobs)]
    avoids = {at: one.pool for at, one in enumerate(head) if one is not None}
    free = Counter(
        {
            key: min(pool.report.slots, pool.report.capacity) - pool.held
            for key, pool in pools.items()
            if queue in queues_of(pool)
        }
    )
    for one in plan.assignments:
        if (one.session, one.pool) in free:
            free[one.session, one.pool] -= one.jobs
    for at, failed in enumerate(head[: len(targets)]):
        if failed is None or targets[at] != failed.pool:
            continue
        partner = next(
            (other for other, key in enumerate(targets) if failed.pool not in (key, avoids.get(other))), None
        )
        roomiest = max((key for key in free if key != failed.pool), key=free.__getitem__, default=None)
        if partner is not None:
            targets[at], targets[partner] = targets[partner], targets[at]
        elif roomiest is not None and free[roomiest] > 0:
            targets[at] = roomiest
            free.update({roomiest: -1, failed.pool: 1})
        elif roomiest is not None and failed.is_failing and now_s < failed.retry.due_s + WAIT_S:
            targets[at:] = [key for key in targets[at:] if key != failed.pool]
            break
    return plan._replace(
        assignments=(
            *(one for one in plan.assignments if one.queue != queue),
            *(Assignment(*key, queue, len(list(run))) for key, run in groupby(targets)),
        )
    )
