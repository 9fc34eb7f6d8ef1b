"""Direct dispatch: rules that an idle leader stores so that a push can assign a single job itself.

The store writes that job as running, with a token of the rule's epoch, and notifies its node in the same operation.
That saves a disk sync and the leader's round. A rule holds only while its leader waits, so anything that notifies the
leader ends it. The store checks the other conditions at each push, as for any plan: `core/ports/store.py` lists them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.leader.failure_detector import SUSPECT_SHARE
from callboard.core.records import Assignment, DirectDispatch, Plan, UniqueUntil
from callboard.core.storage.ids import FLOW_NAME, MEMBER, is_member, split_id
from callboard.core.storage.placement import ready_at_once

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from callboard.core.kv.values import Change
    from callboard.core.records import NewJob, SessionId, Survey

ASSIGNMENTS_MAX: Final = 50
"""Maximum queues in the plan. The store tries each, though at most one has a job, so with more a survey is faster."""
GIVEN: Final = "given-"
"""Prefix of the notification topics for directly dispatched jobs."""
BODY_MAX_BYTES: Final = 4_096
"""Maximum body size, as the job travels in the notification. Larger ones take the usual path, which counts bytes."""
QUEUES_MAX: Final = 1_000
"""Maximum queues for direct dispatch, because the leader rewrites all rules whenever it starts to wait."""
_WITH_ROOT: Final = 2


# Eager assignment: a plan that a waiting leader applies as soon as it is notified. It skips the survey, which is a
# third of a single job's latency. The store bounds it like any plan: nothing beyond a pool's capacity, nothing to an
# ended or draining session. So the survey from before the wait is good enough. `core/leader/assignment.py` assigns any
# remaining jobs after a new survey.
def eager_plan(survey: Survey, own: SessionId | None, most: int = ASSIGNMENTS_MAX, but: Collection[str] = ()) -> Plan:
    """Plan to assign each queue's first jobs to the pool that was least loaded.

    The plan is empty if an isolated job waits, or if there are too many queues.

    Args:
        survey: The last survey, restricted to sessions that may receive jobs.
        own: The session of the leader's node. It wins ties, as it starts jobs without another store call.
        most: The maximum number of queues.
        but: Queues to exclude: those with opening hours may close before the plan is applied.
    """
    if survey.isolated:
        return Plan()
    single_node = all(view.session == own for view in survey.sessions)
    best: dict[str, tuple[float, Assignment]] = {}
    for view in sorted(survey.sessions, key=lambda view: view.session != own):
        if view.draining or view.isolating:
            continue
        for pool in view.pools:
            report = pool.report
            if min(report.capacity, report.slots) < 1:
                continue
            level = min(pool.held, report.capacity - 1) / report.slots  # its jobs may have finished since
            for queue, _ in report.queues:
                if (queue not in best or level < best[queue][0]) and queue not in but:
                    count = report.slots if single_node else 1
                    best[queue] = level, Assignment(view.session, report.name, queue, count)
    return Plan(tuple(assignment for _, assignment in best.values())) if len(best) <= most else Plan()


def direct_dispatches(survey: Survey, own: SessionId | None, but: Collection[str] = ()) -> tuple[DirectDispatch, ...]:
    """Return an idle leader's dispatch rules: for each queue, the slots that `eager_plan` would fill first.

    Args:
        survey: The last survey, restricted to sessions that may receive jobs.
        own: The session of the leader's node.
        but: Queues to exclude, because a rule would outlast their opening hours.
    """
    pools = {(view.session, pool.report.name): pool for view in survey.sessions for pool in view.pools}
    rules: list[DirectDispatch] = []
    for first in eager_plan(survey, own, QUEUES_MAX, but).assignments:
        pool = pools[first.session, first.pool]
        most = min(pool.report.slots, pool.held + first.jobs)
        rules.append(DirectDispatch(first.session, first.pool, first.queue, most))
    return tuple(rules)


def may_dispatch(jobs: Sequence[NewJob]) -> bool:
    """Return whether the last job of a push may be dispatched directly.

    That is a single job, or a workflow's only job, which is ready and frees no unique key when it starts.
    """
    if len(jobs) == 1:
        alone = not is_member(jobs[0].id) and split_id(jobs[0].id) is None  # so it never shares an assigned range
    else:
        alone = len(jobs) == _WITH_ROOT and jobs[0].name == FLOW_NAME and jobs[1].id.startswith(jobs[0].id + MEMBER)
    if not alone:
        return False
    job = jobs[-1]
    frees = job.unique is not None and job.unique_until is UniqueUntil.STARTED
    return not frees and ready_at_once(job) and len(job.body) <= BODY_MAX_BYTES


def may_dispatch_child(changes: Sequence[Change]) -> bool:
    """Return whether a key-value write pushes just a running job's child, which may be dispatched directly."""
    pushes = [change for change in changes if change.jobs or change.feed_items]
    return len(pushes) == 1 and pushes[0].run is not None and not pushes[0].feed_items and may_dispatch(pushes[0].jobs)


def dispatch_topic(session: SessionId, pool: str) -> str:
    """Return the notification topic for jobs dispatched directly to a pool."""
    return f"{GIVEN}{session}-{pool}"


def beats(silent_ms: int, ttl_ms: float) -> bool:
    """Return whether a node's last heartbeat is recent enough for direct dispatch, which no leader monitors."""
    return 0 <= silent_ms < SUSPECT_SHARE * ttl_ms
