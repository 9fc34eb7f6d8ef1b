"""The errors of MariaDB and MySQL, translated."""

from __future__ import annotations

from typing import Final

from pymysql import err
from pymysql.constants import CR, ER

from callboard.backends.store.lock_waits import lock_timeout
from callboard.backends.store.sql.dialect import Clash
from callboard.core.errors import QueueError, StoreError, StoreReset, StoreUnavailable

_NO_PASSWORD: Final = 1698
_KILLED: Final = 1927
_SHUTDOWN: Final = 1053
_AFTER_GONE: Final = 4031  # the idle timeout of MySQL and newer MariaDB
_PASSWORD_EXPIRED: Final = (1820, 1862)
_OFFLINE: Final = 3032
_NOT_REPLICATED: Final = 3100
_TLS_REQUIRED: Final = 3159
_READ_ONLY: Final = (ER.OPTION_PREVENTS_STATEMENT, 1792, 1836)  # by read_only, transaction_read_only, innodb_read_only
_GONE: Final = frozenset(
    {
        0,
        CR.CR_CONN_HOST_ERROR,
        CR.CR_CONNECTION_ERROR,
        CR.CR_SERVER_GONE_ERROR,
        CR.CR_SERVER_LOST,
        CR.CR_SERVER_LOST_EXTENDED,
        CR.CR_UNKNOWN_HOST,
        CR.CR_COMMANDS_OUT_OF_SYNC,
        _KILLED,
        _SHUTDOWN,
        _AFTER_GONE,
    }
)
_INCONCLUSIVE: Final = frozenset(
    {
        ER.UNKNOWN_ERROR,
        ER.ERROR_DURING_COMMIT,
        ER.QUERY_INTERRUPTED,
        ER.ABORTING_CONNECTION,
        ER.NEW_ABORTING_CONNECTION,
        ER.NET_READ_ERROR,
        ER.NET_READ_INTERRUPTED,
        ER.NET_ERROR_ON_WRITE,
        ER.NET_WRITE_INTERRUPTED,
    }
)
_OF_CLIENTS: Final = range(2000, 3000)
_OF_PROXIES: Final = range(9000, 10_000)
_CONFLICTS: Final = frozenset(
    {
        ER.LOCK_DEADLOCK,
        ER.LOCK_WAIT_TIMEOUT,
        ER.CHECKREAD,
        ER.DUP_ENTRY,  # the last: a lost race for a key
    }
)
_MEANS: Final = {
    **dict.fromkeys(
        (ER.ACCESS_DENIED_ERROR, _NO_PASSWORD),
        "user and password are not accepted; check them and ssl_mode in the address, and that this host may log in",
    ),
    ER.DBACCESS_DENIED_ERROR: "this user may not use the database; grant it SELECT, INSERT, UPDATE, DELETE there",
    ER.BAD_DB_ERROR: "there is no such database; create it",
    ER.CON_COUNT_ERROR: "the server has no connection left; raise max_connections or start fewer programs",
    ER.TOO_MANY_USER_CONNECTIONS: "this user has too many connections; raise the limit or start fewer programs",
    ER.USER_LIMIT_REACHED: "this user's limit is reached; raise it",
    ER.HOST_IS_BLOCKED: "the server blocks this host after failed attempts; an administrator runs FLUSH HOSTS",
    ER.HOST_NOT_PRIVILEGED: "the server accepts no logins from this host",
    ER.DISK_FULL: "the server's disk is full, nothing was written; free some space",
    ER.RECORD_FILE_FULL: "a table or its tablespace is full, nothing was written; free some space",
    ER.ERROR_ON_WRITE: "the server can't write to its disk",
    ER.GET_ERRNO: "the server's storage engine failed",
    **dict.fromkeys(_READ_ONLY, "the server is read-only (a replica?); name the one that takes writes"),
    ER.OUTOFMEMORY: "the server has no memory left",
    ER.OUT_OF_RESOURCES: "the server has no memory left",
    ER.UNKNOWN_COM_ERROR: "the server is a member of a Galera cluster, and cut off from most of the others; it serves "
    "again once it is back",
    ER.QUERY_INTERRUPTED: "a statement took too long, or was cancelled on the server",
    **dict.fromkeys(
        (ER.UNKNOWN_COLLATION, ER.UNKNOWN_SYSTEM_VARIABLE),
        "the server lacks a feature of MariaDB or MySQL; use one of these two",
    ),
    **dict.fromkeys(_PASSWORD_EXPIRED, "this user's password has expired; set a new one"),
    _OFFLINE: "the server is in offline mode; wait, or name the one that takes writes",
    _NOT_REPLICATED: "the server could not replicate a commit; wait, or name the one that takes writes",
    _TLS_REQUIRED: "the server requires TLS; remove ssl_mode=disabled from the address",
    CR.CR_SSL_CONNECTION_ERROR: "no encrypted connection: the server offers none, or its certificate is not accepted",
}
_TIMES_OUT: Final = (1969, 3024)  # MariaDB's, MySQL's
_NOT_OURS: Final = frozenset({ER.NO_SUCH_TABLE, ER.BAD_FIELD_ERROR, ER.BAD_TABLE_ERROR, 1932, 4091})
DENIED: Final = frozenset(
    {
        ER.TABLEACCESS_DENIED_ERROR,
        ER.DBACCESS_DENIED_ERROR,
        ER.COLUMNACCESS_DENIED_ERROR,
        ER.SPECIFIC_ACCESS_DENIED_ERROR,
    }
)


def code_of(error: BaseException) -> int:
    """Return the error's code, or 0 if it has none."""
    code = error.args[0] if error.args else 0
    return code if isinstance(code, int) else 0


def is_gone(error: BaseException) -> bool:
    """Return True if the connection is lost and the last statement's outcome is unknown."""
    if isinstance(error, err.InterfaceError):
        return True
    if isinstance(error, err.MySQLError):
        return code_of(error) in _GONE or isinstance(error, err.InternalError)
    return isinstance(error, (OSError, EOFError))


def may_have_committed(error: BaseException) -> bool:
    """Return True unless this answer to a commit proves a rollback. A proxy that loses its server answers for it."""
    code = code_of(error)
    return is_gone(error) or code in _INCONCLUSIVE or code in _OF_CLIENTS or code in _OF_PROXIES


def is_refused(error: BaseException) -> bool:
    """Return True if the server rejected the user or password."""
    return code_of(error) in {ER.ACCESS_DENIED_ERROR, _NO_PASSWORD}


def is_elsewhere(error: BaseException) -> bool:
    """Return True if the server is read-only or partitioned. A new connection may reach the current primary."""
    return code_of(error) in {*_READ_ONLY, _NOT_REPLICATED, ER.UNKNOWN_COM_ERROR}


def translate(error: BaseException, name: str) -> QueueError:  # noqa: PLR0911 - one return per kind of error
    """Convert a driver error to Clash, StoreUnavailable, StoreReset or StoreError, with a remedy in the message."""
    code = code_of(error)
    what, text = f"job store {name}", str(error.args[-1] if error.args else error)
    if code in _CONFLICTS:
        clash = Clash(f"{what}: conflict with another transaction ({text})", cause=error)
        return lock_timeout(clash) if code == ER.LOCK_WAIT_TIMEOUT else clash
    if code in _MEANS:
        return StoreUnavailable(f"{what}: {_MEANS[code]} ({text})", cause=error)
    if code in _TIMES_OUT:
        return StoreUnavailable(f"{what}: a statement took too long ({text})", cause=error)
    if is_gone(error):
        return StoreUnavailable(f"{what}: can't be reached, or the connection was lost ({text})", cause=error)
    if code in _NOT_OURS:
        return StoreReset(f"{what}: its tables are gone or have changed ({text})", cause=error)
    if code in DENIED:
        return StoreError(f"{what}: the user's rights do not suffice ({text})", cause=error)
    if code == ER.NET_PACKET_TOO_LARGE:
        return StoreError(f"{what}: too much for one message; raise the server's max_allowed_packet", cause=error)
    return StoreError(f"{what}: {text} (error {code})", cause=error)
