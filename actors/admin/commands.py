"""Execution of client commands on the store."""

from __future__ import annotations

import threading
from concurrent.futures import Future
from typing import TYPE_CHECKING

from callboard.actors.framework.base import CLUSTER, DISPATCHER, WORKER, Parts
from callboard.actors.framework.io_thread import IoThread
from callboard.core.body import may_have_tags
from callboard.core.checks import name_of
from callboard.core.cluster.command_check import check_command
from callboard.core.errors import InvalidArgument, NotFound, QueueError, Unavailable
from callboard.core.leader.due import DUE_TOPIC, due_soon
from callboard.core.leader.stored_retention import set_rule
from callboard.core.leader.unused_queues import drop_if_unused
from callboard.core.limits.stored_declared import override_limit
from callboard.core.messages import (
    ADMIN_COMMANDS,
    LONG_COMMANDS,
    AdoptCluster,
    AskStatus,
    CancelJob,
    Done,
    DrainNode,
    ForgetFailed,
    Message,
    NodeStatus,
    PauseName,
    PauseSchedule,
    PruneFinished,
    PurgeQueue,
    PurgeTenant,
    Pushed,
    PushJobs,
    Refused,
    RemoveSchedule,
    RescheduleJob,
    RetryAllFailed,
    RetryFailed,
    RetryJobs,
    RunSchedule,
    Scale,
    SendNudge,
    SetHours,
    SetKeyLimit,
    SetLimits,
    SetPaused,
    SetRetention,
    StopKey,
)
from callboard.core.messages.commands import RECONCILED
from callboard.core.records import CancelResult, Desired, KeyLimit, QueueLimits
from callboard.core.scheduling import debounce, opening_hours
from callboard.core.scheduling.cron_reads import read_schedules
from callboard.core.scheduling.schedule import pushed_jobs
from callboard.core.scheduling.stored_cron import record_manual_run, remove_schedule, set_schedule_paused

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.commands.recalls import Sleep
    from callboard.core.ports import JobStore
    from callboard.core.ports.operators import ProgressCallback
    from callboard.core.records import NewJob, PushReceipt, ScheduleRow, SessionId

SCRAPED_S = 300.0
"""Time without a metrics scrape after which a node counts as unmonitored."""
RUNNING_MAX = 1_000
"""Maximum running jobs in one NodeStatus."""
_CANCEL_TEXT = {
    CancelResult.CANCELLED: "cancelled: it will not run from now on",
    CancelResult.REQUESTED: "it runs: its node has been told to stop it",
    CancelResult.TOO_LATE: "too late: it had ended",
}


def execute(
    store: JobStore, message: Message, on_progress: ProgressCallback | None = None, sleep: Sleep | None = None
) -> Message:
    """Execute a command, in any process. Admin commands are stored, so nodes that join later find them.

    Args:
        store: The job store.
        message: The command.
        on_progress: Receives the progress of a bulk command; see `ProgressCallback`.
        sleep: Waits while nodes release the jobs that a purge, pause or stop recalls. With None, they are not awaited.

    Raises:
        QueueError: The command is out of range, or the store rejects it or is unavailable.
    """
    check_command(message)
    match message:
        case PushJobs(jobs):
            return Pushed(push_jobs(store, jobs).ids)
        case Scale(queue, slots, node):
            if slots is None:
                store.lift_desired(queue, node or "*")
            else:
                store.set_desired(Desired(queue, node or "*", slots))
            return Done(slots or 0)
        case SetPaused() | PauseName():
            return _set_paused(store, message, sleep)
        case StopKey():
            return _stop_key(store, message, sleep)
        case CancelJob() | RescheduleJob():
            return _execute_on_job(store, message, sleep)
        case _:
            done = (
                _run_bulk(store, message, on_progress, sleep)
                if isinstance(message, LONG_COMMANDS)
                else _set(store, message)
            )
            _announce_refused(store, message)
            return done


def obey(
    store: JobStore,
    command: Message,
    by: str,
    lost: Callable[[QueueError], None],
    on_progress: ProgressCallback | None = None,
    *,
    sleep: Sleep | None = None,
) -> Message:
    """Execute an admin command like `execute`, and record it in the audit log with its author and the old setting.

    An error in recording it goes to `lost` and is not raised, because the command has taken effect.
    """
    from callboard.actors.admin.audit import in_force, record_command  # noqa: PLC0415 - producers don't need it

    check_command(command)
    try:
        before = in_force(store, command)
    except Unavailable:
        raise
    except QueueError:  # the command may be meant to replace the unreadable value
        before = None
    answer = execute(store, command, on_progress, sleep)
    if isinstance(answer, Done):
        try:
            record_command(store, command, before, by, answer)
        except QueueError as error:
            lost(error)
    return answer


def push_jobs(store: JobStore, jobs: Sequence[NewJob]) -> PushReceipt:
    """Write validated jobs, and notify the leader of those that are due soon."""
    if (check_pushes := getattr(store, "check_pushes", None)) is not None:  # a node's own store refuses none
        check_pushes()
    receipt = _push(store, jobs)
    if due_soon(job.delay_s for job in jobs):
        store.notify(DUE_TOPIC)
    return receipt


def _push(store: JobStore, jobs: Sequence[NewJob]) -> PushReceipt:
    if not any(job.replaces or may_have_tags(job.body) for job in jobs):
        return store.push(jobs)
    from callboard.core.scheduling import replace  # noqa: PLC0415 - only such jobs need it

    return replace.push(store, jobs)


def _announce_refused(store: JobStore, command: Message) -> None:
    """Have the leader check the refused jobs that a command has retried or forgotten."""
    job_ids: Sequence[str] | None = None
    if isinstance(command, RetryFailed):
        job_ids = [command.job_id]
    elif isinstance(command, RetryJobs | ForgetFailed):
        job_ids = command.job_ids
    elif not isinstance(command, RetryAllFailed):
        return
    from callboard.core.durable.refusals import no_longer_failed  # noqa: PLC0415 - producers don't need it
    from callboard.core.durable.sagas import check_now  # noqa: PLC0415 - as above

    check_now(store, no_longer_failed(store, job_ids))


def _cancel(store: JobStore, job_id: str) -> CancelResult:
    from callboard.core.durable.refusals import release  # noqa: PLC0415 - producers don't need it
    from callboard.core.durable.sagas import check_now  # noqa: PLC0415 - producers don't need it
    from callboard.core.limits import held_keys  # noqa: PLC0415 - producers don't need it

    try:
        result = store.cancel(job_id)
    except NotFound:
        result = None
    was_holding = result is CancelResult.TOO_LATE and held_keys.cancel(store, job_id)
    if result is not None and release(store, job_id):
        return CancelResult.CANCELLED
    check_now(store, [job_id])
    if was_holding:
        return CancelResult.CANCELLED
    return debounce.cancel(store, job_id) if result is None else result


def _execute_on_job(store: JobStore, command: CancelJob | RescheduleJob, sleep: Sleep | None) -> Done:
    """Execute a command on one job that has not ended."""
    if isinstance(command, CancelJob):
        result = _cancel(store, command.job_id)
        return Done(int(result), _CANCEL_TEXT[result])
    from callboard.core.commands.reschedule import reschedule_one  # noqa: PLC0415 - producers don't need it

    outcome = reschedule_one(store, command.job_id, command.delay_s, command.eta_ms, sleep)
    return Done(outcome.due_ms, "it was due already, and keeps its place" if outcome.was_due else "")


def _set_paused(store: JobStore, command: SetPaused | PauseName, sleep: Sleep | None) -> Done:
    from callboard.core.commands.pause_name import pause_name, resume_name  # noqa: PLC0415 - producers don't need it
    from callboard.core.commands.recalls import recall_paused  # noqa: PLC0415 - producers don't need it

    if isinstance(command, PauseName):
        return Done(text=pause_name(store, command.name, sleep) if command.paused else resume_name(store, command.name))
    store.set_paused(command.queue, paused=command.paused)
    return Done(text=recall_paused(store, command.queue, sleep).warning) if command.paused else Done()


def _stop_key(store: JobStore, command: StopKey, sleep: Sleep | None) -> Done:
    from callboard.core.commands.recalls import recall_stopped  # noqa: PLC0415 - producers don't need it
    from callboard.core.limits.stored_stops import order_stop  # noqa: PLC0415 - as above

    done = order_stop(store, command)
    if not command.stopped:
        return done
    warning = recall_stopped(store, command.key, sleep).warning
    return Done(done.count, ". ".join(filter(None, (done.text, warning))))


def _purge(
    store: JobStore, command: PurgeQueue | PurgeTenant, on_progress: ProgressCallback | None, sleep: Sleep | None
) -> Done:
    from callboard.core.commands.recalls import purge  # noqa: PLC0415 - as above
    from callboard.core.durable.sagas import announce_purge, has_waiting_compensations  # noqa: PLC0415 - as above

    tenant = command.tenant if isinstance(command, PurgeTenant) else None
    done = purge(store, command.queue, tenant, on_progress, sleep, command.until_ms)
    warnings = [done.warning]
    if tenant is None and not done.purged:
        drop_if_unused(store, command.queue)
    if announce_purge(store) and has_waiting_compensations(store, command.queue, tenant):
        warnings.append("compensations stay in the queue, and will run: `callboard cancel ID` drops one")
    return Done(done.purged, ". ".join(filter(None, warnings)))


def _run_bulk(store: JobStore, message: Message, on_progress: ProgressCallback | None, sleep: Sleep | None) -> Done:
    """Execute a bulk command, which may affect any number of jobs."""
    match message:
        case PurgeQueue() | PurgeTenant():
            return _purge(store, message, on_progress, sleep)
        case ForgetFailed(job_ids, queue, until_ms):
            from callboard.core.durable.refusals import refuse_now  # noqa: PLC0415 - producers don't need it
            from callboard.core.limits.held_keys import announce_forgotten  # noqa: PLC0415 - as above

            refuse_now(store, job_ids)
            wrappers = _failed_wrappers(store, queue, until_ms) if job_ids is None else 0
            forgotten = store.forget_failed(job_ids, queue, until_ms=until_ms, told=on_progress)
            announce_forgotten(store, job_ids)
            return Done(max(0, forgotten - wrappers))
        case PruneFinished(until_ms):
            return Done(store.prune_finished(until_ms=until_ms, told=on_progress))
        case RetryJobs(job_ids, tokens):
            from callboard.core.commands.retry_all import retry_jobs  # noqa: PLC0415 - producers don't need it

            return retry_jobs(store, dict(zip(job_ids, tokens or [None] * len(job_ids), strict=True)))
        case RetryAllFailed(queue, until_ms):
            from callboard.core.commands.retry_all import retry_all_failed  # noqa: PLC0415 - as above

            return retry_all_failed(store, queue, until_ms, on_progress)
        case _:
            raise InvalidArgument(f"{type(message).__name__} is not a bulk admin command")


def _failed_wrappers(store: JobStore, queue: str | None, until_ms: int | None) -> int:
    """Count the wrappers of children that a command on all failed jobs covers too. Its reply leaves them out."""
    return sum(one.failed_wrappers for one in store.job_counts(None if queue is None else [queue], until_ms))


def _set(store: JobStore, message: Message) -> Done:
    """Execute a command that changes a setting or a single item."""
    match message:
        case DrainNode(node, draining):
            store.set_draining(node, draining=draining)
        case SetLimits(queue, max_depth, aging_s):
            store.set_limits(queue, QueueLimits(max_depth, aging_s))
        case SetKeyLimit(key, running, rate, per_s):
            override_limit(store, key, None if running is rate is None else KeyLimit(running, rate, per_s))
        case SetHours(queue, windows, zone):
            opening_hours.set_hours(store, queue, None if windows is None else opening_hours.parse(windows, zone))
        case SetRetention(queue, key):
            set_rule(store, queue, key, message.rule)
        case RetryFailed(job_id, token):
            from callboard.core.commands.retry_now import retry  # noqa: PLC0415 - producers don't need it

            retry(store, job_id, token)
            return Done(1)
        case AdoptCluster(cluster_id, backend):
            store.adopt(cluster_id, backend)
        case _:
            return _execute_on_entry(store, message)
    return Done()


def _execute_on_entry(store: JobStore, message: Message) -> Done:
    """Execute a command on a cron entry."""
    match message:
        case RemoveSchedule(name):
            return Done(int(remove_schedule(store, name)))
        case RunSchedule(name, job_id):
            return _run_entry(store, name, name_of(job_id, "id"))
        case PauseSchedule(name, paused):
            set_schedule_paused(store, _entry(store, name).name, paused=paused)
            return Done(1)
        case _:
            raise InvalidArgument(f"{type(message).__name__} is not a command")


def _run_entry(store: JobStore, name: str, job_id: str) -> Done:
    stored_id = push_jobs(store, pushed_jobs(_entry(store, name), job_id)).ids[0]
    if stored_id == job_id:
        record_manual_run(store, name, job_id)
        return Done(1)
    return Done(0, f"nothing was pushed: job {stored_id} holds the unique key of the cron entry {name!r}", stored_id)


def _entry(store: JobStore, name: str) -> ScheduleRow:
    for row in read_schedules(store, [name]):
        if not row.unreadable:
            return row
    raise NotFound(f"there is no cron entry {name!r} that can be read; `callboard schedule list` has all")


class Commands:
    """A node's command handler."""

    def __init__(self, parts: Parts) -> None:
        self._parts = parts
        self._bulk_io: IoThread | None = None
        self._closed = threading.Event()

    def carry_out(self, message: Message, *, leading: bool, session: SessionId | None) -> Message | Future[Message]:
        """Execute a command and return its reply. A QueueError becomes `Refused`.

        Bulk commands run one at a time on another thread, so that the Dispatcher keeps leading.
        """
        if isinstance(message, AskStatus):
            return self._status(leading=leading, session=session)
        if not isinstance(message, LONG_COMMANDS):
            return self._answer(message)
        if self._bulk_io is None:
            self._bulk_io = IoThread("orders", lambda _error: None)
        answer: Future[Message] = Future()

        def call() -> None:
            try:
                answer.set_result(self._answer(message, self._closed.wait))
            except Exception as error:  # noqa: BLE001 - passed on to the requester
                answer.set_exception(error)

        self._bulk_io.run(call)
        return answer

    def close(self) -> None:
        """Stop the bulk command thread once its work is done."""
        self._closed.set()
        if self._bulk_io is not None:
            self._bulk_io.close()

    def _answer(self, message: Message, sleep: Sleep | None = None) -> Message:
        store, by = self._parts.store, f"a client of {self._parts.info.node}"  # a message names no sender
        try:
            answer = (
                obey(store, message, by, self._lost, sleep=sleep)
                if isinstance(message, ADMIN_COMMANDS)
                else execute(store, message)
            )
        except QueueError as error:
            return Refused(type(error).__name__, error.message)
        if isinstance(message, RECONCILED):
            self._parts.directory.tell(CLUSTER, SendNudge())
        return answer

    def _lost(self, error: QueueError) -> None:
        self._parts.emit(DISPATCHER, "node.change_lost", change="order", error=str(error))

    def _status(self, *, leading: bool, session: SessionId | None) -> NodeStatus:
        parts = self._parts
        now_s = parts.clock.boot_s()
        running = [
            (job.job_id, job.name, pool.report.name, job.child_pid, max(0.0, now_s - job.started_boot_s))
            for _, pool in sorted(parts.pools.copy().items())
            for job in pool.executor.running()
        ]
        readiness = [(pool.report, pool.executor.readiness()) for pool in list(parts.pools.values())]
        return NodeStatus(
            node=parts.info.node,
            boot_id=parts.info.boot_id,
            pid=parts.info.pid,
            leading=leading,
            epoch=parts.epoch[0] if leading else 0,
            session=session or 0,
            actors=dict(parts.restarts),
            mailboxes=parts.directory.mailbox_sizes(),
            pools=tuple(parts.pools[name].report for name in parts.directory.names(WORKER) if name in parts.pools),
            running=tuple(running[:RUNNING_MAX]),
            version=parts.info.version,
            usage=parts.usage(),
            scraped=now_s - parts.scraped_s[0] < SCRAPED_S,
            unready={pool.name: found for pool, found in readiness if pool.slots and found.is_notable},
            turns=tuple(share.queue for pool, found in readiness if found.turns for share in pool.queues),
        )
