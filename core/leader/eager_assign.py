"""What a leader that waits gives as soon as it is rung: without a look at the store, which costs a lone job a third.

The store bounds it as it does any plan: nothing beyond a pool's capacity, nothing to a session that has ended or
drains. So what the leader saw when it began to wait is good enough; what is left over is decided after a look, by
`core/leader/assignment.py`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.records import Assignment, Plan

if TYPE_CHECKING:
    from collections.abc import Collection

    from callboard.core.records import SessionId, Survey

ORDERS_MAX: Final = 50
"""The store carries out each order, though one queue at most has a job: with more queues a look is quicker."""


def head_start(survey: Survey, own: SessionId | None, most: int = ORDERS_MAX, but: Collection[str] = ()) -> Plan:
    """For each queue the first jobs, to the pool that was the emptiest.

    Nothing where a job waits to run alone, or for too many queues.

    Args:
        survey: what the leader saw last; its sessions that may get something.
        own: the session of the leader's node, which is first among equals: it starts jobs without another call.
        most: of queues.
        but: queues that are left out: with opening hours, they may be closed by the time that this is carried out.
    """
    if survey.isolated:
        return Plan()
    lone = all(view.session == own for view in survey.sessions)
    best: dict[str, tuple[float, Assignment]] = {}
    for view in sorted(survey.sessions, key=lambda view: view.session != own):
        if view.draining or view.isolating:
            continue
        for pool in view.pools:
            report = pool.report
            if min(report.capacity, report.slots) < 1:
                continue
            level = min(pool.held, report.capacity - 1) / report.slots  # what it held may have ended since
            for queue, _ in report.queues:
                if (queue not in best or level < best[queue][0]) and queue not in but:
                    count = report.slots if lone else 1
                    best[queue] = level, Assignment(view.session, report.name, queue, count)
    return Plan(tuple(order for _, order in best.values())) if len(best) <= most else Plan()
