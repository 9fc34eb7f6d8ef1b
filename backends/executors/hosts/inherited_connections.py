"""What the app left open when it was imported: worker processes of one fork server must not share it.

Two processes on one connection get each other's replies, and on one open file each moves the other's position. So
before forking, the fork server closes the connections of known libraries in a way that lets each worker process
reconnect on demand. If anything else remains, it spawns them instead.
"""

from __future__ import annotations

import gc
import os
import socket
import stat
import sys
from contextlib import closing, suppress
from typing import TYPE_CHECKING, Any, Final

from callboard.backends import forks
from callboard.backends.executors.runs.django_db import configured_database
from callboard.backends.executors.runs.error_records import in_a_line

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    Close = Callable[[Any], None]

_SQLITE_MAGIC: Final = b"SQLite format 3\0"
_NAMED_MAX: Final = 20


class Inherited:
    """The connections that the app's import left open in this process."""

    def __init__(self) -> None:
        self._to_reopen: list[Callable[[], None]] = []
        self._unclosed: set[str] = set()
        self._cut: set[int] = set()

    def close(self, own: Iterable[int], *, has_programs: bool) -> list[str]:
        """Close the connections of known libraries. The fork server calls this after importing the app.

        Args:
            own: Descriptors of the executor itself.
            has_programs: The import has left a subprocess running.

        Returns:
            The addresses, files and programs that forked processes would still share.
        """
        numbers = _descriptors() - {0, 1, 2, *own}
        is_any_open = any(_peer_of(number) or _file_of(number) or _is_sqlite(number) for number in numbers)
        if not (is_any_open or has_programs):
            return []
        forks.let_go()
        if (django_db := configured_database()) is not None:
            django_db.connections.close_all()
        gc.collect()  # it was off during the import, and garbage may hold a descriptor
        self._close_known()
        names = (_peer_of(number) or _file_of(number) for number in numbers - self._cut)
        return sorted({*filter(None, names), *self._unclosed})[:_NAMED_MAX]

    def reopen(self) -> None:
        """Reconnect, before a process's first job, connections that can't do so themselves. Raises driver errors."""
        for reopen in self._to_reopen:
            reopen()

    def _close_known(self) -> None:
        """Close known objects in the closers' order: sessions before their pools, pools before their connections."""
        closers = {kind: (rank, close) for rank, (kind, close) in enumerate(self._closers())}
        of_kind: dict[type, tuple[int, Close] | None] = {}
        found: list[tuple[int, Close, Any]] = []
        for thing in gc.get_objects():
            kind = type(thing)
            if kind not in of_kind:
                of_kind[kind] = next((closers[base] for base in kind.__mro__ if base in closers), None)
            closer = of_kind[kind]
            if closer is not None:
                found.append((*closer, thing))
        for _, close, thing in sorted(found, key=lambda entry: entry[0]):
            try:
                close(thing)
            except Exception as error:  # noqa: BLE001 - drivers raise what they like; what stays open is reported
                sys.stderr.write(f"{type(thing).__name__} could not be closed after the import: {in_a_line(error)}\n")

    def _closers(self) -> Iterator[tuple[type, Close]]:
        """Yield the classes of loaded libraries, each with a function that closes an instance but keeps it reusable."""
        if (orm := sys.modules.get("sqlalchemy.orm")) is not None:
            yield orm.Session, _end_session
        if (sqlalchemy := sys.modules.get("sqlalchemy.engine")) is not None:
            yield sqlalchemy.Connection, _invalidate
            yield sqlalchemy.Engine, _dispose
        if (http := sys.modules.get("http.client")) is not None:  # requests, urllib3 and botocore use it
            yield http.HTTPConnection, lambda connection: connection.close()
        if (httpcore := sys.modules.get("httpcore")) is not None:
            yield httpcore.ConnectionPool, lambda pool: pool.close()
        if (redis := sys.modules.get("redis.connection")) is not None:
            yield redis.AbstractConnection, lambda connection: connection.disconnect()
        if (pymysql := sys.modules.get("pymysql.connections")) is not None:
            yield pymysql.Connection, self._close_pymysql
        if (psycopg := sys.modules.get("psycopg")) is not None:
            yield psycopg.Connection, self._cut_psycopg
        if (sqlite3 := sys.modules.get("sqlite3")) is not None:
            yield sqlite3.Connection, self._name_sqlite
        if (subprocess := sys.modules.get("subprocess")) is not None:
            yield subprocess.Popen, self._name_program

    def _close_pymysql(self, connection: Any) -> None:
        if connection.open:
            connection.close()
            self._to_reopen.append(connection.connect)

    def _cut_psycopg(self, connection: Any) -> None:
        """Shut down only the socket, because a closed psycopg connection can't be reused."""
        if not connection.closed:
            self._cut.add(connection.fileno())
            with closing(socket.socket(fileno=os.dup(connection.fileno()))) as copy:
                copy.shutdown(socket.SHUT_RDWR)
            self._to_reopen.append(lambda: _reset_psycopg(connection))

    def _name_sqlite(self, connection: Any) -> None:
        if type(connection).__module__.startswith("callboard."):
            return  # they are closed at each fork
        with suppress(sys.modules["sqlite3"].Error):  # such as that it is closed
            self._unclosed |= {file for _, _, file in connection.execute("PRAGMA database_list") if file}

    def _name_program(self, program: Any) -> None:
        """Name a program whose answers are read from a pipe."""
        if program.stdin and program.stdout and not program.stdin.closed and program.poll() is None:
            self._unclosed.add(f"the pipes of process {program.pid}")


def _descriptors() -> set[int]:
    with os.scandir("/proc/self/fd") as entries:
        return {int(entry.name) for entry in entries}


def _file_of(number: int) -> str:
    """Return the path of a file that is read from its position. Empty for other descriptors.

    A log is only written or appended to, and a mapped file is read by address. A lock is kept to be shared: a spawned
    process could not take it again. SQLite, which maps or locks its files, is found by its connections.
    """
    with suppress(OSError):
        if not stat.S_ISREG((status := os.fstat(number)).st_mode):
            return ""
        info = _read(f"/proc/self/fdinfo/{number}")
        flags = int(info.partition("flags:")[2].split()[0], 8)
        path = os.readlink(f"/proc/self/fd/{number}")  # noqa: PTH115 - pathlib is slow to import
        is_log = flags & (os.O_WRONLY | os.O_APPEND)
        is_mapped = f" {status.st_ino} " in _read("/proc/self/maps")
        is_sqlite = _is_sqlite(number) or path.endswith(("-wal", "-shm"))
        return "" if is_log or is_mapped or is_sqlite or "lock:" in info else path
    return ""


def _read(path: str) -> str:
    with open(path, encoding="utf-8", errors="replace") as file:  # noqa: PTH123 - as above
        return file.read()


def _is_sqlite(number: int) -> bool:
    with suppress(OSError):
        return stat.S_ISREG(os.fstat(number).st_mode) and os.pread(number, len(_SQLITE_MAGIC), 0) == _SQLITE_MAGIC
    return False


def _peer_of(number: int) -> str:
    """Return a stream socket's peer address as text. Empty for other descriptors and for socket pairs."""
    with suppress(OSError):
        if not stat.S_ISSOCK(os.fstat(number).st_mode):
            return ""
        with closing(socket.socket(fileno=os.dup(number))) as copy:
            if copy.type != socket.SOCK_STREAM:  # datagrams arrive whole, whoever sends them
                return ""
            address: Any = copy.getpeername()
        if isinstance(address, tuple):
            host, port = address[:2]
            return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
        return os.fsdecode(address).replace("\0", "@", 1)
    return ""


def _end_session(session: Any) -> None:
    if session.in_transaction():
        session.rollback()


def _invalidate(connection: Any) -> None:
    """Invalidate a SQLAlchemy connection, so that it reconnects on its next use."""
    if not connection.closed and not connection.invalidated:
        if connection.in_transaction():
            connection.rollback()
        connection.invalidate()


def _dispose(engine: Any) -> None:
    database = str(engine.url.database or ":memory:") + str(engine.url.query)
    if engine.dialect.name == "sqlite" and (":memory:" in database or "'memory'" in database):
        return  # its tables are in this process's memory, of which each worker process has a copy
    engine.dispose(close=not engine.dialect.is_async)  # connections of a loop that has ended can only be dropped


def _reset_psycopg(connection: Any) -> None:
    """Connect again with the same parameters; what was prepared on the server is gone, and has to be forgotten here."""
    connection.pgconn.reset()
    connection.execute("DEALLOCATE ALL")
    if not connection.autocommit:
        connection.rollback()
