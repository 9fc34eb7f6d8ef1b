"""Pushing inside a transaction of the caller's own: what is rolled back was never pushed."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.core.errors import InvalidArgument

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence

_WRAPPINGS_MAX: Final = 5
_LOOP_DRIVERS: Final = frozenset({"aiosqlite", "asyncpg", "aiomysql", "asyncmy"})


class Seen(NamedTuple):
    """What a push within a caller's transaction must know, as it was seen from outside of it, just before.

    Looked up inside it may be of long ago, and whatever is met by an INSERT stays locked until the caller commits.

    Attributes:
        queues: rows of `producer.queues_of`, one of each of its queues.
        ids: those of its jobs, and the heads of its packs, that the store has already.
        free: those that were purged, which the caller's snapshot may still show.
        holders: by unique key, the job that holds it.
    """

    queues: Sequence[tuple[Any, ...]]
    ids: frozenset[str]
    free: frozenset[str]
    holders: Mapping[str, str]


class LoopConnection(NamedTuple):
    """A connection that belongs to an event loop, for a thread beside it; `from_loop` makes it.

    Attributes:
        raw: the driver's own.
        driver: the package that it comes from.
        wait: has the loop do something, and waits for it.
    """

    raw: Any
    driver: str
    wait: Callable[[Callable[[], Awaitable[Any]]], Any]


def loop_driver(raw: object) -> str:
    """The driver for asyncio whose connection this is; "" where it is none."""
    for kind in type(raw).__mro__:
        package = kind.__module__.partition(".")[0]
        if package in _LOOP_DRIVERS or (package == "psycopg" and kind.__name__ == "AsyncConnection"):
            return package
    return ""


def driver_connection(given: object, is_ours: Callable[[object], bool]) -> Any:
    """The driver's connection in a Session or Connection of SQLAlchemy's, Django's wrapper, or itself.

    Where it is SQLAlchemy's, its transaction has begun by then: so its commit commits.

    Args:
        given: what the caller has.
        is_ours: whether it is a connection of the store's driver.

    Raises:
        InvalidArgument: Raised when there is none in it.
    """
    inner: Any = given
    for _ in range(_WRAPPINGS_MAX):
        if is_ours(inner):
            return inner
        if loop_driver(inner) or hasattr(type(inner), "run_sync"):
            raise InvalidArgument("this connection belongs to an event loop: write `await queue.apush(job, "
                                  "connection=session)`, with the AsyncSession or AsyncConnection itself")
        if callable(ensure := getattr(inner, "ensure_connection", None)):  # Django's
            ensure()
        if callable(in_transaction := getattr(inner, "in_transaction", None)) and not in_transaction():
            inner.begin()
        held = getattr(inner, "driver_connection", None) or getattr(inner, "connection", None)
        held = held() if callable(held) and not hasattr(held, "cursor") else held  # sqlite3's is callable, too
        if held is None:
            break
        inner = held
    if inner is not given or hasattr(inner, "cursor"):
        raise InvalidArgument(
            f"{_class_of(inner)} is no connection to the job store's database that a push can join: use sqlite3 for "
            "SQLite, psycopg 3 for PostgreSQL (in SQLAlchemy: postgresql+psycopg://), PyMySQL for MariaDB")
    raise InvalidArgument(f"{_class_of(given)} is no connection to the job store's database: give SQLAlchemy's Session "
                          "or Connection, Django's connection, or the driver's")


def _class_of(value: object) -> str:
    return f"{type(value).__module__}.{type(value).__qualname__}"
