"""Group commit for a program's pushes: among many, those that arrive during a write go into the next one.

A caller only ever writes its own job, and background threads write the groups. A push that a group has not stored is
written by its caller alone.
"""

from __future__ import annotations

import math
import time
from contextvars import copy_context
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Final

from callboard.backends.clock import tag_time_us
from callboard.backends.handoff import OnDemandThread, PerStore, TaskWaiter, ThreadWaiter, Waiter, wake_all
from callboard.backends.locks import new_lock
from callboard.backends.store.lock_waits import waits_briefly
from callboard.backends.threads import started
from callboard.core.body import may_have_tags
from callboard.core.errors import PushOutcomeUnknown, StoreUnavailable, WriteOutcomeUnknown
from callboard.core.leader.due import DUE_TOPIC, due_soon
from callboard.core.records import PushReceipt
from callboard.core.storage.push_errors import may_be_pushed
from callboard.core.storage.shared_calls import BUSY_S, GROUP_MAX, direct_max, may_share, next_write_s, split_receipt

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.core.ports import JobStore
    from callboard.core.records import NewJob


def push_one(store: JobStore, job: NewJob, *, exact: bool = False) -> PushReceipt:
    """Write a job, together with those that other callers push meanwhile. Raises as `JobStore.push`.

    Unless `exact` is set, the receipt may count a new job as known.
    """
    return writes_of(store).push(store, job, exact=exact)


def write_jobs(store: JobStore, jobs: Sequence[NewJob], firsts: Sequence[NewJob]) -> PushReceipt:
    """Write jobs now, with their tags. `firsts` has the single jobs, and the first of each batch."""
    if firsts[0].replaces:
        from callboard.core.scheduling import replace  # noqa: PLC0415 - only needed for such jobs

        receipt = replace.push(store, jobs)
    elif have_tags(firsts):
        from callboard.core import tags  # noqa: PLC0415 - only needed for such jobs

        receipt = tags.push(store, jobs, tag_time_us())
    else:
        receipt = store.push(jobs)
    _notify_if_due(store, firsts)
    return receipt


def have_tags(jobs: Sequence[NewJob]) -> bool:
    """Return whether any of the jobs may have tags."""
    for job in jobs:  # noqa: SIM110 - a generator would cost each push three times as much
        if may_have_tags(job.body):
            return True
    return False


def _notify_if_due(store: JobStore, jobs: Sequence[NewJob]) -> None:
    for job in jobs:
        if job.delay_s and due_soon((job.delay_s,)):
            store.notify(DUE_TOPIC)
            return


def _write_new(store: JobStore, jobs: Sequence[NewJob]) -> PushReceipt:
    """Write jobs if all are new. Raises Conflict otherwise."""
    from callboard.core import tags  # noqa: PLC0415 - likewise
    from callboard.core.kv.values import Change  # noqa: PLC0415 - keeps a producer's import fast

    tags.index(store, jobs, tag_time_us())
    store.apply_changes([Change(jobs=jobs, fresh=True)], durable=True)
    _notify_if_due(store, jobs)
    return PushReceipt(tuple(job.id for job in jobs), len(jobs), notified=False)


@dataclass(slots=True, eq=False, repr=False)
class QueuedPush:
    """A push that waits for the next write. If it is woken without a receipt or an error, its caller writes it."""

    store: JobStore
    prepare: Callable[[], NewJob]
    waiter: Waiter
    exact: bool = False
    job: NewJob | None = None
    receipt: PushReceipt | None = None
    error: BaseException | None = None

    def raise_error(self) -> None:
        """Raise the push's error, if it has one."""
        try:
            if self.error is not None:
                raise self.error
        finally:
            self.error = None  # break the reference cycle through the traceback


class SharedWrites:
    """The pushes of one process to one store. Callers take no lock: each of their steps is atomic."""

    def __init__(self) -> None:
        """Start no thread until pushes share a write."""
        self._callers: set[object] = set()
        self._queued: dict[QueuedPush, bool] = {}
        self._begun_s: dict[object, float] = {}  # the shared writes in progress
        self._direct_max: float | None = None
        self._busy_until_s = -math.inf
        self._taking = new_lock()
        self._thread = OnDemandThread("callboard-pushes", self._start_writes)

    def push(self, store: JobStore, job: NewJob, *, exact: bool) -> PushReceipt:
        """See `push_one`."""
        jobs, caller = (job,), object()
        try:
            self._callers.add(caller)
            if self._is_busy(store) and may_share(job, exact=exact):
                waiter = ThreadWaiter()
                push = QueuedPush(store, lambda: job, waiter, exact)
                try:
                    if self._enqueue(push):
                        waiter.wait()
                finally:
                    self._queued.pop(push, None)
                push.raise_error()
                if push.receipt is not None:
                    return push.receipt
            return write_jobs(store, jobs, jobs)
        finally:
            self._callers.discard(caller)

    async def apush(
        self, store: JobStore, prepare: Callable[[], NewJob], finish: Callable[[NewJob, PushReceipt | None], str]
    ) -> str:
        """Push a job and return its id, without holding a thread while it waits for a write.

        Args:
            store: The store.
            prepare: Builds the job. Like `finish`, it is called in a thread, with the task's context variables.
            finish: Writes a job that has no receipt, checks one that may be a duplicate, and returns the id.
        """
        from asyncio import get_running_loop  # noqa: PLC0415 - keeps a producer's import fast

        from callboard.backends.store_threads import threads_of  # noqa: PLC0415 - likewise

        caller = object()
        try:
            self._callers.add(caller)
            if not self._is_busy(store):
                return await threads_of(store).run(lambda: finish(prepare(), None))
            waiter = TaskWaiter(get_running_loop())
            push = QueuedPush(store, partial(copy_context().run, prepare), waiter)
            try:
                if self._enqueue(push):
                    await waiter.woken
            finally:
                self._queued.pop(push, None)
            push.raise_error()
            if push.receipt is not None and push.receipt.new:
                return push.receipt.ids[0]
            return await threads_of(store).run(lambda: finish(push.job or prepare(), push.receipt))
        finally:
            self._callers.discard(caller)

    def _is_busy(self, store: JobStore) -> bool:
        if len(self._callers) > 1:
            if self._direct_max is None:
                is_stand_in = getattr(store, "is_stand_in", False)  # it follows the transaction of the calling thread
                self._direct_max = math.inf if is_stand_in else direct_max(store.characteristics.name)
            if len(self._callers) > self._direct_max:
                self._busy_until_s = time.monotonic() + BUSY_S
                return True
        return time.monotonic() < self._busy_until_s

    def _enqueue(self, push: QueuedPush) -> bool:
        """Return False if no thread will take the push."""
        self._queued[push] = True
        return self._thread.wake() or not self._queued.pop(push, False)

    def _pause_s(self) -> float:
        begun_s = list(self._begun_s.copy().values())
        return next_write_s(begun_s) - time.monotonic() if begun_s else 0.0

    def _take_group(self, writer: object) -> list[QueuedPush]:
        """End the writer's last write, and return the pushes of its next if that may begin."""
        with self._taking:
            self._begun_s.pop(writer, None)
            oldest = list(self._queued.copy())[:GROUP_MAX] if self._pause_s() <= 0 else []
            if group := [push for push in oldest if self._queued.pop(push, False)]:
                self._begun_s[writer] = time.monotonic()
            return group

    def _start_writes(self) -> float | None:
        while group := self._take_group(writer := object()):
            try:
                started(partial(self._write_groups, writer, group), "callboard-push")
            except RuntimeError:  # no more threads are allowed
                del self._begun_s[writer]
                wake_all(push.waiter for push in group)
        return self._pause_s() if self._queued else None

    def _write_groups(self, writer: object, group: list[QueuedPush]) -> None:
        waits_briefly.set(True)  # an id that a caller's transaction holds must not stop the rest
        while group:
            try:
                jobs = _prepare(group)
                for exact in (False, True):
                    if part := {push: job for push, job in jobs.items() if push.exact is exact}:
                        _store(list(part), list(part.values()))
            finally:
                wake_all(push.waiter for push in group)
            group[:] = self._take_group(writer)
        if self._queued:  # with one write fewer, the next may begin sooner
            self._thread.wake()


def _prepare(group: Sequence[QueuedPush]) -> dict[QueuedPush, NewJob]:
    """Build the jobs, and return those that may share a write: of several with one id, the first."""
    by_id: dict[str, tuple[QueuedPush, NewJob]] = {}
    for push in group:
        try:
            job = push.job = push.prepare()
        except BaseException as error:  # noqa: BLE001 - it is raised in the caller
            push.error = error
        else:
            if may_share(job, exact=push.exact):
                by_id.setdefault(job.id, (push, job))
    return dict(by_id.values())


def _store(pushes: Sequence[QueuedPush], jobs: Sequence[NewJob]) -> None:
    """Write the jobs in one transaction, and record each push's outcome."""
    store = pushes[0].store
    try:
        receipt = _write_new(store, jobs) if pushes[0].exact and len(jobs) > 1 else write_jobs(store, jobs, jobs)
    except Exception as error:  # noqa: BLE001 - each caller gets its own
        for push, job in zip(pushes, jobs, strict=True):
            push.error = _own_error(error, job)
    else:
        for push, own in zip(pushes, split_receipt(jobs, receipt), strict=True):
            push.receipt = own


def _own_error(error: Exception, job: NewJob) -> Exception | None:
    """Return one job's error after its group's, or None if another job may be the cause."""
    if isinstance(error, PushOutcomeUnknown):
        return PushOutcomeUnknown(error.message, (job.id,), error.cause)
    if isinstance(error, WriteOutcomeUnknown):
        return may_be_pushed(error, (job.id,))
    if type(error) is StoreUnavailable:  # a second try would double the caller's wait
        return StoreUnavailable(error.message, cause=error.cause)
    return None


writes_of: Final = PerStore(lambda _: SharedWrites())
