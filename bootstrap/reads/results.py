"""Waiting for job results."""

from __future__ import annotations

import time
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Protocol

from callboard.backends.handoff import ThreadWaiter
from callboard.core.checks import lookup_id, seconds
from callboard.core.error_record import UNREADABLE, read_error
from callboard.core.errors import (
    InvalidArgument,
    JobFailed,
    NotFound,
    QueueError,
    ResultLost,
    ResultTimeout,
    StoreUnavailable,
)
from callboard.core.lifecycle import LIVE
from callboard.core.monitoring.state_names import state_name
from callboard.core.records import JobState
from callboard.core.storage.ids import FLOW_NAME
from callboard.core.storage.shared_calls import POLLED_MAX_S
from callboard.core.text.printable import printable_lines
from callboard.reads.shared_polls import RECORDS_MAX, Wait, polls_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from datetime import timedelta

    from callboard.core.ports import JobStore
    from callboard.core.records import JobRecord

    Ended = list[tuple[str, JobRecord | None]]
    """Job ids with their records, or with None if the store has none."""

POLL_S: Final = 1.0
"""The poll interval. Notifications are only hints, and may be lost."""
BACKED_UP_S: Final = 30.0
"""The interval of a wait's own polls while a shared poll stands in for them."""
RETRY_S: Final = 0.25
OUTAGE_MAX_S: Final = 60.0
"""A longer outage ends even a wait without a timeout: its cause may be a wrong password."""


class AwaitedStep(Protocol):
    """A step or a published value that is waited for in place of its job's end.

    Attributes:
        goal: What the job has done then.
        poll_s: The longest pause before the next poll. It is infinite while a notification will come.
    """

    goal: str
    poll_s: float
    value: Any

    def peek(self) -> bool:
        """Return True if one read, without the job's record, has found the value."""
        ...

    def is_there(self, record: JobRecord) -> bool:
        """Read the step, and return True if it has its value."""
        ...


class Outage:
    """The retries of one read while the store is unavailable."""

    def __init__(self, deadline_s: float, what: str = "a result", max_s: float | None = None) -> None:
        """Allow retries until this instant of time.monotonic, for `max_s` or else OUTAGE_MAX_S at most."""
        self._end_s = min(deadline_s, time.monotonic() + (OUTAGE_MAX_S if max_s is None else max_s))
        self._what = what
        self._logged = False

    def pause_s(self, error: StoreUnavailable) -> float:
        """Return the pause before the next try, or raise the error if there is none."""
        import logging  # noqa: PLC0415 - keeps a producer's import fast

        from callboard.backends.store.refusals import StoreClosed  # noqa: PLC0415 - likewise

        left_s = self._end_s - time.monotonic()
        if left_s <= 0 or isinstance(error, StoreClosed):
            raise error
        if not self._logged:
            self._logged = True
            logging.getLogger("callboard").warning(
                "still waiting for %s, for up to %.0f s: %s", self._what, left_s, error
            )
        return min(RETRY_S, left_s)


def with_retries[T](read: Callable[[], T], deadline_s: float, max_s: float | None = None, what: str = "a result") -> T:
    """Return what `read` returns, repeating it during a short outage of the store."""
    outage = Outage(deadline_s, what, max_s)
    while True:
        try:
            return read()
        except StoreUnavailable as error:
            time.sleep(outage.pause_s(error))


def wait_result(
    store: JobStore, job_id: str, timeout: float | timedelta | None, step: AwaitedStep | None = None
) -> Any:
    """Wait for a job to finish and return its result.

    Args:
        store: The job's store.
        job_id: The job's id.
        timeout: Seconds or a timedelta. None waits indefinitely, and 0 checks once.
        step: Wait only for this step, and return its value.

    Raises:
        NotFound: The store has no such job.
        JobFailed: The job failed permanently or was cancelled.
        ResultLost: The job completed, but its result was not stored or has expired.
        ResultTimeout: The job did not finish in time.
    """
    deadline_s, wait = deadline_of(timeout), Wait(store, job_id)
    record = _wait(wait, deadline_s, timeout, deadline_s, step)
    return with_retries(partial(returned_by, store, record, wait.now_ms), deadline_s) if step is None else step.value


def wait_end(
    store: JobStore,
    job_id: str,
    deadline_s: float,
    timeout: object,
    until_s: float = float("inf"),
    *,
    step: AwaitedStep | None = None,
) -> JobRecord:
    """Return the job once it has ended, or once it has done that step.

    Raises:
        NotFound: The store has no such job.
        ResultTimeout: It has not ended by the deadline, or by `until_s`. The message names `timeout`.
        StoreUnavailable: An outage lasted until the deadline, or for OUTAGE_MAX_S.
    """
    return _wait(Wait(store, job_id), deadline_s, timeout, min(deadline_s, until_s), step)


def _wait(wait: Wait, deadline_s: float, timeout: object, until_s: float, step: AwaitedStep | None) -> JobRecord:
    polls = polls_of(wait.store)
    try:
        if (polled_s := begin_wait(wait, until_s, step)) > 0:
            if polls.poll(wait, waiter := ThreadWaiter()):
                waiter.wait(polled_s)
            polls.stop_polling(wait)
        return wait.record or _wait_subscribed(wait, deadline_s, timeout, until_s, step)
    finally:
        polls.end(wait)


def _wait_subscribed(
    wait: Wait, deadline_s: float, timeout: object, until_s: float, step: AwaitedStep | None
) -> JobRecord:
    store, notified = wait.store, ThreadWaiter()
    subscription = store.listen(f"job-{wait.job_id}", notified.wake)  # before the first check, so no end is missed
    try:
        while True:
            record, is_over = with_retries(partial(check, store, wait.job_id, step), deadline_s)
            if is_over:
                return record
            left_s = until_s - time.monotonic()
            if left_s <= 0:
                raise too_late(store, record, timeout, step)
            if notified.wait(min(left_s, own_poll_s(wait, step, notified.wake))) and step is not None and step.peek():
                return record
    finally:
        subscription.close()


def begin_wait(wait: Wait, until_s: float, step: AwaitedStep | None) -> float:
    """Begin a wait, and return the longest time for which it shares polls before it subscribes."""
    left_s = until_s - time.monotonic()
    return min(left_s, POLLED_MAX_S) if step is None and left_s > 0 and polls_of(wait.store).begin(wait) else 0.0


def own_poll_s(wait: Wait, step: AwaitedStep | None, notify: Callable[[], None]) -> float:
    """Return the time until a subscribed wait polls for itself. Among many, it joins their shared poll."""
    if step is not None:
        return min(POLL_S, step.poll_s)
    return BACKED_UP_S if polls_of(wait.store).back_up(wait, notify, POLL_S) else POLL_S


def check(store: JobStore, job_id: str, step: AwaitedStep | None) -> tuple[JobRecord, bool]:
    """Return the job, and whether the wait for it or its step is over."""
    record = current_record(store, job_id)
    return record, record.state not in LIVE if step is None else step.is_there(record)


def wait_results(
    store: JobStore, job_ids: Iterable[str], timeout: float | timedelta | None, *, return_exceptions: bool = False
) -> list[Any]:
    """Wait for all jobs to finish and return their results in order. See `Queue.results`."""
    deadline_s = deadline_of(timeout)
    results: list[Any] = []
    for part in parts_of(job_ids):
        while isinstance(found := with_retries(partial(ended_of, store, part), deadline_s), str):
            wait_end(store, found, deadline_s, timeout)
        results += with_retries(
            partial(returned_by_each, store, found, return_exceptions=return_exceptions), deadline_s
        )
    return results


def parts_of(job_ids: Iterable[str]) -> list[list[str]]:
    """Split ids into batches that are read together."""
    if not hasattr(job_ids, "__iter__"):
        raise InvalidArgument(f"results takes a list of ids, not {type(job_ids).__name__}: for one job, call result")
    ids = list(map(lookup_id, job_ids))
    return [ids[start : start + RECORDS_MAX] for start in range(0, len(ids), RECORDS_MAX)]


def ended_of(store: JobStore, job_ids: list[str]) -> str | Ended:
    """Return the jobs if all have finished, else the id of the last unfinished one, which tends to finish last."""
    # Check the last one alone first: this runs as jobs finish, and reading a hundred records would delay the rest.
    if len(job_ids) > 1 and any(record.state in LIVE for record in store.records(job_ids[-1:])):
        return job_ids[-1]
    known = {record.id: record for record in store.records(job_ids)}
    if missing := [job_id for job_id in job_ids if job_id not in known]:
        from callboard.core.scheduling.debounce import record_of  # noqa: PLC0415 - keeps a producer's import fast

        known |= {job_id: one for job_id in missing if (one := record_of(store, job_id, store.job)) is not None}
    live = next((job_id for job_id in reversed(job_ids) if job_id in known and known[job_id].state in LIVE), None)
    return [(job_id, known.get(job_id)) for job_id in job_ids] if live is None else live


def returned_by_each(store: JobStore, ended: Ended, *, return_exceptions: bool) -> list[Any]:
    """Return the results of finished jobs, optionally with errors in their place. Raises as `Queue.results`."""
    results: list[Any] = []
    now_ms = store.store_now_ms()
    for job_id, record in ended:
        try:
            results.append(returned_by(store, current_record(store, job_id) if record is None else record, now_ms))
        except QueueError as error:
            if not return_exceptions or isinstance(error, StoreUnavailable):
                raise
            results.append(error)
    return results


def returned_by(store: JobStore, record: JobRecord, now_ms: int | None = None) -> Any:
    """Return a finished job's or workflow's result. Raises JobFailed and ResultLost as `wait_result`."""
    if record.state is JobState.CANCELLED:
        from callboard.core.scheduling.replacements import with_causes  # noqa: PLC0415 - keeps a producer's import fast

        if (replaced := with_causes(store, [record])[0]) is not record:
            raise _failure(replaced)
    if record.name != FLOW_NAME:
        return result_of(store, record, now_ms)
    from callboard.reads.workflows import cause_of, flow_result  # noqa: PLC0415 - keeps a producer's import fast

    if record.state is JobState.COMPLETED:
        return flow_result(store, record)
    cause, failed_steps = cause_of(store, record)
    if cause is not None:
        raise _step_failure(record, cause, failed_steps)
    return result_of(store, record, now_ms)


def result_of(store: JobStore, record: JobRecord, now_ms: int | None) -> Any:
    """Return the result of a finished job that is not a workflow. Raises as `returned_by`."""
    if record.state is not JobState.COMPLETED:
        raise _failure(record)
    if record.result_until_ms is None:
        raise ResultLost(f"job {record.id} completed and keeps no result: it was pushed with result_ttl=0", record.id)
    if record.result is not None:
        from callboard.core.results.result_types import returned_in  # noqa: PLC0415 - keeps a producer's import fast

        return returned_in(store, record.result)
    if (store.store_now_ms() if now_ms is None else now_ms) >= record.result_until_ms:
        raise ResultLost(
            f"job {record.id} completed, and its result was kept for its result_ttl only, which is over", record.id
        )
    return None


def current_record(store: JobStore, job_id: str) -> JobRecord:
    """Return the job's current record. Raises NotFound."""
    record = store.await_end(job_id)
    if record is None:
        from callboard.core.scheduling.debounce import record_of  # noqa: PLC0415 - keeps a producer's import fast

        if (record := record_of(store, job_id, store.await_end)) is None:
            raise unknown(job_id)
    return record


def unknown(job_id: str) -> NotFound:
    """Return the error for an unknown job id."""
    return NotFound(
        f"no job has the id {job_id!r}: it was never pushed here, or was pruned, purged or forgotten", job_id
    )


def _failure(record: JobRecord) -> JobFailed:
    what = "was cancelled" if record.state is JobState.CANCELLED else "failed permanently"
    error = read_error(record.error)
    if record.error is None or error is UNREADABLE:
        return JobFailed(f"job {record.id} ({record.name}) {what}", record.id)
    text = printable_lines(error.message)  # if uncaught, it is printed to a terminal
    return JobFailed(
        f"job {record.id} ({record.name}) {what}: {error.kind}: {text}",
        record.id,
        kind=error.kind,
        traceback=error.traceback,
    )


def _step_failure(flow: JobRecord, cause: JobRecord, failed_steps: int) -> JobFailed:
    """Return a workflow's error, cause first. The job's id in it leads from a failed parent to its child."""
    from callboard.core.durable.children import only_job_of  # noqa: PLC0415 - keeps a producer's import fast

    steps, error = read_error(flow.error), read_error(cause.error)
    text = error.message if error.kind == "JobFailed" else ": ".join(filter(None, (error.kind, error.message)))
    job = cause.name if cause.id in steps.message else f"job {cause.id} ({cause.name})"
    how = "was cancelled" if cause.state is JobState.CANCELLED else "failed permanently"
    # `job.run` wraps one job in a workflow, whose own error adds nothing.
    is_single = steps.kind == "StepFailed" and failed_steps == 1 and cause.id == only_job_of(flow.id)
    message = "; ".join(filter(None, (text, f"{job} {how}", "" if is_single else steps.message)))
    return JobFailed(printable_lines(message), flow.id, kind=steps.kind, traceback=error.traceback)


def too_late(store: JobStore, record: JobRecord, timeout: object, step: AwaitedStep | None = None) -> ResultTimeout:
    """Return the timeout error. This reads the store."""
    from callboard.core.scheduling.opening_hours import openings  # noqa: PLC0415 - producers need no time zones

    state = state_name(record)
    with suppress(QueueError):  # the timeout is the error that matters
        hours = openings(store, [record.queue]).get(record.queue)
        if hours is not None and hours.closed and record.state is not JobState.RUNNING:
            state += f", and queue {record.queue} is {hours.describe(record.queue)}"
    if record.state not in LIVE:
        state += ", and no later reader of its inbox has so far"
    what = "ended" if step is None else step.goal
    return ResultTimeout(
        f"job {record.id} ({record.name}) has not {what} within {timeout} s: it is "
        f"{state}; `callboard why {record.id}` says what it waits for (with the "
        "--store of this program, unless that is the default one)",
        record.id,
    )


def deadline_of(timeout: float | timedelta | None) -> float:
    """Convert a timeout to a `time.monotonic` deadline."""
    return float("inf") if timeout is None else time.monotonic() + seconds(timeout, "timeout")
