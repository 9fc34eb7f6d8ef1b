"""Translation of PostgreSQL's errors."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from callboard.backends.store.lock_waits import lock_timeout
from callboard.backends.store.sql.dialect import Clash
from callboard.core.errors import InvalidArgument, QueueError, StoreError, StoreReset, StoreUnavailable

if TYPE_CHECKING:
    import psycopg

_CLASHES: Final = frozenset({"40P01", "40001", "23505"})  # deadlock, serialisation, unique key
_COMPLETION_UNKNOWN: Final = "40003"
_WAS_IDLE: Final = "25P03"
_FULL: Final = "53300"
_REFUSED: Final = (
    "too many clients",
    "too many connections",
    "remaining connection slots",
    "no more connections",
    "max client",
)
"""The messages of a server at its connection limit. The driver gives no code for connection errors."""
_MEANS: Final = {
    "57014": "a statement took too long; look for one that waits for a lock, and at the server's load",
    "55P03": "a row stayed locked for too long; look for a transaction that is idle or slow",
    _WAS_IDLE: "a transaction was idle for too long and was ended",
    "25006": "the server is read-only (a standby, or out of disk); name the primary",
    **dict.fromkeys(("26000", "42P05"), "a pooler shares server sessions; callboard allows for that from now on"),
    "53100": "the server's disk is full, nothing was written; free some space",
    "53200": "the server is out of memory",
    _FULL: "the server has no connection left; raise max_connections (or the user's own limit), run fewer nodes and "
    "programs, or let a pooler share connections",
    "57P01": "the server is shutting down, or ended this connection",
    "57P02": "the server crashed and is recovering",
    "57P03": "the server is starting up",
    "28000": "the server refuses this user",
    "28P01": "the server refuses this user's password",
    "3D000": "there is no such database on the server; create it",
}
_GONE: Final = frozenset({"42P01", "42703", "3F000"})  # no such table, column, schema
_BAD_VALUES: Final = frozenset({"22021", "22P05", "22001", "22003"})


def is_taken(error: psycopg.Error) -> bool:
    """Return True for a unique violation."""
    return error.sqlstate == "23505"


def is_lock_timeout(error: BaseException | None) -> bool:
    """Return True if a statement gave up waiting for a lock."""
    return getattr(error, "sqlstate", None) == "55P03"


def is_read_only(error: psycopg.Error) -> bool:
    """Return True if the connection can't write. A new one may, after a role change or a failover."""
    return error.sqlstate == "25006"


def is_shared(error: psycopg.Error) -> bool:
    """Return True if a prepared statement is missing or duplicated, which means that the session is shared."""
    return error.sqlstate in {"26000", "42P05"}


def is_lost(error: BaseException) -> bool:
    """Return True if the connection may be lost. In a pipeline, the driver reports that as a plain DatabaseError."""
    import psycopg  # noqa: PLC0415 - as below

    return isinstance(error, psycopg.OperationalError) or type(error) is psycopg.DatabaseError


def may_have_committed(error: psycopg.Error, *, connected: bool) -> bool:
    """Return True unless this answer to a commit proves a rollback.

    A pooler that loses its server sends an error of its own, and a server may be shut down just after it has committed.
    """
    code = error.sqlstate
    return code is None or code.startswith("08") or code == _COMPLETION_UNKNOWN or not (connected or code == _WAS_IDLE)


def first_line(error: psycopg.Error) -> str:
    """Return the first line of the error's message, which contains no password."""
    return (str(error).strip().splitlines() or [type(error).__name__])[0]


def translate(error: psycopg.Error, name: str) -> QueueError:
    """Convert a driver error to a callboard error that names the database and the remedy."""
    import psycopg  # noqa: PLC0415 - loaded when a database is used

    text = first_line(error)
    code = error.sqlstate or (_FULL if any(words in str(error).lower() for words in _REFUSED) else "")
    what = f"job store {name}"
    if code in _CLASHES:
        return Clash(f"{what}: conflict with another transaction ({text})", cause=error)
    if code in _GONE:
        return StoreReset(f"{what}: its tables are gone or have changed ({text})", cause=error)
    if code in _BAD_VALUES or (not code and isinstance(error, psycopg.DataError)):
        return InvalidArgument(f"{what}: a value can't be stored ({text})", cause=error)
    if code == "55P03":
        return lock_timeout(StoreUnavailable(f"{what}: {_MEANS[code]} ({text})", cause=error))
    away = code[:2] in {"08", "53", "57", "58"} or (not code and is_lost(error))
    if code in _MEANS or away:
        return StoreUnavailable(f"{what}: {_MEANS.get(code, 'it can not be reached')} ({text})", cause=error)
    if code == "42501":
        text += "; grant it, or run `callboard migrate` as the tables' owner"
    return StoreError(f"{what}: {text}", cause=error)
