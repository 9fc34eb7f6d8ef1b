"""Transactional enqueue: a push in the caller's own transaction, which a rollback undoes."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence

_WRAPPINGS_MAX: Final = 5
_LOOP_DRIVERS: Final = frozenset({"aiosqlite", "asyncpg", "aiomysql", "asyncmy"})


class PushSnapshot(NamedTuple):
    """The store state that a transactional push needs, read just before from outside the caller's transaction.

    The caller's snapshot may be stale, and rows that an INSERT conflicts with stay locked until the caller commits.

    Attributes:
        queues: One row of `producer.queues_of` for each queue of the push.
        ids: The job ids and batch heads that already exist.
        free: Purged ids, which the caller's snapshot may still show.
        holders: The id of the job that holds each unique key.
        former_holders: By the id of a pushed job, that of the job that holds its key in its former form.
    """

    queues: Sequence[tuple[Any, ...]]
    ids: frozenset[str]
    free: frozenset[str]
    holders: Mapping[str, str]
    former_holders: Mapping[str, str]


class LoopConnection(NamedTuple):
    """An async connection wrapped for use from another thread. Built by `async_push.within`.

    Attributes:
        raw: The driver's connection.
        driver: The driver's package name.
        wait: Runs a coroutine function on the event loop and returns its result.
        alchemy: The SQLAlchemy Connection that holds `raw`, if any.
    """

    raw: Any
    driver: str
    wait: Callable[[Callable[[], Awaitable[Any]]], Any]
    alchemy: Any = None


def loop_driver(raw: object) -> str:
    """Return the name of the connection's asyncio driver, or "" if it has none."""
    for kind in type(raw).__mro__:
        package = kind.__module__.partition(".")[0]
        if package in _LOOP_DRIVERS or (package == "psycopg" and kind.__name__ == "AsyncConnection"):
            return package
    return ""


def default_bind(session: Any) -> Any:
    """Return the engine or connection that a SQLAlchemy session uses for plain SQL, or None."""
    try:
        return session.get_bind()
    except sys.modules["sqlalchemy.exc"].UnboundExecutionError:
        return None


def binds_of(session: Any) -> list[Any]:
    """Return a SQLAlchemy session's engines and connections, the default first."""
    binds: Any = getattr(session, "binds", None) or getattr(session, "_Session__binds", {})  # public since 2.1
    of_flask: Any = getattr(getattr(session, "_db", None), "engines", {})
    return [one for one in dict.fromkeys([default_bind(session), *binds.values(), *of_flask.values()]) if one]


def bind_arguments(session: Any) -> dict[str, Any] | None:
    """Return the argument of `Session.connection` for a push. Raises InvalidArgument if the choice is not clear."""
    if default_bind(session) is not None:
        return None
    binds = binds_of(session() if callable(session) else session)  # it may be a scoped one
    if len(binds) != 1:
        raise InvalidArgument(
            f"this session has {len(binds)} binds and no default: pass its connection to the job "
            'store\'s database, such as connection=session.connection({"mapper": Order})'
        )
    return {"bind": binds[0]}


def driver_connection(given: object, is_ours: Callable[[object], bool]) -> Any:
    """Unwrap the driver's connection.

    SQLAlchemy's transaction is begun first, so that its commit takes effect.

    Args:
        given: A SQLAlchemy Session or Connection, a Django connection, or a driver's connection.
        is_ours: Tests for a connection of the store's driver.

    Raises:
        InvalidArgument: `given` contains no such connection.
    """
    inner: Any = given
    for _ in range(_WRAPPINGS_MAX):
        if is_ours(inner):
            return inner
        if loop_driver(inner) or hasattr(type(inner), "run_sync"):
            raise InvalidArgument(
                "this connection belongs to an event loop: write `await queue.apush(job, "
                "connection=session)`, with the AsyncSession or AsyncConnection itself"
            )
        if callable(ensure := getattr(inner, "ensure_connection", None)):  # Django's
            ensure()
        if callable(in_transaction := getattr(inner, "in_transaction", None)) and not in_transaction():
            inner.begin()
        if hasattr(inner, "get_bind"):
            inner = inner.connection(bind_arguments=bind_arguments(inner))
        held = getattr(inner, "driver_connection", None) or getattr(inner, "connection", None)
        held = held() if callable(held) and not hasattr(held, "cursor") else held  # sqlite3's is callable, too
        if held is None:
            break
        inner = held
    if inner is not given or hasattr(inner, "cursor"):
        raise InvalidArgument(
            f"{_class_of(inner)} is not a connection that a push to this job store can join: use sqlite3 for "
            "SQLite, psycopg 3 for PostgreSQL (in SQLAlchemy: postgresql+psycopg://), PyMySQL for MariaDB"
        )
    raise InvalidArgument(
        f"{_class_of(given)} is not a connection to the job store's database: pass SQLAlchemy's "
        "Session or Connection, Django's connection, or the driver's"
    )


def _class_of(value: object) -> str:
    return f"{type(value).__module__}.{type(value).__qualname__}"
