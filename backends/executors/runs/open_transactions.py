"""The transactions that an attempt leaves open if it does not complete. The next job's commit would store them.

Drivers keep no list of their connections and don't record who uses one. So the garbage collector finds them, and an
open one is rolled back only if nothing else can be using it. In doubt, the worker process is replaced.
"""

from __future__ import annotations

import gc
import threading
import weakref
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from callboard.backends.interpreter.imported import imported
from callboard.core.job import job_here

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from callboard.core.records import Token

_PSYCOPG_ACTIVE: Final = 1
_PSYCOPG_BEGUN: Final = (2, 3)
"""libpq's states of a connection within a transaction, and within one that has failed."""
_MYSQL_IN_TRANSACTION: Final = 1


class _Kind(NamedTuple):
    """A library's class of sessions or connections. Each has `rollback()`, which is of no use here if it is async."""

    module: str
    name: str
    is_open: Callable[[Any], object]
    is_async: Callable[[Any], object] = lambda _: False


def _psycopg_is_open(connection: Any) -> bool:
    status = connection.pgconn.transaction_status
    return status in _PSYCOPG_BEGUN or (status == _PSYCOPG_ACTIVE and not connection.autocommit)


def _sqlite_is_open(connection: Any) -> bool:
    with suppress(imported("sqlite3").ProgrammingError):  # it is closed
        return bool(connection.in_transaction)
    return False


def _session_is_async(session: Any) -> bool:
    return (module := imported("sqlalchemy.ext.asyncio")) is not None and module.async_session(session) is not None


_KINDS: Final = (  # a session before its connection, and that before its driver's
    _Kind("sqlalchemy.orm", "Session", lambda one: one.in_transaction(), _session_is_async),
    _Kind("sqlalchemy.engine", "Connection", lambda one: one.in_transaction(), lambda one: one.dialect.is_async),
    _Kind("psycopg", "Connection", _psycopg_is_open),
    _Kind("psycopg", "AsyncConnection", _psycopg_is_open, lambda _: True),
    _Kind("pymysql.connections", "Connection", lambda one: one.open and one.server_status & _MYSQL_IN_TRANSACTION),
    _Kind("sqlite3", "Connection", _sqlite_is_open),
)


class _Connection(NamedTuple):
    """A session or a connection of the app."""

    kind: _Kind
    value: Any

    def is_open(self) -> bool:
        """Return True if it is within a transaction."""
        with suppress(AttributeError):  # its constructor has failed, or is still running
            return bool(self.kind.is_open(self.value))
        return False

    def describe(self) -> str:
        """Name its transaction for the log."""
        return f"an open transaction of a {self.kind.module.partition('.')[0]} {self.kind.name}"


class Others(NamedTuple):
    """What else may be at work in a worker process as an attempt ends.

    Attributes:
        in_process: The process has other slots.
        in_thread: They use the calling thread too, which runs their event loop.
        are_running: One of them has a job.
    """

    in_process: bool = False
    in_thread: bool = False
    are_running: bool = False


class OpenTransactions:
    """The sessions and connections of one process. Thread-safe once its jobs run."""

    def __init__(self) -> None:
        self._from_start: dict[int, Callable[[], Any]] = {}
        self._begun_by = weakref.WeakKeyDictionary[Any, "Token | None"]()
        self._is_listening = False

    def remember(self) -> None:
        """Note what the app's import or its start hooks have opened, which any job may use.

        This must precede `gc.freeze`, after which no search finds those objects.
        """
        if not (classes := _loaded_classes()):
            return
        pool = imported("sqlalchemy.pool")
        entries = _instances(_with_subclasses(pool.ConnectionPoolEntry)) if hasattr(pool, "ConnectionPoolEntry") else []
        pooled = {id(entry.driver_connection) for entry in entries}
        for one in _instances({*classes, *_with_subclasses(threading.local)}):
            # A pool lends a connection to one job at a time. psycopg's marks its own.
            if id(one) not in pooled and not (type(one) in classes and hasattr(one, "_pool")):
                self._from_start[id(one)] = _reference_to(one)
        if (orm := imported("sqlalchemy.orm")) is not None and not self._is_listening:
            self._is_listening = True
            imported("sqlalchemy.event").listen(orm.Session, "after_transaction_create", self._on_begin)

    def freeze(self) -> None:
        """Note what the app's import has opened, and take all its objects out of later searches and collections."""
        self.remember()
        gc.freeze()

    def _on_begin(self, session: Any, _transaction: object) -> None:
        job = job_here()
        self._begun_by[session] = None if job is None else job.token

    def end(self, token: Token, others: Others, *, is_asleep: bool) -> str:
        """Roll back what this run has left open. Return what remains, for which the process must be replaced.

        A durable job falls asleep too often for a search each time, so that takes an open transaction in plain view.
        The caller must not be handling the run's exception, whose traceback keeps the job's variables alive.
        """
        if not self._roll_back(token, others, is_asleep=is_asleep):
            return ""
        gc.collect()  # a session that nothing refers to any more ends its transaction as it is freed
        return self._roll_back(token, others, is_asleep=is_asleep)

    def _roll_back(self, token: Token, others: Others, *, is_asleep: bool) -> str:
        if not (classes := _loaded_classes()):
            return ""
        from_start = {id(one): one for reference in self._from_start.values() if (one := reference()) is not None}
        if is_asleep:
            plain_locals = (one for one in from_start.values() if type(one) is threading.local)
            if not _open_among([*from_start.values(), *_of_this_thread(plain_locals)], classes):
                return ""
        found = [*from_start.values(), *_instances({*classes, *_with_subclasses(threading.local)})]
        if not (still_open := _open_among(found, classes)):
            return ""
        of_thread = {id(one) for one in _of_this_thread(one for one in found if isinstance(one, threading.local))}
        is_alone = not others.in_process and not _app_has_threads()
        for one in still_open:
            if not one.is_open():  # it has ended with its session
                continue
            key = id(one.value)
            if is_alone or (key in of_thread and not others.in_thread):
                if not _rolled_back(one):
                    return one.describe()
            elif key in from_start or key in of_thread or not others.are_running or self._has_begun(token, one):
                return one.describe()
        return ""

    def _has_begun(self, token: Token, one: _Connection) -> bool:
        return one.kind.name == "Session" and self._begun_by.get(one.value) == token


open_transactions: Final = OpenTransactions()


def _rolled_back(one: _Connection) -> bool:
    """Roll a transaction back. Return False if it is async, or its connection is broken or within a block."""
    if one.kind.is_async(one.value):
        return False
    try:
        one.value.rollback()
    except Exception:  # noqa: BLE001 - drivers raise what they like; the caller reports it, and replaces the process
        return False
    return True


def _loaded_classes() -> dict[type, _Kind]:
    """Return the classes of the libraries that have been imported, without those of callboard's own stores."""
    return {
        one: kind
        for kind in _KINDS
        if (module := imported(kind.module)) is not None
        for one in _with_subclasses(getattr(module, kind.name))
        if not one.__module__.startswith("callboard.")
    }


def _with_subclasses(base: type) -> list[type]:
    subclasses: list[type] = type.__subclasses__(base)
    return [base, *(one for subclass in subclasses for one in _with_subclasses(subclass))]


def _instances(classes: Iterable[type]) -> list[Any]:
    """Return the objects of exactly these classes that are not frozen. Each refers to its class."""
    wanted = set(classes)
    return [one for one in gc.get_referrers(*wanted) if type(one) in wanted]


def _open_among(objects: Iterable[Any], classes: dict[type, _Kind]) -> list[_Connection]:
    found = (_Connection(classes[type(one)], one) for one in objects if type(one) in classes)
    return sorted(filter(_Connection.is_open, found), key=lambda one: _KINDS.index(one.kind))


def _of_this_thread(thread_locals: Iterable[Any]) -> Iterator[Any]:
    """Yield what these `threading.local` objects hold for the calling thread, such as a `scoped_session`'s session."""
    for one in thread_locals:
        with suppress(Exception):  # a subclass's constructor runs once in each thread
            yield from list(vars(one).values())


def _reference_to(value: object) -> Callable[[], Any]:
    try:
        return weakref.ref(value)
    except TypeError:  # sqlite3's connections have no weak references
        return lambda: value


def _app_has_threads() -> bool:
    """Return True if a thread of the app or of a library may be within a transaction of its own."""
    me = threading.current_thread()
    return any(one is not me and not one.name.startswith("callboard-") for one in threading.enumerate())
