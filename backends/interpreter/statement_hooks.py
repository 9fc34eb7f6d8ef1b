"""Hooks into the application's database library, by which a transactional step locks before its first query.

Any earlier statement of ours would fix the transaction's isolation level and snapshot before the step has chosen them.
"""

from __future__ import annotations

import operator
import re
from contextlib import ExitStack, asynccontextmanager, contextmanager
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final, Protocol

from callboard.backends.durable.step_history import store_of_jobs
from callboard.backends.locks import new_rlock
from callboard.backends.store.sql.caller_transaction import binds_of, default_bind, loop_driver
from callboard.core.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import AsyncGenerator, Callable, Generator

_COMMENTS: Final = r"(?:\s|--[^\n]*|/\*.*?\*/)*+"
_SETUP: Final = re.compile(rf"(?is){_COMMENTS}(?:SET|RESET|SHOW|LOCK|PRAGMA|BEGIN|START|USE)\b")
_WRITE: Final = re.compile(rf"(?is){_COMMENTS}(?:WITH\b.*?[()]\s*)?(?:INSERT|UPDATE|DELETE|MERGE|REPLACE)\s")


class StepTransaction(Protocol):
    """The part of `Transaction` that hooks use."""

    needs_lock: bool
    has_committed_early: bool

    def lock(self, connection: object, *, required: bool = True) -> None:
        """Take the step's lock on this connection."""
        ...

    def add_result(self, connection: object) -> None:
        """Write the step's result on the connection that has its lock."""
        ...

    def refuse_write(self, database: str) -> None:
        """Refuse a write on another connection."""
        ...


def _is_query(statement: Any) -> bool:
    """Return False for a statement that only sets the transaction up."""
    if hasattr(statement, "as_string"):  # composed by psycopg.sql, whose literals may need a connection to render
        return _is_query(next(iter(statement), "") if hasattr(statement, "__iter__") else statement.as_string())
    return not _SETUP.match(statement.decode(errors="replace") if isinstance(statement, bytes) else str(statement))


def _driver_of(connection: object) -> str:
    packages = {kind.__module__.partition(".")[0] for kind in type(connection).__mro__}
    return next(iter(packages & {"psycopg", "pymysql", "MySQLdb", "sqlalchemy"}), "") or loop_driver(connection)


def _override(undo: ExitStack, connection: object, name: str, value: object) -> None:
    """Set an attribute of this one connection until the step ends."""
    own = vars(connection)
    undo.callback(partial(own.__setitem__, name, own[name]) if name in own else partial(own.pop, name))
    own[name] = value


def _hook_psycopg(undo: ExitStack, connection: Any, hooks: DriverHooks | AsyncDriverHooks) -> None:
    for factory in ("cursor_factory", "server_cursor_factory"):
        base = getattr(connection, factory)
        methods = {name: hooks.before_call(getattr(base, name), 1) for name in ("execute", "executemany")}
        _override(undo, connection, factory, type(base.__name__, (base,), methods))
    _override(undo, connection, "commit", hooks.before_call(connection.commit, 0))
    for name in ("transaction", "pipeline"):  # on an idle connection, `transaction()` would commit
        _override(undo, connection, name, hooks.before_block(getattr(connection, name)))


async def _on_loop(operation: Callable[[object], None], connection: object) -> None:
    from callboard.backends.store.sql.async_push import within  # noqa: PLC0415 - they load asyncio
    from callboard.backends.store_threads import threads_of  # noqa: PLC0415 - as above

    await within(connection, operation, threads_of(store_of_jobs()))


class DriverHooks:
    """The hooks on Django's connection or a driver's."""

    def __init__(self, transaction: StepTransaction, connection: Any) -> None:
        self._transaction, self._connection = transaction, connection
        self._mutex = new_rlock()
        self._is_locking = False

    def install(self, undo: ExitStack) -> None:
        """Add the hooks, or take the lock now if the driver has no place for them."""
        connection, driver = self._connection, _driver_of(self._connection)
        if hasattr(connection, "execute_wrapper"):
            undo.enter_context(connection.execute_wrapper(self.before_call(operator.call, 1)))
        elif driver == "psycopg" and hasattr(connection, "cursor_factory"):
            _hook_psycopg(undo, connection, self)
        elif driver in {"pymysql", "MySQLdb"} and hasattr(connection, "query"):
            _override(undo, connection, "query", self.before_call(connection.query, 0))
        else:
            self._lock()

    def before_call(self, method: Callable[..., Any], index: int) -> Callable[..., Any]:
        """Wrap a method that has a statement as its argument of this index, or none."""

        def call(*args: Any, **kwargs: Any) -> Any:
            if self._transaction.needs_lock and all(map(_is_query, args[index : index + 1])):
                self._lock()
            return method(*args, **kwargs)

        return call

    def before_block(self, method: Callable[..., Any]) -> Callable[..., Any]:
        """Wrap a method that returns a context manager."""

        @contextmanager
        def block(*args: Any, **kwargs: Any) -> Generator[Any]:
            self._lock()
            with method(*args, **kwargs) as entered:
                yield entered

        return block

    def _lock(self) -> None:
        with self._mutex:
            if self._transaction.needs_lock and not self._is_locking:  # the lock's own statements pass the hooks too
                self._is_locking = True
                try:
                    self._transaction.lock(self._connection)
                finally:
                    self._is_locking = False

    def finish(self) -> None:
        """Write the result."""
        self._lock()
        self._transaction.add_result(self._connection)


class AsyncDriverHooks:
    """The hooks on an asyncio driver's connection. The methods are those of `DriverHooks`."""

    def __init__(self, transaction: StepTransaction, connection: Any) -> None:
        self._transaction, self._connection = transaction, connection
        self._mutex = import_module("asyncio").Lock()
        self._driver = _driver_of(connection)

    async def install(self, undo: ExitStack) -> None:
        connection = self._connection
        if self._driver == "psycopg" and loop_driver(connection):
            _hook_psycopg(undo, connection, self)
        elif self._driver == "aiomysql":
            _override(undo, connection, "query", self.before_call(connection.query, 0))
        elif not (self._driver == "asyncpg" and connection.is_in_transaction()):  # it has no commit(), so locks last
            await self._lock()

    def before_call(self, method: Callable[..., Any], index: int) -> Callable[..., Any]:

        async def call(*args: Any, **kwargs: Any) -> Any:
            is_ours = self._driver == "aiomysql" and self._mutex.locked()  # tasks can't share its connections
            if self._transaction.needs_lock and not is_ours and all(map(_is_query, args[index : index + 1])):
                await self._lock()
            return await method(*args, **kwargs)

        return call

    def before_block(self, method: Callable[..., Any]) -> Callable[..., Any]:

        @asynccontextmanager
        async def block(*args: Any, **kwargs: Any) -> AsyncGenerator[Any]:
            await self._lock()
            async with method(*args, **kwargs) as entered:
                yield entered

        return block

    async def _lock(self) -> None:
        async with self._mutex:
            if self._transaction.needs_lock:
                await _on_loop(self._transaction.lock, self._connection)

    async def finish(self) -> None:
        await self._lock()
        await _on_loop(self._transaction.add_result, self._connection)


class SqlalchemyHooks:
    """The hooks on a Connection, or on each connection of a Session. For asyncio, they run in SQLAlchemy's greenlet."""

    def __init__(self, transaction: StepTransaction, target: Any) -> None:
        self._transaction, self._target = transaction, target
        self._is_session = hasattr(target, "get_bind")
        self._default = default_bind(target) if self._is_session else target
        self._binds = binds_of(target) if self._is_session else [target]
        self._connections: list[Any] = []
        self._tried: list[Any] = []
        self._locked: Any = None
        self._has_result = False

    def install(self, undo: ExitStack) -> None:
        """Add the listeners."""
        event = import_module("sqlalchemy.event")

        def listen(target: object, name: str, listener: Callable[..., None]) -> None:
            event.listen(target, name, listener)
            undo.callback(event.remove, target, name, listener)

        def add(*args: Any) -> None:
            if (connection := args[-1]) not in self._connections:
                self._connections.append(connection)
                listen(connection, "before_cursor_execute", self._before_statement)
                listen(connection, "commit", self._before_commit)

        if not self._is_session:
            add(self._target)
            return
        listen(self._target, "after_begin", add)
        # `transaction=` may have run statements already. A session has no public list of its connections.
        for begun, *_ in getattr(self._target.get_transaction(), "_connections", dict[Any, Any]()).values():
            add(begun)

    def _before_statement(self, connection: Any, _cursor: object, statement: str, *_: object) -> None:
        if connection is self._locked:
            return
        is_default = self._default in (connection, connection.engine)
        is_write = _WRITE.match(statement) is not None
        # A read on another bind may go to a replica. A savepoint's rollback would undo a later lock.
        if is_write or statement.startswith("SAVEPOINT") or (is_default and _is_query(statement)):
            self._lock(connection, required=is_default and len(self._binds) == 1)
        if is_write and connection is not self._locked:
            self._transaction.refuse_write(str(connection.engine.url.database))

    def _before_commit(self, _connection: object) -> None:
        self._transaction.has_committed_early |= not self._has_result

    def _lock(self, connection: Any, *, required: bool) -> None:
        if self._locked is not None and self._locked.closed and connection.engine is self._locked.engine:
            self._locked = connection  # the session has rolled back, and begun again
        if self._transaction.needs_lock and (required or connection not in self._tried):
            _on_driver(partial(self._transaction.lock, required=required), connection)
            self._tried.append(connection)
            self._locked = None if self._transaction.needs_lock else connection

    def finish(self, *_: object) -> None:
        """Write the result on the first connection that leads to the store."""
        if self._is_session and not self._target.dispatch.before_commit:  # such listeners expect pending objects
            self._target.flush()  # within the commit it could not be stopped
        binds = [*(self._pending_binds() if self._is_session else ()), *self._connections, *self._binds]
        if not binds:
            raise InvalidArgument("the session of transaction= has no bind: give it the engine of the store's database")
        for number, bind in enumerate(binds, 1):
            if self._locked is None:
                self._lock(self._connection_to(bind), required=number == len(binds))
        if self._locked is not None and self._locked.closed:  # by the session's rollback
            self._locked = self._connection_to(self._locked.engine)
        _on_driver(self._transaction.add_result, self._locked)
        self._has_result = True

    def _pending_binds(self) -> list[Any]:
        """Return the binds that the session's commit will write to."""
        session, inspect = self._target, import_module("sqlalchemy").inspect
        kinds = dict.fromkeys(map(type, (*session.new, *session.dirty, *session.deleted)))
        return [session.get_bind(mapper=inspect(kind)) for kind in kinds]

    def _connection_to(self, bind: Any) -> Any:
        return self._target.connection(bind_arguments={"bind": bind.engine}) if self._is_session else bind


def _on_driver(operation: Callable[[object], None], connection: Any) -> None:
    """Call `operation` for a SQLAlchemy Connection, unseen by its listeners."""
    if not connection.dialect.is_async:
        operation(connection)
        return
    if not connection.in_transaction():
        connection.begin()
    adapted = connection.connection.dbapi_connection
    if connection.dialect.driver == "asyncpg" and not adapted.driver_connection.is_in_transaction():
        adapted.cursor().execute("SELECT 1")  # the adapter begins only with its first statement
    adapted.run_async(partial(_on_loop, operation))


def _unscoped(connection: Any) -> Any:
    """Return the current session of a scoped one, whose listeners would apply to all sessions."""
    return connection() if hasattr(connection, "session_factory") else connection


def install(
    transaction: StepTransaction, connection: Any, until_return: ExitStack, until_end: ExitStack
) -> Callable[[], None]:
    """Hook into a connection, and return the function that writes the result.

    Args:
        transaction: The step's.
        connection: The one that its function gets.
        until_return: Takes a driver's hooks, which must be gone before the connection returns to its pool.
        until_end: Takes SQLAlchemy's, since a session writes during its commit.
    """
    if _driver_of(connection) == "sqlalchemy" and hasattr(connection, "begin_nested"):
        hooks = SqlalchemyHooks(transaction, _unscoped(connection))
        hooks.install(until_end)
        return hooks.finish
    driver_hooks = DriverHooks(transaction, connection)
    driver_hooks.install(until_return)
    return driver_hooks.finish


async def install_async(
    transaction: StepTransaction, connection: Any, until_return: ExitStack, until_end: ExitStack
) -> Callable[[], Any]:
    """Do as `install` for an async connection. The returned function is async."""
    from callboard.backends.interpreter.async_statements import follow_async_drivers  # noqa: PLC0415 - async only

    follow_async_drivers()  # `transaction=` may have imported one
    if hasattr(given := _unscoped(connection), "run_sync"):
        target = given.sync_session if hasattr(given, "sync_session") else given.sync_connection
        hooks = SqlalchemyHooks(transaction, target)
        hooks.install(until_end)
        return partial(given.run_sync, hooks.finish)
    driver_hooks = AsyncDriverHooks(transaction, connection)
    await driver_hooks.install(until_return)
    return driver_hooks.finish
