"""Validation of commands from outside a node: names, numbers and bodies must be within their limits."""

from __future__ import annotations

from dataclasses import replace
from datetime import datetime
from typing import TYPE_CHECKING, Any, Final

from msgspec import structs

from callboard.core.checks import (
    DELAY_MAX_S,
    INSTANT_MAX_MS,
    from_now,
    instant,
    lookup_id,
    name_of,
    seconds,
    text,
    whole,
)
from callboard.core.codec import FRAME_MAX_BYTES
from callboard.core.definitions.options import STORED, check_options
from callboard.core.errors import CodecError, InvalidArgument, PayloadTooLarge
from callboard.core.execution.runs import SLOTS_MAX
from callboard.core.messages import (
    ADMIN_COMMANDS,
    LONG_COMMANDS,
    AskStatus,
    CancelJob,
    DrainNode,
    ForgetFailed,
    PauseName,
    PauseSchedule,
    PurgeQueue,
    PurgeTenant,
    PushJobs,
    RemoveSchedule,
    RescheduleJob,
    RetryAllFailed,
    RetryFailed,
    RetryJobs,
    RunSchedule,
    Scale,
    SetHours,
    SetKeyLimit,
    SetLimits,
    SetPaused,
    SetRetention,
    StopKey,
    decode_message,
)
from callboard.core.storage.key_spec import COST_MAX, KEY_MAX
from callboard.core.storage.retention import check_rule
from callboard.core.storage.unique_keys import bare_key
from callboard.core.text.printable import quoted

if TYPE_CHECKING:
    from datetime import timedelta

    from callboard.core.messages import Message, OrderGiven
    from callboard.core.records import NewJob

PUSH_MAX: Final = 1_000
"""Limit of the jobs in one PushJobs."""
FORGET_MAX: Final = 500
"""Limit of the jobs in one ForgetFailed or RetryJobs, so that nobody else waits long for its transaction."""
DEPTH_MAX: Final = 2**53
KEY_JOBS_MAX: Final = COST_MAX
"""The largest concurrency limit or rate of a key."""
ID_LOGGED_MAX: Final = 1_000
"""The maximum length of an id in a command, in characters."""
BY_MAX: Final = 200
"""The maximum length of the name of a command's issuer, in characters."""
REASON_MAX: Final = 200
"""The maximum length of the reason for stopping a key, in characters."""
LOGGED_MAX: Final = 20
"""The maximum number of job ids in an event. Its count covers all jobs."""
_SILENT: Final = (AskStatus, PushJobs)
_FIELD_NAMES: Final = {"job_id": "job", "job_ids": "jobs", "node": "of_node", "name": "schedule"}
"""Field names for events, in which `node` is the logging node and `name` is a job's name."""


def check_command(message: Message) -> None:
    """Check what a client sent, or is about to send.

    Raises:
        InvalidArgument: A part of it is out of its limits.
    """
    match message:
        case PushJobs(jobs):
            whole(len(jobs), "the number of jobs", 1, PUSH_MAX)
            for job in jobs:
                check_job(job)
        case Scale(queue, slots, node):
            name_of(queue, "queue")
            if slots is not None:
                whole(slots, "slots", 0, SLOTS_MAX)
            if node is not None:
                name_of(node, "node")
        case SetPaused(queue=queue) | PurgeQueue(queue=queue) | SetHours(queue=queue):
            name_of(queue, "queue")  # hours are checked where they are read: `core.scheduling.opening_hours.parse`
        case RescheduleJob():
            _check_reschedule(message)
        case PurgeTenant(queue, tenant):
            name_of(queue, "queue")
            text(tenant, "tenant", KEY_MAX)
        case CancelJob(name) | RetryFailed(name) | RemoveSchedule(name) | RunSchedule(name) | PauseSchedule(name):
            _check_ids(name)
        case _:
            _check_other(message)


def _check_other(message: Message) -> None:
    match message:
        case SetLimits() | SetRetention():
            _check_limits(message)
        case StopKey():
            _check_stop(message)
        case SetKeyLimit():
            _check_key(message)
        case DrainNode(name) | PauseName(name):
            name_of(name, "node" if isinstance(message, DrainNode) else "name")
        case ForgetFailed(job_ids, queue):
            whole(len(job_ids or ()), "the number of jobs", 0, FORGET_MAX)
            _check_ids(*(job_ids or ()))
            if queue is not None:
                name_of(queue, "queue")
        case RetryJobs():
            _check_jobs(message)
        case RetryAllFailed(queue):
            if queue is not None:
                name_of(queue, "queue")
        case _:
            pass


def reschedule_command(job_id: str, delay: float | timedelta | datetime) -> RescheduleJob:
    """Build the command from a time as `Queue.later` takes it. Raises InvalidArgument."""
    _check_ids(job_id)
    if isinstance(delay, datetime):
        return RescheduleJob(job_id, eta_ms=max(1, round(instant(delay, "eta").timestamp() * 1000)))
    return RescheduleJob(job_id, from_now(delay, "delay"))


def _check_reschedule(command: RescheduleJob) -> None:
    _check_ids(command.job_id)
    seconds(command.delay_s, "delay")
    if command.eta_ms is not None:
        whole(command.eta_ms, "eta_ms", 1, INSTANT_MAX_MS)


def _check_jobs(command: RetryJobs) -> None:
    whole(len(command.job_ids), "the number of jobs", 1, FORGET_MAX)
    _check_ids(*command.job_ids)
    if len(command.tokens) not in {0, len(command.job_ids)}:
        raise InvalidArgument(
            f"each of {len(command.job_ids):,} jobs must have its token, not {len(command.tokens):,} of them"
        )


def _check_limits(command: SetLimits | SetRetention) -> None:
    if isinstance(command, SetRetention):
        if command.key is not None:
            check_key_name(command.key)
        check_rule(command.rule, None if command.queue is None else name_of(command.queue, "queue"), command.key)
        return
    name_of(command.queue, "queue")
    if command.max_depth is not None:
        whole(command.max_depth, "max_depth", 1, DEPTH_MAX)
    if command.aging_s is not None:
        seconds(min(command.aging_s, DELAY_MAX_S), "aging", above_zero=True)


def check_key_name(key: str) -> None:
    """Validate a key or key prefix. Raises InvalidArgument."""
    if "*" in text(key, "a limit's key", KEY_MAX)[:-1]:
        raise InvalidArgument(f"a key prefix has its * at the end, not as in {quoted(key)}")


def _check_stop(command: StopKey) -> None:
    check_key_name(command.key)
    if command.until_ms is not None:
        whole(command.until_ms, "the end of a stop", 1, DEPTH_MAX)
    for summary, what, limit in ((command.reason, "the reason", REASON_MAX), (command.by, "by", BY_MAX)):
        if summary:
            text(summary, what, limit)


def _check_key(command: SetKeyLimit) -> None:
    check_key_name(command.key)
    for number, what in ((command.running, "running"), (command.rate, "rate")):
        if number is not None:
            whole(number, what, 0, KEY_JOBS_MAX)
    seconds(command.per_s, "per", above_zero=True)


def _check_ids(*ids: str) -> None:
    """Check only the type and length of ids. The store reports a malformed one as not found."""
    for one in ids:
        whole(len(lookup_id(one)), "the length of an id", 0, ID_LOGGED_MAX)


def check_job(job: NewJob) -> None:
    """Validate a job built by another process. The node never reads its body; the worker process checks that.

    Raises:
        InvalidArgument: A part of it is out of its limits.
    """
    name_of(job.id, "id")
    name_of(job.name, "job name")
    if job.waits:
        raise InvalidArgument(f"job {job.id!r} is not in a workflow, and can't wait for other jobs", job=job.id)
    check_options(replace(job, unique=bare_key(job.unique)) if job.unique else job, STORED)
    seconds(job.delay_s, "delay")
    if job.eta_ms is not None:
        whole(job.eta_ms, "eta_ms", 1, INSTANT_MAX_MS)
    if job.unique_period_s is not None:
        seconds(job.unique_period_s, "period", above_zero=True)
    if len(job.body) > FRAME_MAX_BYTES:
        raise PayloadTooLarge(
            f"the body of job {job.name!r} is {len(job.body):,} bytes, the limit is {FRAME_MAX_BYTES:,}", job=job.id
        )


def event_fields(message: Message) -> dict[str, Any] | None:
    """Return the event fields for a command, or None for status queries and pushes, which are not logged."""
    if isinstance(message, _SILENT):
        return None
    names = {} if isinstance(message, PauseName) else _FIELD_NAMES  # its `name` is a job's, not a cron entry's
    fields = {
        names.get(name, name): value[:LOGGED_MAX] if name == "job_ids" and value else value
        for name, value in structs.asdict(message).items()
        if name not in {"tokens", "by"}
    }
    return {"command": type(message).__name__, **fields}


def order_event(command: Message, by: str, count: int) -> dict[str, Any]:
    """Return the fields of the event `order.given`."""
    return {
        "by": by,
        **(event_fields(command) or {}),
        **({"count": count} if isinstance(command, LONG_COMMANDS) else {}),
    }


def order_of(given: OrderGiven) -> Message:
    """Decode and validate the admin command that a client reports having executed.

    Raises:
        CodecError: The message is not an admin command.
        InvalidArgument: A field is out of range.
    """
    command = decode_message(given.order)
    if not isinstance(command, ADMIN_COMMANDS):
        raise CodecError(f"{type(command).__name__} is not an admin command")
    check_command(command)
    text(given.by, "by", BY_MAX)
    return command
