"""The default queue of a Django project: a push belongs to the transaction that it happens in."""
# Django has no types:
# mypy: disable-error-code="import-untyped"
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

from functools import cache, lru_cache, partial
from typing import TYPE_CHECKING, Any, Final

from asgiref.sync import sync_to_async
from django.db import transaction

from callboard import testing
from callboard.connections import connect, node_store
from callboard.core.definitions.hooks import hooks
from callboard.core.errors import InvalidArgument
from callboard.core.storage.batches import ids_in
from callboard.django import conf
from callboard.django.databases import connections
from callboard.queue import Queue
from callboard.queue.redirects import at_own_address, redirect_like, target_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence
    from datetime import datetime, timedelta

    from callboard.core.definitions.definition import BoundJob
    from callboard.core.job import Job
    from callboard.core.records import NewJob
    from callboard.pushes.job_template import JobsTogether

_AFTER_COMMIT: Final = object()
"""A sentinel connection: defer the push, since the open transaction is not on the store's database."""


def after_commit(action: Callable[[], object]) -> None:
    """Call `action` once all of the thread's transactions have committed, or at once if there are none.

    A rollback cancels the call. Exceptions from `action` propagate from the block that commits.
    """
    left = {one.alias for one in _open()}
    if not left:
        action()

    def committed(alias: str) -> None:
        left.discard(alias)
        if not left:
            action()

    for alias in sorted(left):
        transaction.on_commit(partial(committed, alias), using=alias)


def of_a_push() -> list[Any]:
    """Return the connections whose rollback would undo a push made now: the store's, else all in a transaction."""
    found = _open()
    alias = conf.store_alias() if found else None
    return [one for one in found if one.alias == alias] or found


def _open() -> list[Any]:
    return [one for one in connections.all(initialized_only=True) if one.in_atomic_block]


class DjangoQueue(Queue):
    """A queue whose pushes join the thread's open transaction on the store's database, or else wait for its commit.

    A deferred push still validates its arguments and returns the job's id at once.
    """

    def __init__(self, plain: Queue, joins: dict[tuple[str, str], bool] | None = None, *, whole: bool = True) -> None:
        """Wrap `plain`, a queue from `callboard.connect`. `joins` is the cache of `_can_join`, which views share."""
        super().__init__(plain.store, plain.url, plain.name, whole=whole)
        self._forget, self._order = plain._forget, plain._order  # noqa: SLF001 - of its own base class
        self._joins = {} if joins is None else joins

    def named(self, name: str) -> DjangoQueue:
        """See Queue."""
        return redirect_like(DjangoQueue(at_own_address(super().named(name)), self._joins, whole=False), self)

    def push(self, job: Job | BoundJob | JobsTogether, *, connection: object = None, **options: Any) -> str:
        """See Queue."""
        return super().push(job, connection=self._within(connection), **options)

    def push_many(
        self,
        jobs: Iterable[Job | BoundJob],
        *,
        ids: Iterable[str] | None = None,
        connection: object = None,
        **options: Any,
    ) -> list[str]:
        """See Queue."""
        return super().push_many(jobs, ids=ids, connection=self._within(connection), **options)

    def _within(self, given: object) -> object:
        if given is not None or target_of(self) is not self or not (in_transaction := _open()):
            return given
        return next(filter(self._can_join, in_transaction), _AFTER_COMMIT)

    def _can_join(self, connection: Any) -> bool:
        """Return True if the connection leads to the store's tables. Probed once per database."""
        key = connection.alias, str(connection.settings_dict["NAME"])
        if key not in self._joins:
            push: Any = getattr(self.store, "push_within", None)
            try:
                self._joins[key] = push is not None and push((), connection) is not None
            except InvalidArgument:  # another database, or another driver
                self._joins[key] = False
        return self._joins[key]

    def _write(self, jobs: Sequence[NewJob], connection: object = None) -> tuple[str, ...]:
        if connection is not _AFTER_COMMIT:
            return super()._write(jobs, connection)
        after_commit(lambda: super(DjangoQueue, self)._write(jobs))
        return tuple(ids_in(jobs))

    async def apush(self, job: Job | BoundJob | JobsTogether, *, connection: object = None, **options: Any) -> str:
        """See Queue. Within a transaction, push on the thread that runs this task's Django calls."""
        if connection is not None or not await _in_transaction():
            return await super().apush(job, connection=connection, **options)
        return await sync_to_async(self.push)(job, **options)

    async def alater(
        self, delay: float | timedelta | datetime, job: Job | BoundJob, *, connection: object = None, **options: Any
    ) -> str:
        """As apush."""
        if connection is not None or not await _in_transaction():
            return await super().alater(delay, job, connection=connection, **options)
        return await sync_to_async(self.later)(delay, job, **options)

    async def apush_many(
        self,
        jobs: Iterable[Job | BoundJob],
        *,
        ids: Iterable[str] | None = None,
        connection: object = None,
        **options: Any,
    ) -> list[str]:
        """As apush."""
        if connection is not None or not await _in_transaction():
            return await super().apush_many(jobs, ids=ids, connection=connection, **options)
        return await sync_to_async(self.push_many)(jobs, ids=ids, **options)


async def _in_transaction() -> bool:
    """Return True if a push must run on Django's thread: in a transaction, or with hooks, which may use the database.

    Other pushes use callboard's threads. Many tasks may share Django's one thread, and a hanging store would block
    their database access.
    """
    return bool(hooks.around_push or await sync_to_async(_open)())


_wrapped: Final = lru_cache(maxsize=1)(DjangoQueue)


def default_queue() -> Queue:
    """Return the queue of the configured store or, in a job, of that job's store. Raises as `connect`."""
    if conf.in_tests():
        return _of_tests()
    return _wrapped(connect(node_store() or _address()))


def default_address() -> str:
    """Return the address of the configured store or, in tests, of their queue."""
    return _of_tests().url if conf.in_tests() else _address()


@cache
def _address() -> str:
    """Return the store's address. Cached, since settings change only in tests."""
    return conf.store().url


@cache
def _of_tests() -> Queue:
    """Return the memory queue for tests, which must never reach the configured store."""
    return testing.memory_queue()
