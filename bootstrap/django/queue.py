"""The default queue of a Django project: a push or a message belongs to the transaction that it happens in."""
# Django has no types:
# mypy: disable-error-code="import-untyped"
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

import logging
import os
from copy import deepcopy
from functools import cache, lru_cache, partial
from typing import TYPE_CHECKING, Any, Final

from asgiref.sync import sync_to_async
from django.db import transaction

from callboard import testing
from callboard.connections.state import Framework
from callboard.core.checks import lookup_id
from callboard.core.definitions.hooks import hooks
from callboard.core.durable.events import checked_reply, new_event
from callboard.core.errors import InvalidArgument
from callboard.core.soft_warnings import log_once
from callboard.core.storage.batches import ids_in
from callboard.django import conf
from callboard.django.databases import connections
from callboard.pushes.posts import check_post
from callboard.queue import Queue
from callboard.queue.redirects import own, redirect_like, target_of
from callboard.reads.approvals import is_open

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence
    from datetime import datetime, timedelta

    from callboard.core.definitions.definition import BoundJob
    from callboard.core.job import Job
    from callboard.core.records import NewJob
    from callboard.pushes.job_template import JobsTogether
    from callboard.reads.approvals import Approval

_LOG: Final = logging.getLogger(__name__)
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

    A deferred push still validates its arguments and returns the job's id at once. With ATOMIC_MESSAGES, events and
    answers do the same, and posts always wait for the commit.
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

    def _connection_of_message(self, given: object) -> object:
        """Return `_within` for an event or a post. Without the setting, warn that it ignores the transaction."""
        if given is not None or target_of(self) is not self or not _open():
            return given
        if (is_atomic := conf.atomic_messages()) is None:
            log_once(
                "send(), answer() or post() is called within transaction.atomic(), and takes effect even if the "
                'transaction is rolled back: set CALLBOARD["ATOMIC_MESSAGES"] in settings.py to True to make them a '
                "part of it, or to False if they are meant to take effect at once"
            )
        return self._within(None) if is_atomic else None

    def send(
        self,
        job_id: str,
        name: str,
        value: object = True,  # noqa: FBT002 - a value
        *,
        connection: object = None,
        exclusive: bool = False,
        by: str = "",
        reason: str = "",
    ) -> bool:
        """See Queue. An event that waits for the commit is validated at once, and counts as sent."""
        send = partial(super().send, job_id, name, exclusive=exclusive, by=by, reason=reason)
        if (connection := self._connection_of_message(connection)) is not _AFTER_COMMIT:
            return send(value, connection=connection)
        new_event(name, value, checked_reply(by, reason))
        return _send_after_commit(partial(send, deepcopy(value)), lookup_id(job_id), name)

    def answer(self, approval: Approval, value: object, *, by: str = "", reason: str = "") -> bool:
        """See Queue. An answer that waits for the commit counts as accepted if the approval is open now."""
        answer = partial(super().answer, approval, by=by, reason=reason)
        if (connection := self._connection_of_message(None)) is not _AFTER_COMMIT:
            with self._reading_within(connection):
                return answer(value)
        new_event(approval.name, value, checked_reply(by, reason))
        return is_open(self.store, approval) and _send_after_commit(
            partial(answer, deepcopy(value)), approval.job_id, approval.name
        )

    def post(
        self,
        to: str | Job | BoundJob,
        value: object,
        *,
        id: str | None = None,  # noqa: A002 - as in a push
        connection: None = None,
    ) -> str:
        """See Queue. A post that waits for the commit returns `to` if that is an id, and else an empty string."""
        given: object = connection
        if given is not None or self._connection_of_message(None) is None:
            return super().post(to, value, id=id, connection=connection)
        check_post(lookup_id(to) if isinstance(to, str) else self.prepare(to, {}), value, id)
        after_commit(partial(super().post, to, deepcopy(value), id=id))
        return to if isinstance(to, str) else ""

    async def asend(
        self,
        job_id: str,
        name: str,
        value: object = True,  # noqa: FBT002 - as above
        *,
        connection: object = None,
        exclusive: bool = False,
        by: str = "",
        reason: str = "",
    ) -> bool:
        """See Queue. To join a transaction, send on the thread that runs this task's Django calls."""
        send = sync_to_async(self.send) if await self._joins_from_task(connection) else super().asend
        return await send(job_id, name, value, connection=connection, exclusive=exclusive, by=by, reason=reason)

    async def aanswer(self, approval: Approval, value: object, *, by: str = "", reason: str = "") -> bool:
        """As asend."""
        answer = sync_to_async(self.answer) if await self._joins_from_task(None) else super().aanswer
        return await answer(approval, value, by=by, reason=reason)

    async def apost(
        self,
        to: str | Job | BoundJob,
        value: object,
        *,
        id: str | None = None,  # noqa: A002 - as above
        connection: None = None,
    ) -> str:
        """As asend."""
        post = sync_to_async(self.post) if await self._joins_from_task(connection) else super().apost
        return await post(to, value, id=id, connection=connection)

    async def _joins_from_task(self, given: object) -> bool:
        if given is not None or conf.atomic_messages() is False:
            return False
        return await sync_to_async(self._connection_of_message)(None) is not None


def _send_after_commit(send: Callable[[], bool], job_id: str, name: str) -> bool:
    """Defer an event, and return True. If it comes too late then, only the log can say so."""

    def committed() -> None:
        if not send():
            _LOG.warning(
                "the event %r was not sent to job %s after the commit: it was sent before, or its wait is over",
                name,
                job_id,
            )

    after_commit(committed)
    return True


async def _in_transaction() -> bool:
    """Return True if a push must run on Django's thread: in a transaction, or with hooks, which may use the database.

    Other pushes use callboard's threads. Many tasks may share Django's one thread, and a hanging store would block
    their database access.
    """
    return bool(hooks.around_push or await sync_to_async(_open)())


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
