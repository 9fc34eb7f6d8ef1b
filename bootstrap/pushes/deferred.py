"""Writes in a framework's transaction that wait for its commit. Each is checked at the call."""

from __future__ import annotations

import logging
import time
from copy import deepcopy
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Literal, Protocol, cast

from callboard.core.commands.reschedule import due_ms_of, reschedule_one
from callboard.core.durable.refusals import refused_among
from callboard.core.errors import Conflict, InvalidArgument, NotFound
from callboard.core.lifecycle import LIVE
from callboard.core.limits.held_keys import held_key_of
from callboard.core.messages import CancelJob, RescheduleJob
from callboard.core.records import CancelResult, JobState
from callboard.core.scheduling.debounce import find_job
from callboard.core.storage.batches import firsts_in, ids_in
from callboard.core.storage.ids import flow_of
from callboard.pushes import events, posts
from callboard.pushes.duplicates import cancelled_id, id_conflicts
from callboard.reads.results import unknown

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.durable.events import Reach, Reply
    from callboard.core.kv.values import Put
    from callboard.core.messages import Done, Message
    from callboard.core.ports import JobStore
    from callboard.core.records import NewJob, PushReceipt

Mark = tuple[Literal["pushed", "changed", "cancelled", "event", "key", "holder"], str]
"""What a transaction has done, and the id that it concerns. "changed" has that of the job's workflow, if any.

A push that waits for the commit marks its unique key as a "key", and its id with that key as a "holder".
"""
_LOG: Final = logging.getLogger(__name__)


class Transaction(Protocol):
    """The transactions that a framework has open. A rollback, also to a savepoint, drops what was added since."""

    @property
    def connection(self) -> object:
        """The connection by which a write can join, or None if the store is elsewhere."""
        ...

    @property
    def takes_messages(self) -> bool:
        """False if only pushes belong to it."""
        ...

    @property
    def has_deferred(self) -> bool:
        """True if a write waits for the commit."""
        ...

    def defer(self, write: Callable[[], object], marks: Sequence[Mark] = ()) -> None:
        """Make a write after the commit, and remember its marks until then."""
        ...

    def after_commit(self, note: Callable[[], None]) -> None:
        """Call a function that writes nothing, once the commit and all its deferred writes have succeeded."""
        ...

    def mark(self, marks: Sequence[Mark]) -> None:
        """Remember the marks of a write that has joined, until the commit."""
        ...

    def has(self, mark: Mark) -> bool:
        """Return True if a write has left this mark."""
        ...

    def marked(self, kind: str) -> list[str]:
        """Return what the marks of a kind concern."""
        ...

    def write_deferred(self) -> None:
        """Make the writes that wait for the commit now. For tests, whose jobs run before it."""
        ...


class _DryRun:
    """A store as a transaction will leave it, for an event that is not written."""

    def __init__(self, store: JobStore, transaction: Transaction) -> None:
        self._store, self._transaction = store, transaction
        self.marks: list[Mark] = []

    def __getattr__(self, name: str) -> Any:
        return getattr(self._store, name)

    def state_within(self, job_id: str, _connection: object) -> JobState | None:
        return JobState.READY if self._transaction.has(("pushed", job_id)) else None

    def claim_within(self, puts: Sequence[Put], _connection: object, **_: str) -> bool:
        self.marks.append(("event", puts[0].id))
        return not self._transaction.has(self.marks[-1])


def send(
    transaction: Transaction,
    store: JobStore,
    job_id: str,
    name: str,
    value: object,
    reach: Reach,
    *,
    reply: Reply,
    then: Callable[[None], None],
) -> bool:
    """Send an event with the transaction, and call `then` after a deferred write. See `Queue.send`."""
    _check_not_cancelled(transaction, job_id, f"the event {name!r} was not sent")
    changed: Mark = ("changed", flow_of(job_id))
    if transaction.connection is not None and not transaction.has_deferred:  # it must not overtake a post or a push
        if is_sent := events.send(store, job_id, name, value, transaction.connection, reach, reply=reply):
            transaction.mark([changed])
        return is_sent
    dry_run = _DryRun(store, transaction)
    if not events.send(cast("JobStore", dry_run), job_id, name, value, dry_run, reach, reply=reply):
        return False
    kept = deepcopy(value)

    def write() -> None:
        try:
            if not events.send(store, job_id, name, kept, None, reach, reply=reply):
                _too_late(f"the event {name!r} was not sent to job {job_id}: it was sent before, or its wait is over")
        except (NotFound, Conflict) as error:
            _too_late(error.message)
        then(None)

    transaction.defer(write, [changed, *dry_run.marks])
    return True


def post(
    transaction: Transaction,
    store: JobStore,
    to: str | NewJob,
    value: object,
    post_id: str | None,
    then: Callable[[str], object],
) -> str:
    """Post after the commit, and then call `then`. Return `to` if that is an id: a key's reader is not known yet."""
    if isinstance(to, str):
        _check_not_cancelled(transaction, to, "the message was not posted")
    if isinstance(to, str) and _is_uncommitted(transaction, store, to):
        posts.check_post(to, value, post_id)
        reader = to
    else:
        reader = posts.post(store, to, value, post_id, dry_run=True)
    kept = deepcopy(value)
    transaction.defer(lambda: then(posts.post(store, to, kept, post_id)), [("changed", flow_of(reader))])
    return to if isinstance(to, str) else ""


def cancel(transaction: Transaction, store: JobStore, job_id: str, order: Callable[[Message], Done]) -> CancelResult:
    """Cancel a job after the commit. See `Queue.cancel`."""
    if not _is_uncommitted(transaction, store, job_id):
        if (job := find_job(store, job_id)) is None or job.state is JobState.FORGOTTEN:
            raise unknown(job_id)
        if job.state not in LIVE and not (held_key_of(store, job) or refused_among(store, [job_id])):
            return CancelResult.TOO_LATE

    def write() -> None:
        if order(CancelJob(job_id)).count == CancelResult.TOO_LATE:
            _too_late(f"job {job_id} was not cancelled: it has ended")

    if not transaction.has(("cancelled", job_id)):
        transaction.defer(write, [("cancelled", job_id), ("changed", flow_of(job_id))])
    return CancelResult.REQUESTED


def push(
    transaction: Transaction, store: JobStore, jobs: Sequence[NewJob], write: Callable[[Sequence[NewJob]], object]
) -> tuple[str, ...]:
    """Push after the commit, and return the ids.

    Raises:
        InvalidArgument: A job is to raise for a duplicate, which only the commit can show.
        Conflict: An id is that of another kind of job, or of a cancelled one. All other jobs are pushed.
    """
    for job in firsts_in(jobs):
        if job.on_duplicate == "raise":
            raise InvalidArgument(
                'on_duplicate="raise" does not work in a transaction on another database than the store\'s, since the '
                "push waits for the commit: push in `on_commit`",
                job=job.name,
            )
    conflicts = id_conflicts(store, jobs) | _cancelled_in(transaction, jobs)
    if conflicts:
        _defer_push(transaction, [job for job in jobs if flow_of(job.id) not in conflicts], write)
        raise next(iter(conflicts.values()))
    holders = _defer_push(transaction, jobs, write)
    return tuple(holders.get(job_id, job_id) for job_id in ids_in(jobs))


def after_cancels(
    transaction: Transaction, jobs: Sequence[NewJob], receipt: PushReceipt, write: Callable[[Sequence[NewJob]], object]
) -> PushReceipt:
    """Defer the jobs of a push whose keys the transaction's cancels free, and return the receipt as it will be.

    Raises:
        Conflict: The transaction cancels a job with one of these ids.
    """
    for error in _cancelled_in(transaction, jobs).values():
        raise error
    found = dict(zip(ids_in(jobs), receipt.ids, strict=True))
    freed = {job_id for job_id, holder in found.items() if transaction.has(("cancelled", holder))}
    if not freed:
        return receipt
    later = [job for job in jobs if flow_of(job.id) in freed]
    holders = _defer_push(transaction, later, write)
    found |= {job_id: holders.get(job_id, job_id) for job_id in freed}
    new = sum(flow_of(job.id) not in holders for job in later)
    return receipt._replace(ids=tuple(found[job_id] for job_id in ids_in(jobs)), new=receipt.new + new)


def _cancelled_in(transaction: Transaction, jobs: Sequence[NewJob]) -> dict[str, Conflict]:
    """Return, by id, the errors of the jobs whose ids are those of jobs that the transaction cancels."""
    return {job.id: cancelled_id(job) for job in firsts_in(jobs) if transaction.has(("cancelled", job.id))}


def _defer_push(
    transaction: Transaction, jobs: Sequence[NewJob], write: Callable[[Sequence[NewJob]], object]
) -> dict[str, str]:
    """Write jobs after the commit, except for duplicates of those that wait for it too. Return their holders by id."""
    keys = {job.id: job.unique for job in firsts_in(jobs) if job.unique is not None and not job.replaces}
    taken: dict[str, str] = {}
    if any(transaction.has(("key", key)) for key in keys.values()):
        earlier = (one.split(" ", 1) for one in transaction.marked("holder"))
        taken = {key: job_id for job_id, key in earlier if not transaction.has(("cancelled", job_id))}
    holders, marks = dict[str, str](), list[Mark]()
    for job_id, key in keys.items():
        if taken.setdefault(key, job_id) == job_id:
            marks.extend((("key", key), ("holder", f"{job_id} {key}")))
        else:
            holders[job_id] = taken[key]
    if kept := [job for job in jobs if flow_of(job.id) not in holders] if holders else jobs:
        marks.extend(("pushed", job_id) for job_id in ids_in(kept))
        transaction.defer(partial(write, kept), marks)
    return holders


def reschedule(
    transaction: Transaction, store: JobStore, command: RescheduleJob, order: Callable[[Message], Done]
) -> int:
    """Reschedule a job after the commit, and return its due time. A delay counts from now."""
    job_id = command.job_id
    if transaction.has(("cancelled", job_id)):
        raise Conflict(f"job {job_id} can't be rescheduled: this transaction cancels it; push a new job", job_id)
    due_ms = due_ms_of(now_ms := store.store_now_ms(), command.delay_s, command.eta_ms)
    if not _is_uncommitted(transaction, store, job_id):
        reschedule_one(store, job_id, 0, due_ms, time.sleep, dry_run=True)
    transaction.defer(partial(order, RescheduleJob(job_id, eta_ms=due_ms)), [("changed", flow_of(job_id))])
    return max(due_ms, now_ms)


def _check_not_cancelled(transaction: Transaction, job_id: str, outcome: str) -> None:
    if transaction.has(("cancelled", job_id)) or transaction.has(("cancelled", flow_of(job_id))):
        raise NotFound(f"{outcome}: this transaction cancels job {job_id}", job_id)


def _is_uncommitted(transaction: Transaction, store: JobStore, job_id: str) -> bool:
    """Return True if the transaction's push makes this job, and is no repeat of an earlier push."""
    return (
        transaction.has(("pushed", job_id))
        and store.job_states([job_id]).get(job_id, JobState.FORGOTTEN) is JobState.FORGOTTEN
    )


def _too_late(cause: str) -> None:
    _LOG.warning("the transaction committed too late: %s", cause)
