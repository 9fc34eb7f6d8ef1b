"""Transactions in tests: a rollback removes the jobs pushed in it, and jobs in a Django test seem to autocommit.

On a node, a job runs outside any transaction, so a failed statement does not affect later ones.
"""

from __future__ import annotations

import sys
from contextlib import ExitStack, contextmanager
from typing import TYPE_CHECKING, Any, Final, NamedTuple
from weakref import WeakKeyDictionary

from callboard.backends.executors.runs.django_db import uses_django
from callboard.backends.store.sql.caller_transaction import LoopConnection, bind_arguments

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Generator, Sequence

    from callboard.pushes.deferred import Transaction

    Undo = Callable[[], None]

_SAVEPOINT: Final = "SAVEPOINT callboard_statement"
_OF_SAVEPOINTS: Final = ("SAVEPOINT ", "RELEASE ", "ROLLBACK ")
"""The job's own savepoints must not be nested in ours, or they would be released with it."""


class _Pushed(NamedTuple):
    savepoints: int  # the number that its transaction had created before the push
    undo: Undo


class _Journal:
    """The pushes in one connection's current transaction."""

    def __init__(self) -> None:
        self._pushed: list[_Pushed] = []

    def add(self, savepoints: int, undo: Undo) -> None:
        self._pushed.append(_Pushed(savepoints, undo))

    def commit(self) -> None:
        self._pushed.clear()

    def roll_back(self, savepoint: int = 0) -> None:
        """Undo the pushes since this savepoint, counted from 1. With 0, undo all."""
        undone = [one for one in self._pushed if one.savepoints >= savepoint]
        self._pushed = [one for one in self._pushed if one.savepoints < savepoint]
        for one in reversed(undone):
            one.undo()


class Framework(NamedTuple):
    """The transactions of a framework, which a write without a connection belongs to.

    Attributes:
        connections_of_push: Lists the connections whose rollback undoes a push.
        transaction: Returns the open transaction, or None.
        for_task: Wraps a function, so that in any thread it is within the transactions of the calling task.
    """

    connections_of_push: Callable[[], Sequence[Any]]
    transaction: Callable[[], Transaction | None]
    for_task: Callable[[Callable[[], Any]], Awaitable[Callable[[], Any]]]


_journals: Final[WeakKeyDictionary[Any, _Journal]] = WeakKeyDictionary()
_frameworks: Final[set[Framework]] = set()


def joined_by(framework: Framework) -> None:
    """Register a framework."""
    _frameworks.add(framework)


def open_transaction() -> Transaction | None:
    """Return the transaction that a framework has open, or None."""
    return next(filter(None, (one.transaction() for one in _frameworks)), None)


async def for_task[T](call: Callable[[], T]) -> Callable[[], T]:
    """Return a function for another thread that makes the call within the transactions of this task."""
    for one in _frameworks:
        call = await one.for_task(call)
    return call


def on_rollback(connection: object, undo: Undo) -> None:
    """Call `undo` if the transaction or savepoint of a push is rolled back.

    Args:
        connection: The push's Django or SQLAlchemy connection; a raw driver's does not report rollbacks. None selects
            the connections that the framework has open.
        undo: A function that reverts the push.
    """
    given: list[Any] = [connection.alchemy if isinstance(connection, LoopConnection) else connection]
    if connection is None:
        given = [one for framework in _frameworks for one in framework.connections_of_push()]
    for one in given:
        if hasattr(one, "savepoint_state"):
            _journal_of_django(one).add(one.savepoint_state, undo)
        elif (alchemy := _of_sqlalchemy(one)) is not None:
            nested = alchemy.get_nested_transaction()
            _journal_of_sqlalchemy(alchemy).add(0 if nested is None else _number(nested._savepoint), undo)  # noqa: SLF001 - no public access to its name


def _number(savepoint: str) -> int:
    """Return a savepoint's number. Both libraries end the name with it: `s140_x3`, `sa_savepoint_3`."""
    digits = savepoint[len(savepoint.rstrip("0123456789")) :]
    return int(digits or 0)


def _journal_of_django(given: Any) -> _Journal:
    """Return a Django connection's journal. Django has no rollback hook, so the connection's methods are wrapped."""
    is_proxy = "alias" not in vars(given)  # `django.db.connection` stands for that of any thread
    connection = sys.modules["django.db"].connections[given.alias] if is_proxy else given
    if connection in _journals:
        return _journals[connection]
    journal = _journals[connection] = _Journal()
    commit, rollback, close = connection.commit, connection.rollback, connection.close
    to_savepoint = connection.savepoint_rollback

    def committing() -> None:
        commit()
        journal.commit()

    def rolling_back() -> None:
        try:
            rollback()
        finally:  # if the rollback fails, the connection is closed next
            journal.roll_back()

    def rolling_back_to(savepoint: str) -> None:
        to_savepoint(savepoint)
        journal.roll_back(_number(savepoint))

    def closing() -> None:
        close()
        if connection.connection is None or connection.closed_in_transaction:  # in-memory SQLite is never closed
            journal.roll_back()

    connection.commit, connection.rollback, connection.close = committing, rolling_back, closing
    connection.savepoint_rollback = rolling_back_to
    return journal


def _of_sqlalchemy(given: Any) -> Any:
    """Return the SQLAlchemy Connection behind a Session or Connection, or None for anything else."""
    base, orm = sys.modules.get("sqlalchemy.engine"), sys.modules.get("sqlalchemy.orm")
    if orm is not None and isinstance(given, (orm.Session, orm.scoped_session)):
        return given.connection(bind_arguments=bind_arguments(given))
    return given if base is not None and isinstance(given, base.Connection) else None


def _journal_of_sqlalchemy(connection: Any) -> _Journal:
    if connection in _journals:
        return _journals[connection]
    journal = _journals[connection] = _Journal()
    listen = sys.modules["sqlalchemy"].event.listen
    listen(connection, "rollback", lambda _: journal.roll_back())
    listen(connection, "rollback_savepoint", lambda _, name, __: journal.roll_back(_number(name)))
    listen(connection, "commit", lambda _: journal.commit())
    return journal


@contextmanager
def isolated_statements() -> Generator[None]:
    """Let each statement fail independently, in the unbroken transactions that this thread has open."""
    with ExitStack() as stack:
        if uses_django() and sys.modules["django.conf"].settings.configured:
            for connection in sys.modules["django.db"].connections.all(initialized_only=True):
                if connection.in_atomic_block and not connection.needs_rollback:
                    wrapper = _StatementWrapper(connection)
                    stack.callback(wrapper.clear_rollback_flag)
                    stack.enter_context(connection.execute_wrapper(wrapper))
        yield


class _StatementWrapper:
    """An execute wrapper for one connection."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._depth = len(connection.savepoint_ids)

    def clear_rollback_flag(self) -> None:
        """Clear the rollback flag that Django sets on the test's atomic block when the job has none of its own."""
        connection = self._connection
        if len(connection.savepoint_ids) == self._depth and not connection.closed_in_transaction:
            connection.needs_rollback = False

    def __call__(self, execute: Callable[..., Any], sql: Any, *more: Any) -> Any:
        """Execute a statement. Only PostgreSQL needs a savepoint, as it rejects all statements after a failed one."""
        self.clear_rollback_flag()
        connection = self._connection
        if (
            connection.vendor != "postgresql"
            or connection.needs_rollback
            or any(connection.savepoint_ids[self._depth :])
            or str(sql).startswith(_OF_SAVEPOINTS)
        ):
            return execute(sql, *more)
        self._send(_SAVEPOINT)
        try:
            result = execute(sql, *more)
        except Exception:
            self._send(f"ROLLBACK TO {_SAVEPOINT}")
            self._send(f"RELEASE {_SAVEPOINT}")
            raise
        self._send(f"RELEASE {_SAVEPOINT}")
        return result

    def _send(self, statement: str) -> None:
        """Execute on the raw connection, so that `assertNumQueries` counts only the job's statements."""
        with self._connection.wrap_database_errors, self._connection.connection.cursor() as cursor:
            cursor.execute(statement)
