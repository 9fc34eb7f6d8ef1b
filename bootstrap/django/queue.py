"""The default queue of a Django project: a push or a message belongs to the transaction that it happens in."""
# Django has no types:
# mypy: disable-error-code="import-untyped"
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

import os
from functools import cache, lru_cache
from typing import TYPE_CHECKING, Any, Final

from callboard import testing
from callboard.connections.state import Framework
from callboard.core.definitions.hooks import hooks
from callboard.core.errors import InvalidArgument
from callboard.django import conf
from callboard.django.threads import on_djangos_thread
from callboard.django.transactions import open_connections, open_transaction
from callboard.django.waits import CheckedWaits
from callboard.pushes import deferred
from callboard.queue.redirects import own, redirect_like, target_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence
    from datetime import datetime, timedelta

    from callboard.core.definitions.definition import BoundJob
    from callboard.core.job import Job
    from callboard.core.records import NewJob
    from callboard.pushes.deferred import Transaction
    from callboard.pushes.job_template import JobsTogether
    from callboard.queue import Queue

_AFTER_COMMIT: Final = object()
"""A sentinel connection: defer the push, since the open transaction is not on the store's database."""


class DjangoQueue(CheckedWaits):
    """A queue whose writes join the thread's open transaction on the store's database, or else wait for its commit.

    A deferred push still validates its arguments and returns the job's id at once.
    """

    def __init__(self, plain: Queue, joins: dict[tuple[str, str], bool] | None = None, *, whole: bool = True) -> None:
        """Wrap `plain`, a queue from `callboard.connect`. `joins` is the cache of `_can_join`, which views share."""
        super().__init__(own(plain, "store"), own(plain, "url"), plain.name, whole=whole, order=own(plain, "_order"))
        self._forget = plain._forget  # noqa: SLF001 - of its own base class
        redirect_like(self, plain)
        self._joins = {} if joins is None else joins

    def named(self, name: str) -> DjangoQueue:
        """See Queue."""
        return DjangoQueue(super().named(name), self._joins, whole=False)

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

    def _transaction(self) -> Transaction | None:
        return open_transaction(self._can_join) if target_of(self) is self else super()._transaction()

    def _within(self, given: object) -> object:
        if given is not None or target_of(self) is not self or (transaction := self._transaction()) is None:
            return given
        return _AFTER_COMMIT if transaction.connection is None else transaction.connection

    def _belongs_to(self, transaction: Transaction | None, connection: object) -> bool:
        return connection is _AFTER_COMMIT or super()._belongs_to(transaction, connection)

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
        write = super()._write
        if connection is None or (transaction := self._transaction()) is None:
            return write(jobs, connection)
        if connection is _AFTER_COMMIT:
            return deferred.push(transaction, self.store, jobs, write)
        ids = write(jobs, connection)
        if connection is transaction.connection:
            transaction.mark([("pushed", one) for one in ids])
        return ids

    async def _beside[T](self, connection: object, push: Callable[[object], T]) -> T:
        """Within a transaction, write on the thread that runs this task's Django calls."""
        if connection is None and target_of(self) is self and len(await on_djangos_thread(open_connections)) > 0:
            return await on_djangos_thread(push, None)
        return await super()._beside(connection, push)

    async def apush(self, job: Job | BoundJob | JobsTogether, *, connection: object = None, **options: Any) -> str:
        """See Queue. Within a transaction, push on the thread that runs this task's Django calls."""
        if connection is not None or not await _in_transaction():
            return await super().apush(job, connection=connection, **options)
        return await on_djangos_thread(self.push, job, **options)

    async def alater(
        self, delay: float | timedelta | datetime, job: Job | BoundJob, *, connection: object = None, **options: Any
    ) -> str:
        """As apush."""
        if connection is not None or not await _in_transaction():
            return await super().alater(delay, job, connection=connection, **options)
        return await on_djangos_thread(self.later, delay, job, **options)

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
        return await on_djangos_thread(self.push_many, jobs, ids=ids, **options)


async def _in_transaction() -> bool:
    """Return True if a push must run on Django's thread: in a transaction, or with hooks, which may use the database.

    Other pushes use callboard's threads. Many tasks may share Django's one thread, and a hanging store would block
    their database access.
    """
    return bool(hooks.around_push or await on_djangos_thread(open_connections))


def _test_queue() -> Queue | None:
    return _of_tests() if conf.in_tests() else None


def _default_address() -> str:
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


def _variables() -> dict[str, str]:
    """Return the settings for a node whose own app has set Django up."""
    return {name: value for name, value in conf.variables(os.environ).items() if name != "CALLBOARD_APP"}


DJANGO: Final = Framework(_default_address, lru_cache(maxsize=1)(DjangoQueue), _test_queue, _variables)
