"""Django's open transactions, and the writes that wait for their commit."""
# Django has no types:
# mypy: disable-error-code="import-untyped"
# pyright: reportMissingTypeStubs=false

from __future__ import annotations

import logging
from collections import Counter
from contextvars import ContextVar
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakKeyDictionary

from callboard.django import conf
from callboard.django.databases import connections
from callboard.django.threads import on_djangos_thread
from callboard.testing.rollbacks import Framework, on_rollback

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from callboard.pushes.deferred import Mark

_LOG: Final = logging.getLogger(__name__)
_of_task: Final[ContextVar[Sequence[Any]]] = ContextVar("callboard_connections_of_task", default=())
"""The open connections of the task that this thread works for. Django keeps them on another thread."""


class _Write:
    """A write that is made once all of its databases have committed. Without an action, it has joined one."""

    note: Callable[[], None] | None = None
    """Called after the commit, if no write has failed."""

    def __init__(self, action: Callable[[], object] | None, marks: Sequence[Mark], aliases: set[str]) -> None:
        self.action, self.marks, self.uncommitted = action, marks, aliases
        self.error: Exception | None = None

    def committed(self, alias: str) -> None:
        """Count a database's commit, once. An error is kept, since Django would skip its other callbacks."""
        if alias not in self.uncommitted:
            return
        self.uncommitted.remove(alias)
        if self.action is not None and not self.uncommitted:
            try:
                self.action()
            except Exception as error:  # noqa: BLE001 - `_Pending` raises it
                self.error = error


class _Pending:
    """The writes in one connection's transaction."""

    def __init__(self, alias: str) -> None:
        self._alias = alias
        self._writes: dict[_Write, None] = {}
        self.marks = Counter["Mark"]()
        self.deferred = 0

    def add(self, write: _Write) -> None:
        self._writes[write] = None
        self.marks.update(write.marks)
        self.deferred += write.action is not None

    def drop(self, write: _Write) -> None:
        """Forget a write that was rolled back."""
        if write in self._writes:
            del self._writes[write]
            self.deferred -= write.action is not None
            for mark in write.marks:
                self.marks[mark] -= 1
                if not self.marks[mark]:
                    del self.marks[mark]

    def commit(self, run_callbacks: Callable[[], None]) -> None:
        """Run Django's callbacks and every write, whichever fails. Then raise the first error, and log the others."""
        writes, self._writes, self.marks, self.deferred = list(self._writes), {}, Counter(), 0
        try:
            run_callbacks()
        except BaseException:
            _log(self._finish(writes))
            raise
        if errors := self._finish(writes):
            _log(errors[1:])
            raise errors[0]

    def _finish(self, writes: Sequence[_Write]) -> list[Exception]:
        for write in writes:
            write.committed(self._alias)
        errors = [write.error for write in writes if write.error is not None]
        for write in () if errors else writes:
            if write.note is not None and not write.uncommitted:
                write.note()
        return errors


def _log(errors: Sequence[Exception]) -> None:
    for error in errors:
        _LOG.error("a write failed after its transaction had committed: %s", error, exc_info=error)


_pending: Final[WeakKeyDictionary[Any, _Pending]] = WeakKeyDictionary()


def _pending_of(connection: Any) -> _Pending:
    """Return a connection's writes. Django has no hook that follows its callbacks, so its methods are wrapped."""
    if connection in _pending:
        return _pending[connection]
    pending = _pending[connection] = _Pending(connection.alias)
    run_callbacks, release = connection.run_and_clear_commit_hooks, connection.savepoint_commit
    plain_commit = connection.commit

    def run_and_clear_commit_hooks() -> None:  # by this name, a transactional step knows that it has committed
        pending.commit(run_callbacks)

    def savepoint_commit(savepoint: str) -> None:
        release(savepoint)
        if _test_blocks(connection) and not _has_own_block(connection):
            pending.commit(lambda: None)

    def commit() -> None:
        plain_commit()
        if not connection.commit_on_exit:  # autocommit is off, and Django runs no callbacks while it stays so
            pending.commit(lambda: None)

    connection.run_and_clear_commit_hooks, connection.savepoint_commit = run_and_clear_commit_hooks, savepoint_commit
    connection.commit = commit
    return pending


def _test_blocks(connection: Any) -> int:
    """Return the depth of the innermost block that a `TestCase` has opened, or 0. Such a block never commits."""
    blocks = enumerate(connection.atomic_blocks, 1)
    return max((depth for depth, block in blocks if block._from_testcase), default=0)  # noqa: SLF001 - Django has no public name for it


def _has_own_block(connection: Any) -> bool:
    """Return True if the program is in a block that it can roll back. In a `TestCase`, its end counts as the commit."""
    depth = _test_blocks(connection)
    return not depth or any(connection.savepoint_ids[depth - 1 :])  # the outermost block has no savepoint


class DjangoTransaction:
    """The transactions that are open now. See `callboard.pushes.deferred.Transaction`."""

    def __init__(self, opened: Sequence[Any], can_join: Callable[[Any], bool]) -> None:
        """Take the connections that are in a block, and the test of whether one leads to the store."""
        self._opened, self._can_join = opened, can_join

    @cached_property
    def connection(self) -> object:
        """See Transaction."""
        return next(filter(self._can_join, self._opened), None)

    @property
    def takes_messages(self) -> bool:
        """The setting ATOMIC_MESSAGES."""
        return conf.atomic_messages()

    @property
    def has_deferred(self) -> bool:
        """See Transaction."""
        return any(_pending_of(one).deferred for one in self._opened)

    def defer(self, write: Callable[[], object], marks: Sequence[Mark] = ()) -> None:
        """See Transaction. The write keeps its place among the program's own `on_commit` callbacks."""
        added = _add(write, marks, self._opened)
        for one in self._opened:
            if one.commit_on_exit and not _test_blocks(one):
                one.on_commit(partial(added.committed, one.alias))

    def after_commit(self, note: Callable[[], None]) -> None:
        """See Transaction."""
        _add(None, (), self._opened).note = note

    def mark(self, marks: Sequence[Mark]) -> None:
        """See Transaction."""
        _add(None, marks, [self.connection])

    def has(self, mark: Mark) -> bool:
        """See Transaction."""
        return any(mark in _pending_of(one).marks for one in self._opened)

    def marked(self, kind: str) -> list[str]:
        """See Transaction."""
        return [value for one in self._opened for of, value in _pending_of(one).marks if of == kind]

    def write_deferred(self) -> None:
        """See Transaction."""
        for one in self._opened:
            _pending_of(one).commit(lambda: None)


def _add(action: Callable[[], object] | None, marks: Sequence[Mark], opened: Sequence[Any]) -> _Write:
    write = _Write(action, marks, {one.alias for one in opened})
    holders = [_pending_of(one) for one in opened]

    def roll_back() -> None:
        write.uncommitted.clear()  # no later commit makes it
        for pending in holders:
            pending.drop(write)

    for one, pending in zip(opened, holders, strict=True):
        pending.add(write)
        on_rollback(one, roll_back)
    return write


def open_connections() -> list[Any]:
    """Return the caller's connections that are in an `atomic()` block."""
    own = [one for one in connections.all(initialized_only=True) if one.in_atomic_block]
    return own or [one for one in _of_task.get() if one.in_atomic_block]


def open_transaction(can_join: Callable[[Any], bool]) -> DjangoTransaction | None:
    """Return the caller's transactions, or None. `can_join` says whether a connection leads to the store."""
    opened = list(filter(_has_own_block, open_connections()))
    return DjangoTransaction(opened, can_join) if opened else None


def has_pending_writes() -> bool:
    """Return True if any thread of this process has a write that is not committed."""
    known = (reference() for reference in _pending.keyrefs())  # a copy, since other threads add to it
    return any(_pending[one].marks for one in known if one is not None)


def _of_a_push() -> list[Any]:
    """Return the connections whose rollback would undo a push made now: the store's, else all in a transaction."""
    found = open_connections()
    alias = conf.store_alias() if found else None
    return [one for one in found if one.alias == alias] or found


async def _for_task[T](call: Callable[[], T]) -> Callable[[], T]:
    opened = await on_djangos_thread(open_connections)

    def within() -> T:
        mark = _of_task.set(opened)
        try:
            return call()
        finally:
            _of_task.reset(mark)

    return within


IN_TESTS: Final = Framework(_of_a_push, lambda: open_transaction(lambda one: one is _of_a_push()[0]), _for_task)
"""How a test's queue follows Django's transactions."""
