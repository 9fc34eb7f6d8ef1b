"""The Queue class, through which programs enqueue jobs and read their results."""

from __future__ import annotations

from typing import TYPE_CHECKING, Self

from callboard.config.addresses import mask_url
from callboard.control.failed import FailedList
from callboard.core.checks import name_of
from callboard.core.monitoring.health import DEFAULT_THRESHOLDS, QueueHealth, QueueStats, Thresholds, stats_of
from callboard.queue.control import QueueControl
from callboard.queue.messages import QueueMessages
from callboard.queue.pushes import bound_job, template_of
from callboard.queue.redirects import own, redirect_like
from callboard.queue.results import QueueResults
from callboard.queue.unnamed_store import guard_of, guarded
from callboard.queue.views import QueueViews

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import TracebackType

    from callboard.core.definitions.definition import JobDefinition
    from callboard.core.messages import Done, Message
    from callboard.core.ports import JobStore
    from callboard.pushes.job_template import (
        JobTemplate,
    )
    from callboard.queue.redirects import LazyStore
    from callboard.queue.schedules import Schedules

__all__ = ["DEFAULT_QUEUE", "Queue", "bound_job", "template_of"]

DEFAULT_QUEUE = "default"
_RQ_METHODS = {
    "enqueue": "push(function.bind(...))",
    "enqueue_in": "later(delay, function.bind(...))",
    "enqueue_at": "later(when, function.bind(...))",
    "enqueue_many": "push_many([function.bind(...), ...])",
    "fetch_job": "job(job_id)",
}


def _nobody(_store: JobStore) -> None:
    """Do nothing: no cache holds the store."""


def _not_ours(_store: JobStore) -> bool:
    """Leave the store open: whoever opened it closes it."""
    return False


def _order_here(store: JobStore, _url: str, order: Message) -> Done:
    """Apply an admin command without notifying nodes."""
    from callboard.control.commands import carry_out  # noqa: PLC0415 - keeps a producer's import fast

    return carry_out(store, order)


class Queue(QueueMessages, QueueControl, QueueResults, QueueViews):
    """A handle for enqueuing jobs and reading their state and results. Get one from `callboard.connect`.

    It is cheap to create, thread-safe, and a context manager. Every method that uses the store raises
    `StoreUnavailable` if that can't be reached.

    Args:
        store: An open store.
        url: The store's address, for nodes that are started for this queue.
        name: The queue for jobs that name none. Defaults to "default".
        whole: Make statistics cover the whole store instead of only this queue.
        forget: Called with the store when it is closed.
        order: Runs an admin command, given the store and its address.
        release: Called at the end of a `with` block. Returns whether to close the store.

    Example:
        >>> queue = callboard.connect()
        >>> job_id = queue.push(square.bind(7))
        >>> report = callboard.testing.drain(queue)  # in production, nodes run the jobs
        >>> queue.result(job_id, timeout=10)
        49
    """

    def __init__(
        self,
        store: JobStore | LazyStore,
        url: str,
        name: str = DEFAULT_QUEUE,
        *,
        whole: bool = True,
        forget: Callable[[JobStore], None] = _nobody,
        order: Callable[[JobStore, str, Message], Done] = _order_here,
        release: Callable[[JobStore], bool] = _not_ours,
    ) -> None:
        """Wrap an open store. Use `connect` or `driver` to get a queue from an address."""
        self.store = store
        self.url = url
        self.name = name_of(name, "queue")
        self._whole = whole
        self._forget = forget
        self._order = order
        self._release = release
        self._inline = None
        self._templates: dict[object, tuple[JobDefinition, JobTemplate]] = {}
        """The templates of recent pushes, by job name and options."""

    @property
    def only(self) -> list[str] | None:
        """A list with the one queue that statistics cover, or None if they cover the whole store."""
        return None if self._whole else [self.name]

    def named(self, name: str) -> Queue:
        """Return a `Queue` on the same store with another default queue.

        Args:
            name: The queue for jobs that name none. `stats`, `health`, `jobs` and `failed` cover only this queue.

        Raises:
            InvalidArgument: The name is invalid.

        Example:
            >>> queue.job(queue.named("emails").push(send_receipt.bind(17))).queue
            'emails'
        """
        store, url, order = own(self, "store"), own(self, "url"), own(self, "_order")
        view = Queue(store, url, name, whole=False, forget=self._forget, order=order, release=self._release)
        return guarded(redirect_like(view, self), guard_of(self))

    @property
    def failed(self) -> FailedList:
        """The failed jobs (dead-letter queue): `list`, `retry`, `retry_all`, `forget`, `flush`."""
        return FailedList(
            self.store,
            None if self._whole else self.name,
            lambda command: self._order(self.store, self.url, command),
            lambda: self.store,
        )

    @property
    def schedules(self) -> Schedules:
        """The cron entries (periodic jobs): `put`, `get`, `list`, `pause`, `resume`, `remove`."""
        from callboard.queue.schedules import Schedules  # noqa: PLC0415 - loads cronsim

        return Schedules(self)

    def stats(self) -> QueueStats:
        """Return job counts for the whole store or, after `named`, for that queue."""
        return stats_of(self.store.job_counts(self.only))

    def health(self, thresholds: Thresholds | None = None) -> QueueHealth:
        """Return the health (`healthy`, `warning` or `critical`), with the problems and counts that it is based on.

        The problems are those of `callboard status`. Making sure that a queue is stalled takes two seconds.

        Args:
            thresholds: The job counts and the wait to judge by. Defaults to `Thresholds()`.

        Raises:
            StoreUnavailable: The store does not answer.
        """
        from callboard.control.health import read_queue_health  # noqa: PLC0415 - producers don't need it

        return read_queue_health(self.store, self.only, thresholds or DEFAULT_THRESHOLDS)

    def close(self) -> None:
        """Close the store's connections, also for other queues on it; `connect` makes new ones."""
        store = own(self, "store")
        self._forget(store)
        store.close()

    def __enter__(self) -> Self:
        """Return the queue, for `with callboard.connect(url) as queue:`."""
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Close the connections that `connect` opened, unless another caller of `connect` still shares them."""
        if self._release(own(self, "store")):
            self.close()

    async def __aenter__(self) -> Self:
        """Return the queue, for `async with`."""
        from asyncio import to_thread  # noqa: PLC0415 - keeps a producer's import fast

        return await to_thread(self.__enter__)

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Leave the block as `with` does, without blocking the event loop."""
        from asyncio import to_thread  # noqa: PLC0415 - keeps a producer's import fast

        await to_thread(self.__exit__, kind, error, trace)

    def __repr__(self) -> str:
        """Show the address without its password."""
        return f"<Queue {self.name!r} on {mask_url(self.url)}>"

    if not TYPE_CHECKING:  # or they would accept any attribute

        def __getattr__(self, name: str) -> object:
            """Name the counterpart of a method of RQ's queue."""
            if name not in _RQ_METHODS:
                return object.__getattribute__(self, name)
            raise AttributeError(f"a callboard queue has no {name}(): write queue.{_RQ_METHODS[name]}")
