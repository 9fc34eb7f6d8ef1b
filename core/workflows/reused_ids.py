"""A workflow under the id of an earlier one, whose jobs and plan may have outlived it.

A store refuses the push while an earlier job has one of its ids. The producer then removes those that nobody needs,
and pushes again. The leader deletes the earlier plan before it reads the new workflow's changes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from callboard.core.errors import Conflict
from callboard.core.kv.kinds import PLAN
from callboard.core.kv.values import ABSENT, Change, Drop, Expect, Move, Sweep
from callboard.core.lifecycle import LIVE, Event
from callboard.core.records import JobState
from callboard.core.storage.ids import FLOW_NAME, MEMBER, flow_of
from callboard.core.storage.job_states import in_parts
from callboard.core.workflows.plan import At
from callboard.core.workflows.progress import flows_of, plan_of
from callboard.core.workflows.stored_plans import RESULT

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import Epoch, FlowChanges, FlowRow, JobChange, JobRecord


def remove_earlier_jobs(store: JobStore, job_ids: Sequence[str]) -> None:
    """Remove an earlier workflow's jobs that have these ids.

    Raises:
        Conflict: One of them is live, or on the failed list. Nothing was removed.
    """
    now_ms, flow = store.store_now_ms(), flow_of(job_ids[0])  # the time first: another producer may push meanwhile
    until_ms = now_ms if (root := store.job(flow)) is None else root.pushed_ms - 1
    for job in (job for part in in_parts(job_ids) for job in store.records(part) if job.pushed_ms <= until_ms):
        if job.state is JobState.FAILED or job.state in LIVE:
            state, command = ("has not ended", "cancel") if job.state in LIVE else ("has failed", "failed forget")
            raise Conflict(
                f"job {job.id} of an earlier workflow with the id {flow!r} {state}, so nothing was pushed: "
                f"use another id, or run `callboard {command} {job.id}` first",
                job.id,
            )
    for part in in_parts(job_ids):
        store.erase(part, until_ms)


def drop_earlier_plans(store: JobStore, epoch: Epoch, found: FlowChanges) -> bool:
    """Delete the plans, results and changes of workflows whose id was reused. Return True if there were any."""
    feed = flows_of(found.feed)
    rows = {row.flow: row for row in found.flows if _may_be_replaced(row, feed.get(row.flow, ()))}
    # A retry or a rerun also makes a workflow wait again, but leaves a record in its history.
    changes = [
        _drop(rows[root.id], root, feed[root.id])
        for part in in_parts(list(rows))
        for root in store.records(part)
        if root.name == FLOW_NAME and not root.history
    ]
    if changes:
        store.apply_changes(changes, epoch)
    return bool(changes)


def _may_be_replaced(row: FlowRow, feed: Sequence[JobChange]) -> bool:
    """Return True if a workflow's own job was removed, or began to wait after something else."""
    later = feed[1:] if row.version == ABSENT and feed and feed[0].state is JobState.WAITING else feed
    return any(one.job_id == row.flow and one.state in (JobState.WAITING, JobState.FORGOTTEN) for one in later)


def _drop(row: FlowRow, root: JobRecord, feed: Sequence[JobChange]) -> Change:
    """Return the change that ends the earlier workflow. The new one's push may be beyond these changes."""
    last = max(
        at
        for at, one in enumerate(feed)
        if one.job_id == row.flow and one.state in (JobState.WAITING, JobState.FORGOTTEN)
    )
    earlier = feed[:last] if feed[last].state is JobState.WAITING else feed
    left_over = _unfinished(row) - _unfinished(row._replace(version=ABSENT, body=root.body))
    return Change(
        [Drop(PLAN, row.flow), Sweep(RESULT, row.flow + MEMBER, prefix=True)],
        [Expect(PLAN, row.flow, row.version)],
        [one.n for one in earlier],
        [Move(job_id, Event.CANCEL) for job_id in sorted(left_over)],
    )


def _unfinished(row: FlowRow) -> set[str]:
    return set(plan_of(row).job_ids(row.flow, At.WAITS, At.OPEN))
