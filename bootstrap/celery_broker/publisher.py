"""Messages become jobs: the first with its task's id, and later ones, such as retries, with that id as their tag."""

from __future__ import annotations

import math
import os
import time
from collections import Counter
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Final

from callboard.backends.clock import tag_time_us
from callboard.celery_broker.apps import local_app, options_of
from callboard.celery_broker.fencing import current_fence
from callboard.celery_broker.internals import find_task, is_task_running
from callboard.config.sources import Config
from callboard.core import tags
from callboard.core.celery_broker.catalog import TaskOptions, job_of, read_options, write_options
from callboard.core.celery_broker.large_messages import LargeBody
from callboard.core.celery_broker.messages import message_of
from callboard.core.celery_broker.names import digest, later_job_id
from callboard.core.definitions.options import due_in
from callboard.core.errors import PayloadTooLarge, QueueFull
from callboard.core.leader.due import DUE_TOPIC, due_soon
from callboard.reads.results import with_retries

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from callboard.core.celery_broker.messages import Message
    from callboard.core.ports import JobStore
    from callboard.core.records import NewJob

TASK_OUTAGE_MAX_S: Final = 900.0
"""The time for which a running task waits for the store."""
CATALOG_TTL_S: Final = 5.0
_CACHE_MAX: Final = 10_000

job_writer: Final[ContextVar[Callable[[NewJob], bool] | None]] = ContextVar("callboard_job_writer", default=None)
"""A replacement for the push, which returns False if the job's id is taken."""
_sender: Final[ContextVar[tuple[str, Counter[str]] | None]] = ContextVar("callboard_sender", default=None)


@contextmanager
def sending_as(sender: str) -> Generator[None]:
    """Derive delivery tags from a sender's name, so that code which runs twice sends each task id once."""
    mark = _sender.set((sender, Counter()))
    try:
        yield
    finally:
        _sender.reset(mark)


def wait_in_task[T](call: Callable[[], T], otherwise_s: float = 0.0) -> T:
    """Repeat an idempotent call while the store is unavailable. Outside a task, do so only for `otherwise_s`."""
    is_in_task = _sender.get() is not None or is_task_running()
    return with_retries(call, math.inf, TASK_OUTAGE_MAX_S if is_in_task else otherwise_s, "the store")


def write_in_task[T](write: Callable[[], T], otherwise_s: float = 0.0) -> T:
    """Do as `wait_in_task`, but raise TaskLost once the task was declared lost."""

    def checked() -> T:
        if fence := current_fence():
            fence.check()
        return write()

    return wait_in_task(checked, otherwise_s)


def new_delivery_tag(task_id: str) -> str:
    """Return the tag for a task's next message."""
    if (found := _sender.get()) is None:
        return os.urandom(8).hex()
    sender, sent = found
    sent[task_id] += 1
    return digest(f"{sender} {task_id} {sent[task_id]}")


class Publisher:
    """The writer of messages to one store."""

    def __init__(self, store: JobStore) -> None:
        self.store = store
        self._options: dict[str, tuple[float, TaskOptions]] = {}

    def options(self, task: str) -> TaskOptions:
        """Return a task's options as nodes have published them or, before that, as this process knows them."""
        known, now_s = self._options.get(task), time.monotonic()
        if known is None or known[0] <= now_s:
            if len(self._options) >= _CACHE_MAX:
                self._options.clear()
            options = read_options(self.store, [task]).get(task) or self._local_options(task)
            known = self._options[task] = now_s + CATALOG_TTL_S, options
        return known[1]

    def _local_options(self, name: str) -> TaskOptions:
        config = Config()
        reruns_all, high_first = config.get("celery_rerun") == "all", config.get("celery_priority") == "high-first"
        if (app := local_app(name)) is None or (task := find_task(app, name)) is None:
            return TaskOptions(at_most_once=not reruns_all, high_first=high_first)
        options = options_of(task, reruns_all=reruns_all, high_first=high_first)
        if options.rate:  # its key needs a limit
            write_options(self.store, {name: options})
        return options

    def publish(self, queue: str, message: Message, options: TaskOptions | None = None) -> str:
        """Enqueue a message, unless one with its task id and delivery tag is there. Return its job's id.

        Raises:
            InvalidArgument: The message is too large, or its ETA is more than ten years ahead.
            QueueFull: The queue is at its maximum depth.
            StoreUnavailable: It may have been enqueued. It is safe to publish it again, which a running task does.
        """
        return write_in_task(lambda: self._publish(queue, message._replace(sent_s=time.time()), options))

    def _publish(self, queue: str, message: Message, options: TaskOptions | None) -> str:
        options = options or self.options(message.task)
        try:
            job = self._job(queue, message, options)
        except PayloadTooLarge:
            return self._publish_large(queue, LargeBody(queue, message), options)
        return self._enqueue(queue, message, job)

    def _publish_large(self, queue: str, body: LargeBody, options: TaskOptions) -> str:
        job = self._job(queue, body.message, options)
        body.stage(self.store, job.delay_s)
        try:
            job_id = self._enqueue(queue, body.message, job)
        except QueueFull:
            body.discard(self.store)
            raise
        body.attach(self.store, job_id)
        return job_id

    def _job(self, queue: str, message: Message, options: TaskOptions) -> NewJob:
        job = job_of(queue, message, options)
        if (eta := message.headers.get("eta")) and not message.revoked:
            at = datetime.fromisoformat(eta)  # Celery's worker also takes a time without a zone for UTC
            if delay := due_in({"eta": at if at.tzinfo else at.replace(tzinfo=UTC)}, self.store.store_now_ms)["delay"]:
                job = replace(job, delay_s=delay.delay_s, eta_ms=delay.eta_ms)
        return job

    def _enqueue(self, queue: str, message: Message, job: NewJob) -> str:
        if not self._write(job) and not self._is_stored(job, message):
            # The first job enters the tag index only now: most tasks have no second, and it costs a round trip.
            first = [] if tags.read(self.store, job.id, tags.Mark(), 1)[0] else [job]
            job = replace(job, id=later_job_id(job.id, queue, message.delivery_tag))
            tags.index(self.store, [*first, job], tag_time_us())
            self._write(job)
        if due_soon((job.delay_s,)):
            self.store.notify(DUE_TOPIC)
        return job.id

    def _write(self, job: NewJob) -> bool:
        write = job_writer.get()
        return bool(self.store.push((job,)).new) if write is None else write(job)

    def _is_stored(self, job: NewJob, message: Message) -> bool:
        first = self.store.job(job.id)
        if first is None or first.queue != job.queue or (stored := message_of(first)) is None:
            return False
        return stored.delivery_tag == message.delivery_tag
