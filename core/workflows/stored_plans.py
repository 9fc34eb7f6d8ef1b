"""Storage of workflow plans and results. The decisions are in `core/workflows/progress.py`.

Any transaction that finishes or restarts a workflow's job, or pushes a workflow, also writes to the change feed and
notifies the topic "flows". A push writes a workflow's jobs only if it also writes the workflow's own job, or if that is
not part of the push.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.core.errors import Conflict
from callboard.core.execution.run_entries import stream_id, undone_id
from callboard.core.kv.kinds import AWAITS, DATA, PLAN, PROGRESS, SAGA, STEP, WAKES
from callboard.core.kv.values import ABSENT, AckChanges, ByIds, Change, Drop, Expect, InList, Move, Put, Sweep
from callboard.core.lifecycle import Event
from callboard.core.records import FlowChanges, FlowEnd, FlowRow, JobState
from callboard.core.records.workflows import AGAIN_S
from callboard.core.storage.change_feed import flows_in
from callboard.core.storage.ids import MEMBER, id_in_step, step_of
from callboard.core.storage.job_states import in_parts
from callboard.core.storage.payload_keys import sealing_of

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import KvEntry, Waiters
    from callboard.core.ports import JobStore
    from callboard.core.records import Epoch, FlowMove, JobRecord, NewJob, Token

URGENT: Final = 0
"""The position of a plan that is checked at once. Other checks are routine, and may be long overdue."""
RESULT: Final = "result"
"""The entry kind for a workflow job's result. Its list is the step, `FLOW~step`, and its position the job's index."""
CHECKS_MAX: Final = 10
"""The maximum number of workflows due for a check that one read returns."""
CALLS_MAX: Final = 200
NEW_MANY: Final = 50
"""The number of new workflows whose read takes so long that the change feed is read again."""
_ENDS: Final = {
    FlowEnd.CONCLUDE: Event.CONCLUDE,
    FlowEnd.GIVE_UP: Event.GIVE_UP,
    FlowEnd.REOPEN: Event.REOPEN,
    FlowEnd.RESUME: Event.RESUME,
}


def read_feed(
    store: JobStore,
    epoch: Epoch,
    limit: int,
    also: Sequence[str] = (),
    *,
    routine: bool = True,
    heads: Sequence[Waiters] = (),
) -> FlowChanges:
    """Read up to `limit` change-feed entries, their workflows, and the workflows in `also`.

    The result also has up to `CHECKS_MAX` workflows that are due for a check, and the first wake-up requests for
    sleeping jobs (`core/durable/events.py`). After `NEW_MANY` new workflows it has one more entry for each, and
    these may be of workflows that only the next call returns. Without `routine`, only urgent checks are due.
    """
    asks = [
        InList(PLAN, limit=CHECKS_MAX, last=None if routine else URGENT),
        InList(WAKES, limit=CALLS_MAX),
        InList(SAGA, limit=1),
    ]
    found = store.read_entries([*asks, *heads], epoch, feed_max=limit + 1)
    due, calls, sagas = found.entries[: len(asks)]
    saga_ms = sagas[0].position if sagas else found.horizon_ms
    rows = _rows(store, list(dict.fromkeys([*flows_in(found.feed[:limit]), *also, *(entry.id for entry in due)])), due)
    if (new := sum(row.body is not None for row in rows)) >= NEW_MANY:
        # Their first jobs may have ended during that read, which saves each a write of its plan.
        limit += new
        found = store.read_entries([], epoch, feed_max=limit + 1)
    return FlowChanges(
        found.feed[:limit],
        rows,
        len(found.feed) > limit,
        frozenset(entry.id for entry in due).difference(also),
        calls,
        found.now_ms,
        saga_ms,
        found.entries[len(asks) :],
    )


def read_flow(store: JobStore, flow_id: str) -> FlowRow | None:
    """Return a workflow as the leader last wrote it or as it was pushed, or None if it does not exist."""
    return next(iter(read_flows(store, [flow_id])), None)


def read_flows(store: JobStore, flow_ids: Sequence[str]) -> tuple[FlowRow, ...]:
    """Return several workflows as `read_flow` does, omitting those that are gone."""
    return tuple(row for row in _rows(store, flow_ids) if row.version != ABSENT or row.body is not None)


def flow_changes(store: JobStore, moves: Sequence[FlowMove]) -> tuple[Change, ...]:
    """Return the changes that apply each update whose workflow still has the expected version.

    A job that is not in the state that an update expects is left unchanged.
    """
    found = _records(store, [job_id for move in moves for job_id in move.found])
    return tuple(_change(move, found) for move in moves)


def add_steps(
    store: KvStore, job_id: str, token: Token, jobs: Sequence[NewJob], data: bytes, *, fresh: bool = False
) -> bool:
    """Durably push waiting jobs on behalf of a running workflow job, and announce them in the change feed.

    Args:
        store: The store.
        job_id: The running job.
        token: Its fencing token.
        jobs: The jobs to push.
        data: The output of `core.workflows.progress.pack_addition`.
        fresh: Require all ids to be new. Otherwise jobs with known ids are left unchanged.

    Returns:
        False if the token is stale or the job is not running. Nothing is written then.

    Raises:
        QueueFull: A bound is reached; nothing was written.
        Conflict: It is to be fresh, and the store knows one of the ids; nothing was written.
    """
    change = Change(jobs=jobs, fresh=fresh, run=(job_id, token), feed_items=[(job_id, JobState.RUNNING, data)])
    try:
        return store.apply_changes([change], durable=True).done[0]
    except Conflict as error:
        raise Conflict(f"a job of those that {job_id} adds is there already", job=job_id) from error


def read_step_results(store: KvStore, step_id: str) -> Mapping[int, bytes]:
    """Return the results of the completed jobs of a step, `FLOW~step`.

    They are keyed by index, which is `core.storage.ids.SINGLE` in a single-job step. A job that returned nothing is
    left out, or has empty bytes.
    """
    (results,) = store.read_entries([InList(RESULT, step_id)]).entries
    if (sealing := sealing_of(store)) is None:
        return {entry.position: entry.data for entry in results}
    return {
        entry.position: entry.data and sealing.open(entry.data, "result", id_in_step(step_id, entry.position))
        for entry in results
    }


def put_plan(flow: str, plan: bytes, check_ms: int, *, from_now: bool = False) -> Put:
    """Return the write that stores a plan, with its next check at `check_ms`."""
    return Put(PLAN, flow, plan, "", check_ms, from_now)


def put_result(job_id: str, result: bytes | AckChanges) -> Put:
    """Return the write that stores a workflow job's result."""
    return Put(RESULT, job_id, result, *step_of(job_id))


def _rows(store: JobStore, flows: Sequence[str], known: Sequence[KvEntry] = ()) -> tuple[FlowRow, ...]:
    """Read workflow rows. One without a stored plan gets the body of its own job, which has the initial plan."""
    plans = {entry.id: entry for entry in known}
    if unread := [flow for flow in flows if flow not in plans]:
        plans.update((entry.id, entry) for entry in store.read_entries([ByIds(PLAN, unread)]).entries[0])
    own = _records(store, [flow for flow in flows if flow not in plans])
    return tuple(
        FlowRow(flow, plans[flow].version, plans[flow].data, None)
        if flow in plans
        else FlowRow(flow, ABSENT, b"", own[flow].body if flow in own else None)
        for flow in flows
    )


def _records(store: JobStore, job_ids: Sequence[str]) -> dict[str, JobRecord]:
    """Read jobs without decrypting them, since their results and tags are copied into entries."""
    return {record.id: record for part in in_parts(job_ids) for record in store.stored_records(part)}


def _change(move: FlowMove, found: Mapping[str, JobRecord]) -> Change:
    moves = [Move(job_id, Event.BEGIN, delay_s) for job_id, delay_s in move.begin]
    if move.etas_ms:
        etas_ms = dict(move.etas_ms)
        moves = [one._replace(position=etas_ms.get(one.job_id, 0)) for one in moves]
    if move.rerun or move.retry or move.cancel:
        moves += [
            *(Move(job_id, Event.RERUN, needed=True) for job_id in move.rerun),  # pruned meanwhile: it is decided again
            *(Move(job_id, Event.OPERATOR_RETRY) for job_id in move.retry),
            *(Move(job_id, Event.CANCEL, stops=move.stop) for job_id in move.cancel),
        ]
    if move.end is not None:
        moves.append(Move(move.flow, _ENDS[move.end], error=move.error))
    return Change(
        _writes(move, found),
        [Expect(PLAN, move.flow, move.version)],
        move.acks,
        moves,
        unless_feed_of=move.flow if move.rests else "",
    )


def _writes(move: FlowMove, found: Mapping[str, JobRecord]) -> list[Put | Drop | Sweep]:
    if move.plan is None:
        return [Drop(PLAN, move.flow), Sweep(RESULT, move.flow + MEMBER, prefix=True)]
    usual: list[Put | Drop | Sweep] = [
        put_plan(move.flow, move.plan, URGENT)
        if move.check_s == AGAIN_S
        else put_plan(move.flow, move.plan, round(move.check_s * 1000), from_now=True)
    ]
    usual += [put_result(job_id, AckChanges(n)) for n, job_id in move.keep]
    if not (move.found or move.rerun):
        return usual
    records = [found[job_id] for job_id in move.found if job_id in found]
    return [
        *usual,
        *(put_result(one.id, one.result) for one in records if one.state is JobState.COMPLETED and one.result),
        *(Drop(kind, job_id) for job_id in move.rerun for kind in (RESULT, AWAITS, PROGRESS)),  # the last write counts
        *(Sweep(STEP, job_id) for job_id in move.rerun),
        *(Drop(DATA, id_of(job_id)) for job_id in move.rerun for id_of in (undone_id, stream_id)),
    ]
