"""The reason a job waits, gathered from the store and the nodes for the CLI and the dashboard."""

from __future__ import annotations

import shlex
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from callboard.control.stalls import ask_nodes, read_stalls
from callboard.core.celery_broker.retries import latest_job
from callboard.core.durable.dependents import awaited_by_end
from callboard.core.durable.sagas import undone_by
from callboard.core.durable.sleepers import NAMED_MAX, Sleeper
from callboard.core.durable.steps import WaitKind
from callboard.core.errors import CodecError, QueueError
from callboard.core.leader.holds import Holds
from callboard.core.leader.stored_holds import read_holds
from callboard.core.leader.stored_outliers import read_outliers
from callboard.core.leader.unroutable import is_unroutable
from callboard.core.lifecycle import LIVE
from callboard.core.limits.aging import aged_heads
from callboard.core.limits.held_keys import held_key_of
from callboard.core.limits.key_capacity import BATCH
from callboard.core.limits.stored_admission import first_waiters, job_with_turn, read_holders
from callboard.core.limits.wait_reason import WaitingJob, describe_turn
from callboard.core.monitoring.competing_backlogs import competing_backlogs
from callboard.core.monitoring.family import ChildView, describe_progress
from callboard.core.monitoring.held_keys import describe_release
from callboard.core.monitoring.job_waits import is_unstarted, waiting_since_ms
from callboard.core.monitoring.runnable import read_sample
from callboard.core.monitoring.stalls import waits_for_turn
from callboard.core.monitoring.state_names import state_name
from callboard.core.monitoring.waits import key_waits, read_keys
from callboard.core.monitoring.why import WaitContext, describe_stall, why
from callboard.core.records import JobState, UnroutableJobs
from callboard.core.scheduling.opening_hours import openings
from callboard.core.storage.ids import CHILD, FLOW_NAME, flow_of
from callboard.core.storage.key_lists import has_priorities, key_of_list, serial_key, serial_of_list, spec_of
from callboard.core.storage.permits import is_prefetched, keys_awaited
from callboard.core.storage.wait_lists import FOR_ADMISSION
from callboard.core.workflows.plan import Root
from callboard.core.workflows.progress import plan_of
from callboard.core.workflows.stored_plans import read_flow
from callboard.reads.backlogs import backlogs_s
from callboard.reads.family import parent_id, refused_below, remedy_of, with_progress
from callboard.reads.histories import read_steps
from callboard.reads.inboxes import read_inbox
from callboard.reads.sleepers import sleeper_of, sleepers_in

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.client import Client
    from callboard.core.monitoring.minutes import History
    from callboard.core.monitoring.stalls import Stall
    from callboard.core.monitoring.why import Reason
    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord, SessionView


def reason_of(
    client: Client, row: JobRecord, history: History | None = None, *, hints: bool = True, names_backlogs: bool = True
) -> Reason:
    """Explain a job's state. Raises StoreUnavailable.

    See `backlogs_s` for `history`, and `WaitContext` for `hints`. `names_backlogs` reveals other tenants' keys.
    """
    store = client.store
    (counts,) = store.counts([row.queue])
    unroutable = (
        store.unroutable_jobs() if row.state is JobState.DELAYED and is_unroutable(row.list_name) else UnroutableJobs()
    )
    now_ms = store.store_now_ms()
    ends_s = backlogs_s(store, [counts], now_ms, history).get(row.queue) if row.state is JobState.READY else None
    flow = read_flow(store, flow_of(row.id)) if row.state is JobState.WAITING else None
    plan = None if flow is None else plan_of(flow)
    steps_asleep = sleepers_in(store, row.id, plan.steps) if plan is not None and row.name == FLOW_NAME else ()
    failed_flow = store.job(flow_of(row.id)) if plan is not None and plan.root is Root.FAILED else None
    fence, sessions = store.fence(), client.living()
    context = WaitContext(
        now_ms,
        fence,
        counts,
        sessions,
        unroutable,
        outliers=read_outliers(store, fence.epoch, (view.session for view in sessions)),
        ends_ms=None if ends_s is None else ends_s * 1000,
        plan=plan,
        waiting=_waiting_job(store, row, counts.aging_s, now_ms),
        hours=openings(store, [row.queue]).get(row.queue),
        asleep=_asleep(store, row),
        steps_asleep=tuple(steps_asleep),
        parent=parent_id(store, row.id) or "",
        follows=_prefetched_key(store, row),
        remedy=remedy_of(store, failed_flow or row),
        hints=hints,
        holds=read_holds(store) if row.state in LIVE else Holds(),
        stall=None if waiting_since_ms(row, now_ms) is None else _stall_of(client, row.queue),
    )
    reason = why(row, context)
    if _waits_for_turn(client, row, sessions):
        return reason._replace(
            sentence=f"it was lost when a worker process of node {row.node} died, and waits for its turn to run alone, "
            "which shows whether it was the cause"
        )
    if names_backlogs:
        reason = _with_backlogs(store, row, context, reason)
    if not (context.remedy and context.remedy.is_refused):
        reason = _with_refused(store, row, context, _with_ending(store, row, reason))
    reason = _behind_hold(store, row, context, reason)
    if messages := read_inbox(store, row).summary:
        reason = reason._replace(sentence=f"{reason.sentence}; {messages}")
    if row.state in LIVE and row.state is not JobState.WAITING and (holder := _turn_before(store, row)):  # a follower
        return reason._replace(code="serial", sentence=describe_turn(serial_key(row.key_spec) or "", holder))
    if reason.code == "no_leader" and context.sessions:
        with suppress(QueueError):  # the cluster backend is unavailable: the nodes report that
            if trouble := client.trouble():
                return reason._replace(sentence=trouble + describe_stall(context))
        return why(row, replace(context, stepped_down=_last_step_down(client)))
    return reason


def _stall_of(client: Client, queue: str) -> Stall | None:
    keys = client._keys  # noqa: SLF001  # pyright: ignore[reportPrivateUsage] - secrets stay off the public class
    return next(iter(read_stalls(client.store, [queue], keys=keys)), None)


def _waits_for_turn(client: Client, row: JobRecord, sessions: Sequence[SessionView]) -> bool:
    if not (row.losses and is_unstarted(row)):
        return False
    keys = client._keys  # noqa: SLF001  # pyright: ignore[reportPrivateUsage] - secrets stay off the public class
    own = [view for view in sessions if view.info.node == row.node]
    return waits_for_turn(row, ask_nodes(client.store, keys, own).values())


def _with_backlogs(store: JobStore, row: JobRecord, context: WaitContext, reason: Reason) -> Reason:
    """Add the backlogs that compete for the slot which a job waits for."""
    has_room = context.waiting is not None and context.waiting.lacks_slot_in == row.queue
    lacks_slot = reason.code in {"no_room", "queued"} or (has_room and reason.code in {"key", "serial", "tenant"})
    if not lacks_slot or not context.counts.delayed or not (backlogs := competing_backlogs(store, row.queue)):
        return reason
    share = "Backlogs take turns, and leave every second free slot to later jobs of their priority"
    return reason._replace(sentence=f"{reason.sentence}. {share}: {', '.join(backlogs)}")


def _with_refused(store: JobStore, row: JobRecord, context: WaitContext, reason: Reason) -> Reason:
    """Add the refused job that this one waits for: a descendant, a job of its workflow, or its serial key's holder."""
    awaited = (
        {each.mailbox_id for each in context.asleep.waits if each.what is WaitKind.JOB}
        if context.asleep
        else set[str]()
    )
    if context.plan is not None and context.asleep is None:
        awaited.add(flow_of(row.id))
    if context.waiting is not None and context.waiting.turn:
        awaited.add(context.waiting.turn)
    if not awaited or (refused := refused_below(store, awaited)) is None:
        return reason
    return reason._replace(sentence=f"{reason.sentence}. Job {refused} was refused, and needs a retry or a cancel")


def _behind_hold(store: JobStore, row: JobRecord, context: WaitContext, reason: Reason) -> Reason:
    """Say so if the job waits for a serial key that a failed job holds."""
    holder = store.job(context.waiting.turn) if context.waiting is not None and context.waiting.turn else None
    if holder is None or holder.id == row.id or not (key := held_key_of(store, holder)):
        return reason
    remedy = describe_release(holder.id) if context.hints else "retry or cancel that job"
    sentence = f"it waits for serial key {key}, which the failed job {holder.id} holds: {remedy}"
    return reason._replace(code="serial", sentence=sentence)


def _with_ending(store: JobStore, row: JobRecord, reason: Reason) -> Reason:
    """Add that a completed child was undone, which job retries a task, or which child compensations wait for."""
    more = ""
    if row.state is JobState.COMPLETED and row.id.startswith(CHILD) and undone_by(store, [row.id]):
        more = "; then its parent had it undone"
    elif (latest := latest_job(store, row)) is not None:
        more = f"; its task went on as job {latest.id}, which is {state_name(latest)}"
    elif row.state in (JobState.FAILED, JobState.CANCELLED):
        with suppress(CodecError):  # without the payload key, children without a number are not known
            if child := awaited_by_end(store, row.id):
                more = f"; its children are stopped and undone first (`callboard why {shlex.quote(child)}`)"
    return reason._replace(sentence=reason.sentence + more)


def _asleep(store: JobStore, row: JobRecord) -> Sleeper | None:
    """Return what a sleeping job waits for, with its children's progress and its steps' attempts."""
    if (one := sleeper_of(store, row)) is None:
        return None
    if any(each.what is WaitKind.TIME for each in one.waits):
        with suppress(CodecError):  # without the payload key, a step's pause is shown as a sleep
            pausing = (step for step in read_steps(store, row.id) if step.attempts and not step.done)
            one = one._replace(attempts={step.name: step.attempts for step in pausing})
    children = [ChildView(each.mailbox_id, each.name, "waiting") for each in one.waits if each.what is WaitKind.JOB][
        :NAMED_MAX
    ]
    return one._replace(progress={child.id: describe_progress(child) for child in with_progress(store, children)})


def _prefetched_key(store: JobStore, row: JobRecord) -> str:
    """Return the key that a prefetched job waits for; empty for any other job."""
    if row.state not in {JobState.READY, JobState.ASSIGNED, JobState.RUNNING}:
        return ""
    specs = [spec_of(one.key_spec) for one in read_holders(store, [row.id]) if is_prefetched(one.position)]
    return next((key for spec in specs for key in keys_awaited(spec)), "")


def _turn_before(store: JobStore, row: JobRecord) -> str:
    """Return the id of another job that has the turn of this one's serial key; empty if there is none."""
    key = serial_key(row.key_spec)
    holder = None if key is None else job_with_turn(store, key)
    return "" if holder is None or holder == row.id else holder


def _waiting_job(store: JobStore, row: JobRecord, aging_s: float | None, now_ms: int) -> WaitingJob | None:
    """Return the job's position in an admission wait list. A workflow's job has none while it waits for its step."""
    if not row.list_name.startswith(FOR_ADMISSION):
        return None
    first = first_waiters(store, row.list_name, BATCH)
    if aging_s is not None and has_priorities(row.list_name):
        first = tuple(aged_heads(store, {row.list_name: first}, {row.queue: aging_s}, now_ms)[row.list_name])
    ahead = next((at for at, one in enumerate(first) if one.id == row.id), len(first))
    own = spec_of(first[ahead].key_spec).keys if ahead < len(first) else ()
    key = key_of_list(row.list_name) or ""
    keys = read_keys(store, filter(None, (key, *own)))
    others = (
        [
            spec_of(head[0].key_spec or b"").cost(key)
            for wait_list, head in key_waits(store, key).heads.items()
            if head and wait_list != row.list_name and key_of_list(wait_list) == key
        ]
        if key
        else []
    )
    return WaitingJob(
        row.list_name,
        row.position,
        list(keys.rows.values()),
        ahead,
        own,
        _turn_before(store, row) if serial_of_list(row.list_name) else "",
        spec_of(row.key_spec or b"").cost(key),
        spec_of(first[0].key_spec if first else b"").cost(key),
        max(others, default=1),
        next(iter(read_sample(store, {row.list_name: 1}).by_queue()), ""),
    )


def _last_step_down(client: Client) -> str:
    """Ask the nodes why a leader last stepped down, such as a store led by another cluster. Only they know."""
    try:
        events = client.events(event="elector.stepped_down", last=1)
        return "".join(
            f"{event['node']} was elected, and stepped down at {event['time']}: {event['reason']}"
            for event in events
            if "reason" in event
        )
    except QueueError:  # no node can be reached
        return ""
