"""The reads for taking keys back from admitted jobs. `core/limits/withdrawals.py` makes the decisions.

`decided` has the round's steps so far, whose jobs are left alone. Store errors propagate.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.actors.leader.holder_reads import holders_with_states
from callboard.core.limits.stored_admission import heads_of, read_holders
from callboard.core.records import AdmissionStep, JobState, LimitedRow
from callboard.core.storage.job_states import IDS_MAX, in_parts, states_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.limits.withdrawals import Withdrawals
    from callboard.core.ports import JobStore

RECORDS_MAX: Final = 100
"""Maximum jobs read per request when admitted jobs are withdrawn. They come with their arguments."""


def find_unstarted(
    store: JobStore, withdrawals: Withdrawals, decided: Sequence[AdmissionStep], now_ms: int
) -> list[LimitedRow]:
    """Return the admitted jobs that no node has, although others wait for their keys or turns."""
    if not (to_check := withdrawals.holders_to_check(now_ms)):
        return []
    moved = {step.row.id for step in decided}
    states = states_of(store, [one for one in to_check if one not in moved])
    ids = sorted(job_id for job_id, state in states.items() if state in {JobState.READY, JobState.DELAYED})
    return [row for part in in_parts(ids) for row in read_holders(store, part)]


def withdraw_unstarted(
    store: JobStore, withdrawals: Withdrawals, rows: Sequence[LimitedRow], now_ms: int
) -> list[AdmissionStep]:
    """Free what these admitted jobs hold, unless they get a slot now."""
    steps: list[AdmissionStep] = []
    for part in in_parts(rows, RECORDS_MAX):
        jobs = {job.id: job for job in store.records([row.id for row in part])}
        asks = [ask for row in part for ask in withdrawals.next_in_line(row)]
        heads = dict(zip(asks, heads_of(store, asks), strict=True)) if asks else {}
        behind = {row.id: [one for ask in withdrawals.next_in_line(row) for one in heads[ask]] for row in part}
        found = (row for row in part if row.id in jobs)
        steps += filter(None, (withdrawals.withdraw(row, jobs[row.id], now_ms, behind[row.id]) for row in found))
    return steps


def stop_holders(
    store: JobStore, withdrawals: Withdrawals, job_ids: set[str], decided: Sequence[AdmissionStep], now_ms: int
) -> list[AdmissionStep]:
    """Stop the holders of blocked keys. Ready jobs stay ready meanwhile, because only this thread assigns."""
    holders = holders_with_states(store, job_ids - {step.row.id for step in decided})
    steps = (withdrawals.stop(row, now_ms, ready=state is JobState.READY) for row, state in holders)
    return [step for step in steps if step is not None]


def requeue_inactive(
    store: JobStore, withdrawals: Withdrawals, decided: Sequence[AdmissionStep], now_ms: int
) -> list[AdmissionStep]:
    """Release the keys of ready jobs in inactive queues."""
    if not (job_ids := withdrawals.of_inactive_queues()):
        return []
    idle = sorted(set(job_ids) - {step.row.id for step in decided})[:IDS_MAX]
    return [
        withdrawals.requeue(row, now_ms) for row, state in holders_with_states(store, idle) if state is JobState.READY
    ]
