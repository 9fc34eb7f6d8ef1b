"""One-sentence explanations of why a job is waiting, from the stored state of the job, its queue and the nodes."""

from __future__ import annotations

import shlex
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.commands.retry_now import waits_to_retry
from callboard.core.config import queue_flag
from callboard.core.definitions.signature_compat import in_words
from callboard.core.durable.sleepers import describe_asleep, describe_steps_asleep
from callboard.core.error_record import UNREADABLE, read_error
from callboard.core.leader.holds import Holds, was_held
from callboard.core.leader.isolation import ALONE_S
from callboard.core.leader.outliers import queues_of, without
from callboard.core.leader.unroutable import awaited, is_unroutable, missing, serves, takes, unroutable_list
from callboard.core.lifecycle import LIVE, Event, isolated
from callboard.core.limits.wait_reason import describe_wait
from callboard.core.monitoring.family import Remedy, describe_remedy
from callboard.core.monitoring.job_waits import waiting_since_ms
from callboard.core.records import JobState, SessionId, Survey, UnroutableGroup, UnroutableJobs
from callboard.core.scheduling import debounce
from callboard.core.storage.history import may_have_run
from callboard.core.storage.ids import FLOW_NAME, flow_of
from callboard.core.storage.key_lists import resting_queue
from callboard.core.storage.wait_lists import is_unfinished_fork
from callboard.core.text.printable import elapsed, first_line, first_names, span
from callboard.core.workflows.wait_reason import describe_waiting

if TYPE_CHECKING:
    from callboard.core.durable.sleepers import Sleeper
    from callboard.core.leader.stored_outliers import Outlier
    from callboard.core.leader.unroutable import Missing
    from callboard.core.limits.wait_reason import WaitingJob
    from callboard.core.monitoring.stalls import Stall
    from callboard.core.records import FenceView, JobRecord, QueueCounts, RunRecord, SessionView
    from callboard.core.scheduling.opening_hours import Opening
    from callboard.core.workflows.plan import FlowPlan

SOON_MS: Final = 2_000
"""The time within which the cluster normally advances a job. The leader polls at least once a second."""
_NAMES_MAX: Final = 3
_HELD_MAX: Final = 1 << 31
_MESSAGE_MAX: Final = 200
_STARTS_SOON: Final = frozenset({"due", "next", "queued", "no_room"})
"""The reasons that promise a start, which a stall makes untrue."""
_STOPS: Final = 2
"""One interruption by a shutdown is normal. This many suggest that the job outlasts the grace period."""


@dataclass(frozen=True, slots=True)
class WaitContext:
    """The state on which a job's wait depends, read at one time.

    Attributes:
        now_ms: The store's clock.
        counts: The counts of the job's queue.
        sessions: The live sessions.
        unroutable: For an unroutable job, the job names that each node defines.
        stepped_down: If there is no leader, the last elected node and why it stepped down, if a node reports that.
        plan: For a job that waits for other jobs, its workflow's plan; None if that is gone.
        waiting: The job's wait list, if it waits for admission.
        ends_ms: The estimated time to finish the queue's ready jobs; None if unknown.
        hours: The queue's opening hours, if any.
        asleep: The job itself, if it sleeps or waits for an event or a job.
        steps_asleep: For a workflow, its jobs that do so.
        parent: The id of the job that started it, or its workflow, as a child.
        remedy: The way to recover it or its workflow from a failure, or a cancelled job's compensations.
        follows: The key for which the job was prefetched and which it does not hold yet; otherwise empty.
        hints: False omits what the dashboard shows by other means: commands to type, the parent, "it does not wait".
        outliers: The pools that get only trial jobs.
        holds: The names whose jobs are held.
        stall: For a job that is due, its queue's stall, if any.
    """

    now_ms: int
    fence: FenceView
    counts: QueueCounts
    sessions: tuple[SessionView, ...]
    unroutable: UnroutableJobs = field(default_factory=UnroutableJobs)
    stepped_down: str = ""
    ends_ms: float | None = None
    plan: FlowPlan | None = None
    waiting: WaitingJob | None = None
    hours: Opening | None = None
    asleep: Sleeper | None = None
    steps_asleep: tuple[Sleeper, ...] = ()
    parent: str = ""
    follows: str = ""
    remedy: Remedy | None = None
    hints: bool = True
    outliers: tuple[Outlier, ...] = ()
    stall: Stall | None = None
    holds: Holds = field(default_factory=Holds)


class Reason(NamedTuple):
    """The reason for a job's current state.

    Attributes:
        code: A machine-readable code. Later versions may add codes.
        sentence: The explanation for display, ending with the remedy if there is one.
    """

    code: str
    sentence: str


def why(job: JobRecord, context: WaitContext) -> Reason:
    """Explain what a job is waiting for, or that it is not waiting."""
    reason = _BY_STATE[job.state](job, context) if context.asleep is None else _asleep(context.asleep, context)
    reason = _with_hold(job, context, _prefetched(job, context, reason))
    besides = describe_steps_asleep(context.steps_asleep, context.now_ms, hints=context.hints)
    if context.stall is not None and reason.code in _STARTS_SOON:
        reason = Reason("stalled", str(context.stall))
    else:
        besides += describe_stall(context)
    since_ms = waiting_since_ms(job, context.now_ms)
    if since_ms is not None and context.now_ms - since_ms >= SOON_MS and reason.code != "due":
        besides += f". It has waited for {elapsed(context.now_ms - since_ms)}"
    if context.hints and context.parent and (context.remedy is None or context.remedy.retry.id != context.parent):
        besides += f". Job {context.parent} started {'this workflow' if job.name == FLOW_NAME else 'it'}"
    besides += "".join(f". Besides, {one}" for one in _outliers(job, context)[:_NAMES_MAX])
    reason = reason._replace(sentence=reason.sentence + besides)
    closed = _outside_hours(job, context) if job.state in {JobState.WAITING, JobState.DELAYED, JobState.READY} else None
    if closed is not None and reason.code != closed.code:
        reason = reason._replace(sentence=f"{reason.sentence}. Besides, {closed.sentence}")
    stops = _interruptions(job) if job.state in LIVE else 0
    if stops < _STOPS:
        return reason
    text = (
        f"Stops of its nodes have cut it off {stops} times, and it restarted each time: give nodes a longer "
        "--stop-grace, or let it keep what it has when `current_job().stopping`"
    )
    return reason._replace(sentence=f"{reason.sentence}. {text}")


def describe_stall(context: WaitContext) -> str:
    """Return the sentence to append if the job's queue is stalled, else an empty string."""
    return "" if context.stall is None else f". Besides, {context.stall}"


def _outliers(job: JobRecord, context: WaitContext) -> list[Outlier]:
    """Return the outliers that a ready job is kept from, or on which a job has failed."""
    pools = {
        (view.session, pool.report.name)
        for view in context.sessions
        for pool in view.pools
        if job.queue in queues_of(pool)
    }
    has_failed = job.state in {JobState.DELAYED, JobState.FAILED} and job.error is not None
    return [
        one
        for one in context.outliers
        if (one.session, one.pool) in pools and (job.state is JobState.READY or (has_failed and one.node == job.node))
    ]


def _prefetched(job: JobRecord, context: WaitContext, reason: Reason) -> Reason:
    """Name the key that a prefetched job waits for. A start takes precedence, as the handover is stored late."""
    if not context.follows or job.state not in {JobState.READY, JobState.ASSIGNED, JobState.RUNNING}:
        return reason
    text = f"was prefetched for key {context.follows}, and starts when a job that holds that key ends"
    if reason.code == "taken":
        return reason._replace(sentence=f"it waits on node {job.node} for its key: it {text}, or has started just now")
    return reason if reason.code == "running" else reason._replace(sentence=f"{reason.sentence}. Besides, it {text}")


def _interruptions(job: JobRecord) -> int:
    """Count the retained executions that a shutdown interrupted since the job last slept or an operator retried it."""
    count = 0
    for run in job.history:
        if run.end in {Event.OPERATOR_RETRY.value, Event.SLEEP.value}:
            count = 0
        elif run.end == Event.RELEASE.value:
            count += read_error(run.error).kind == "Interrupted"
    return count


def _ended(job: JobRecord, context: WaitContext) -> Reason:
    when, remedy = _ago(job.finished_ms, context), context.remedy or Remedy(job)
    has_advice = job.state is JobState.FAILED or remedy.compensated or remedy.successor
    advice = f"; {describe_remedy(job.id, remedy)}" if has_advice else ""
    text = {
        JobState.COMPLETED: f"it completed {when}, at attempt {job.attempts}",
        JobState.FAILED: f"it failed permanently {when}{_because(job)}",
        JobState.CANCELLED: f"it was cancelled {when}{_because(job)}",
    }
    how = text.get(job.state, "an operator purged or forgot it")
    if remedy.held_key:
        how += f", and holds the later jobs of serial key {remedy.held_key}"
        advice += f"; `callboard cancel {shlex.quote(job.id)}` lets those go on"
    start = "it waits for your decision: " if remedy.is_refused or remedy.held_key else "it does not wait: "
    return Reason(job.state.name.lower(), f"{start}{how}{advice}" if context.hints else how)


def _returned(run: RunRecord, left_ms: int) -> Reason | None:
    """Return the reason for a delay after a run that has not failed, or None."""
    if run.end == Event.SNOOZE.value:
        return Reason("snoozed", f"it snoozed, and runs again in {span(left_ms)}")
    if not may_have_run([run]):
        return Reason("delayed", f"a node handed it back unstarted, and it is due again in {span(left_ms)}")
    return None


def _with_hold(job: JobRecord, context: WaitContext, reason: Reason) -> Reason:
    """Name the hold that keeps a job waiting, or will once it has nothing else to wait for."""
    if job.state not in {JobState.WAITING, JobState.DELAYED, JobState.READY} or (hold := _hold(job, context)) is None:
        return reason
    if was_held(job) or reason.code in {*_STARTS_SOON, "known_elsewhere"}:
        return hold
    return reason._replace(sentence=f"{reason.sentence}. Besides, {hold.sentence}")


def _hold(job: JobRecord, context: WaitContext) -> Reason | None:
    holds = context.holds
    if (name := holds.pause_of(job.name)) is not None:
        hint = f"; `callboard resume --name {name}` lets them go on" if context.hints else ""
        return Reason("paused", f"{name} jobs are paused{hint}")
    if (breaker := holds.breaker_of(job.name)) is None or not holds.stops(job):
        return None
    left_ms = breaker.trial_ms - context.now_ms
    trial = f"in {span(left_ms)}" if left_ms > 0 else "as soon as possible"
    hint = f"; `callboard resume --name {job.name}` releases them now" if context.hints else ""
    return Reason(
        "held",
        f"{job.name} jobs keep failing, so their retries are held until one completes (this one's attempt "
        f"{job.attempts} failed{_because(job)}). One of them is tried {trial}{hint}",
    )


def _delayed(job: JobRecord, context: WaitContext) -> Reason:
    if is_unroutable(job.list_name):
        return _released(job, context) if was_held(job) else _unroutable(job, context)
    left_ms = job.due_ms - context.now_ms
    if left_ms > 0:
        if job.history and (reason := _returned(job.history[-1], left_ms)):
            return reason
        if job.attempts:
            return Reason("retry", f"attempt {job.attempts} failed{_because(job)}; the next one is in {span(left_ms)}")
        return Reason(
            "delayed",
            f"it was pushed {_how_delayed(job)}, and is due in {span(left_ms)}{_unless_full(job, context.counts)}",
        )
    if left_ms > -SOON_MS:
        return Reason("due", "it is due just now; the leader moves it to the ready ones within a second")
    return _no_leader(job, context) or Reason(
        "due",
        f"it has been due for {span(-left_ms)} and the leader has not moved it yet: many due jobs are before "
        "it, or the leader is stuck; see `callboard status`",
    )


def _released(job: JobRecord, context: WaitContext) -> Reason:
    return _no_leader(job, context) or Reason("due", "it was held, and the leader is about to release it")


def _how_delayed(job: JobRecord) -> str:
    if job.list_name != debounce.WAIT_LIST:
        return "with a delay"
    return f"to be debounced (a further push of this job with the key {job.unique} takes its place)"


def _unless_full(job: JobRecord, counts: QueueCounts) -> str:
    """Mention a full queue for a debounced job. The leader keeps postponing it, so its due time alone misleads."""
    if (
        job.list_name != debounce.WAIT_LIST
        or counts.max_depth is None
        or counts.delayed + counts.ready < counts.max_depth
    ):
        return ""
    return f"; but queue {job.queue} is full (--max-depth {counts.max_depth}), and it is put off until there is room"


def _asleep(one: Sleeper, context: WaitContext) -> Reason:
    reason = Reason(*describe_asleep(one, context.now_ms, hints=context.hints))
    return (_no_leader(one.job, context) if one.answered or one.is_due(context.now_ms) else None) or reason


def _waiting(job: JobRecord, context: WaitContext) -> Reason:
    if is_unfinished_fork(job):
        return Reason(
            "fork",
            "it is a fork whose steps are still being copied. If that was interrupted, repeat the "
            "fork with this id, or the same `fork --all`; or cancel this job",
        )
    if context.waiting is not None and resting_queue(context.waiting.wait_list) is not None:
        return _ready(job, context)  # only its queue blocks it
    if context.waiting is None:
        remedy, flow = context.remedy, flow_of(job.id)
        beyond_flow = remedy is not None and (remedy.compensated or flow_of(remedy.retry.id) != flow)
        advice = describe_remedy(flow, remedy, hints=context.hints) if remedy and beyond_flow else ""
        text = describe_waiting(job.id, context.plan, advice, hints=context.hints)
    else:
        if context.waiting.lacks_slot_in == job.queue and (paused := _paused(job, context)):
            return paused
        text = describe_wait(context.waiting, context.now_ms, hints=context.hints)
    reason = Reason(*text)
    if waits_to_retry(job):
        reason = reason._replace(sentence=f"attempt {job.attempts} failed{_because(job)}; {reason.sentence}")
    return _no_leader(job, context) or reason


def _unroutable(job: JobRecord, context: WaitContext) -> Reason:
    """Explain an unroutable job, which waits for a node that defines it."""
    serving = [view for view in context.sessions if serves(view, job.queue)]
    if not serving and (reason := _unserved(job, context)):
        return reason
    need = awaited(job)
    group = UnroutableGroup(job.queue, job.name, job.list_name, 1, need=need)
    knowing = [view for view in serving if takes(context.unroutable, view.session, group)]
    if not knowing:
        return _missing(job, missing(context.unroutable, serving, group), _nodes(serving), need)
    if reason := _paused(job, context) or _outside_hours(job, context) or _no_leader(job, context):
        return reason
    if all(view.draining for view in knowing):
        return Reason("draining", f"every node that knows job {job.name} is draining ({_nodes(knowing)})")
    fault = (
        "does not know"
        if job.list_name == unroutable_list(job.queue, job.name)
        else "has another signature for"
        if need
        else "lacks the payload key for"
    )
    return Reason(
        "known_elsewhere",
        f"a node that it was given to {fault} job {job.name}; {_nodes(knowing)} "
        f"{'does' if len(knowing) == 1 else 'do'}: the leader assigns it there within "
        "seconds, if there is room",
    )


def _missing(job: JobRecord, what: Missing, serving: str, need: str) -> Reason:
    """Explain why no node can run a job."""
    if what == "unfit":
        return Reason(
            what,
            f"no node that serves queue {job.queue} has a function for job {job.name} that "
            f"{in_words(need)} (serving it: {serving}): start one with such code, or `callboard cancel "
            f"{job.id}`; the job was released before any of it ran, uncharged",
        )
    if what == "unknown_job":
        text = f"knows job {job.name} (serving it: {serving}): start one whose app defines it"
    elif what == "no_key":
        text = (
            f"has the payload key that this job {job.name} is encrypted with (serving it: {serving}): give that "
            "key, too, to one in CALLBOARD_PAYLOAD_KEY, and restart it"
        )
    else:
        text = (
            f"takes job {job.name} (serving it: {serving}), as it is not encrypted: let CALLBOARD_PAYLOAD_KEY of "
            "one end with ,plain, and restart it"
        )
    return Reason(
        what,
        f"no node that serves queue {job.queue} {text}; the job was tried, uncharged, and is not tried "
        "again until then",
    )


def _ready(job: JobRecord, context: WaitContext) -> Reason:
    for check in (_paused, _outside_hours, _unserved, _no_leader, _closed):
        reason = check(job, context)
        if reason is not None:
            return reason
    held = {(SessionId(one.session), one.pool) for one in context.outliers}
    nodes = _open_nodes(job, replace(context, sessions=without(Survey(context.sessions, {}), held).sessions))
    return _isolated(job, nodes) if isolated(job.losses) else _no_capacity(job, context, nodes)


def _paused(job: JobRecord, context: WaitContext) -> Reason | None:
    if not context.counts.paused:
        return None
    hint = f"; `callboard resume {job.queue}` lets it go on" if context.hints else ""
    return Reason("paused", f"queue {job.queue} is paused{hint}")


def _outside_hours(job: JobRecord, context: WaitContext) -> Reason | None:
    if context.hours is None or not context.hours.closed:
        return None
    return Reason("closed", f"queue {job.queue} is {context.hours.describe(job.queue)}")


def _unserved(job: JobRecord, context: WaitContext) -> Reason | None:
    if not context.sessions:
        return Reason("no_node", "no node is running; start one: `callboard node --app ...`")
    served = sorted({share.queue for view in context.sessions for pool in view.pools for share in pool.report.queues})
    if job.queue in served:
        return None
    return Reason(
        "queue_not_served",
        f"no node serves queue {job.queue} (served: {first_names(served, _NAMES_MAX) or 'none'}); start "
        f"one with `{queue_flag(job.queue)}`",
    )


def _no_leader(_job: JobRecord, context: WaitContext) -> Reason | None:
    if not context.fence.epoch:
        return Reason("no_leader", "no node has led this store yet, and only a leader assigns; is a node running?")
    if all(view.info.boot_id != context.fence.owner for view in context.sessions):
        text = (
            f": {context.stepped_down}"
            if context.stepped_down
            else ("; that takes a lease's time to live, if a node is running")
        )
        return Reason("no_leader", f"the node that led last is gone, and no other one leads yet{text}")
    return None


def _closed(job: JobRecord, context: WaitContext) -> Reason | None:
    """Return a reason if no node that serves the queue accepts new jobs."""
    queue = job.queue
    serving = [view for view in context.sessions if serves(view, queue)]
    nodes = _open_nodes(job, context)
    if not nodes:
        hint = f"; `callboard drain {serving[0].info.node} --off` gives it jobs again" if context.hints else ""
        return Reason("draining", f"every node that serves queue {queue} is draining ({_nodes(serving)}){hint}")
    if not any(_slots(view, queue) for view in nodes):
        return Reason(
            "no_slots",
            f"queue {queue} has 0 slots on {_nodes(nodes)}, which stops, or was scaled to 0"
            + (f"; `callboard scale {queue} N` opens some" if context.hints else ""),
        )
    return None


def _open_nodes(job: JobRecord, context: WaitContext) -> list[SessionView]:
    return [view for view in context.sessions if not view.draining and serves(view, job.queue)]


def _isolated(job: JobRecord, nodes: list[SessionView]) -> Reason:
    if not all(view.held for view in nodes):
        return _soon(job)
    held = ", ".join(f"{view.info.node} holds {view.held:,}" for view in nodes[:_NAMES_MAX])
    return Reason(
        "isolated",
        f"{job.losses} nodes died under it, so it runs alone on a node at first, and no node is "
        f"empty now ({held}): one takes nothing else for {ALONE_S:g} s at most, unless another "
        "job of this kind runs there",
    )


def _no_capacity(job: JobRecord, context: WaitContext, nodes: list[SessionView]) -> Reason:
    """Explain a ready job that waits for capacity or is next."""
    queue = job.queue
    alone = [view for view in nodes if view.isolating and view.held == 1]
    room = [view for view in nodes if view not in alone and _free(view, queue) > 0]
    if room:
        ahead = context.counts.ready - 1
        if ahead > 0:
            return Reason(
                "queued",
                f"it is one of {ahead + 1:,} ready jobs of queue {queue}, and nodes have room: "
                "they go by priority, then by age; jobs that have woken up lead their priority",
            )
        return _soon(job)
    if alone and len(alone) == len(nodes):
        return Reason(
            "node_isolating",
            f"each node that serves queue {queue} runs a job that must run alone "
            f"({_nodes(alone)}), as two nodes died under that; others join it after "
            f"{ALONE_S:g} s at most",
        )
    corrupt = [view for view in nodes if view.held > _HELD_MAX]
    if corrupt:
        return Reason(
            "spoiled_count",
            f"the store says that {_nodes(corrupt)} has {corrupt[0].held:,} jobs, which "
            "can't be: another program changed its row; start that node again, and it "
            "counts again",
        )
    if nodes and not any(pool.report.capacity for view in nodes for pool in view.pools if queue in queues_of(pool)):
        return Reason(
            "no_process",
            f"no worker process that serves queue {queue} is ready ({_nodes(nodes)}): they are "
            "starting, or fail to; `callboard status` says which",
        )
    slots = sum(_slots(view, queue) for view in nodes)
    hint = f"; `callboard scale {queue} N` adds slots" if context.hints else ""
    return Reason(
        "no_room",
        f"all {slots:,} slots that serve queue {queue} are taken ({_nodes(nodes)}), and "
        f"{context.counts.ready:,} jobs of it are ready, this one among them; they go by "
        f"priority, then by age. {_until(context)}{hint}",
    )


def _until(context: WaitContext) -> str:
    if context.ends_ms is None:
        return "When it starts can't be told: too few jobs have ended lately, or more come than end"
    return f"At this pace all of them have had their turn in {span(context.ends_ms)}"


def _soon(job: JobRecord) -> Reason:
    return Reason(
        "next",
        f"nothing is in its way: the leader assigns it within a second; if `callboard why {job.id}` "
        f"still says so then, a node is being emptied for a job that must run alone ({ALONE_S:g} s "
        "at most), or the leader is in trouble: look at `callboard status` and `callboard events`",
    )


def _assigned(job: JobRecord, context: WaitContext) -> Reason:
    since = _ago(job.assigned_ms, context)
    if all(view.info.node != job.node for view in context.sessions):
        return Reason(
            "node_gone",
            f"it was given to node {job.node}, which is gone: it goes back, uncharged, as soon "
            "as the leader ends that session",
        )
    return Reason("assigned", f"it was given to node {job.node} {since}, which has not taken it yet")


def _running(job: JobRecord, context: WaitContext) -> Reason:
    if all(view.info.node != job.node for view in context.sessions):
        return Reason(
            "node_gone", f"node {job.node} had it and is gone: it goes back as soon as the leader ends that session"
        )
    if job.started_ms is None:
        return Reason(
            "taken",
            f"node {job.node} took it {_ago(job.taken_ms, context)}, and starts it when one of its "
            "worker processes is free, or has started it just now",
        )
    text = f"; it says {job.progress.message or 'how far it is'}" if job.progress else ""
    if job.progress is not None and job.progress.fraction is not None:
        text += f" ({job.progress.fraction:.0%})"
    return Reason(
        "running",
        f"{'it does not wait: ' if context.hints else ''}it has run on node {job.node} for "
        f"{span(context.now_ms - job.started_ms)} (attempt {job.attempts + 1}){text}",
    )


def _slots(view: SessionView, queue: str) -> int:
    """Return the slots of the session's pool that serves the queue, or 0 if no pool does."""
    return next((pool.report.slots for pool in view.pools if queue in queues_of(pool)), 0)


def _free(view: SessionView, queue: str) -> int:
    return sum(pool.report.capacity - pool.held for pool in view.pools if queue in queues_of(pool))


def _because(job: JobRecord) -> str:
    if job.error is None:
        return ""
    if (error := read_error(job.error)) is UNREADABLE:
        return f" ({error.message})"
    return f" with {error.kind}: {first_line(error.message, _MESSAGE_MAX)}"


def _nodes(views: list[SessionView]) -> str:
    return first_names([view.info.node for view in views], _NAMES_MAX)


def _ago(then_ms: int | None, context: WaitContext) -> str:
    return "at an unknown time" if then_ms is None else f"{span(max(0, context.now_ms - then_ms))} ago"


_BY_STATE: Final = {
    JobState.WAITING: _waiting,
    JobState.DELAYED: _delayed,
    JobState.READY: _ready,
    JobState.ASSIGNED: _assigned,
    JobState.RUNNING: _running,
    JobState.COMPLETED: _ended,
    JobState.FAILED: _ended,
    JobState.CANCELLED: _ended,
    JobState.FORGOTTEN: _ended,
}
