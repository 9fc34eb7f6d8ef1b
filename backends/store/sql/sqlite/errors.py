"""Translation of SQLite's errors, including finding the process that holds the write lock."""

from __future__ import annotations

import os
import sqlite3
from contextlib import suppress
from pathlib import Path
from typing import Final

from callboard.core.errors import QueueError, StoreError, StoreReset, StoreUnavailable

_WAL_WRITE: Final = 120
"""SQLite locks this byte of FILE-shm while a transaction writes (WAL mode)."""
_RESERVED: Final = 0x4000_0001
"""In other modes it locks this byte of the file itself. An exclusive lock starts one byte earlier."""
_BUSY: Final = frozenset({sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED, sqlite3.SQLITE_PROTOCOL})
_LOCKED: Final = "look for one that was stopped inside a transaction"
_LOCKED_HERE: Final = (
    "locked for too long by a transaction that this program has open itself; commit it first, or push within it: "
    "push(..., connection=...)"
)
_OUTDATED: Final = (
    "the transaction had read before others wrote, so it can't write any more; begin it with BEGIN IMMEDIATE (Django: "
    '"OPTIONS": {"transaction_mode": "IMMEDIATE"}), or push before it reads'
)
_MEANS: Final = {
    sqlite3.SQLITE_FULL: "the disk (or the file's limit) is full, nothing was written; free some space",
    sqlite3.SQLITE_READONLY: "the file or its directory is read-only for this user; "
    "give the user write access to both (SQLite writes two files beside it)",
    sqlite3.SQLITE_CANTOPEN: "the file can't be opened; check that its directory exists and that this user may write "
    "to it",
    sqlite3.SQLITE_PERM: "this user may not open the file",
    sqlite3.SQLITE_AUTH: "this user may not open the file",
    sqlite3.SQLITE_IOERR: "reading or writing the file failed; check the disk and the limit of file sizes",
    sqlite3.SQLITE_NOLFS: "the file is too large for this system",
    sqlite3.SQLITE_NOMEM: "no memory is left",
}
_BEYOND: Final = (
    "a number in it is beyond all that callboard writes: another program changed it, or the disk is "
    "failing; restore the file from a copy: "
)
_BROKEN: Final = {
    sqlite3.SQLITE_CORRUPT: "the file is corrupt; restore it from a copy, or `sqlite3 FILE .recover` into a new one",
    sqlite3.SQLITE_NOTADB: "the file is not a SQLite database; give another path",
    sqlite3.SQLITE_FORMAT: "the file is not a SQLite database that this version reads",
}


def writer_of(path: str) -> int | None:
    """Return the pid of the file's writer, or None if there is none or it is hidden, as in another container.

    The file is not opened, because closing it would release all of this process's locks on it.
    """
    bytes_of: dict[str, tuple[int, ...]] = {}
    with suppress(OSError):
        # By inode alone: some file systems (btrfs, overlayfs) show another device there than stat does.
        bytes_of[str(Path(path).stat().st_ino)] = (_RESERVED, _RESERVED - 1)
        bytes_of[str(Path(f"{path}-shm").stat().st_ino)] = (_WAL_WRITE,)
    try:
        locks = Path("/proc/locks").read_text(encoding="ascii")
    except OSError:
        return None
    for line in locks.splitlines():
        match line.split():  # 1: POSIX  ADVISORY  WRITE 4711 08:01:131073 120 120
            case [_, "POSIX", _, "WRITE", pid, place, first, _] if int(first) in bytes_of.get(place.split(":")[-1], ()):
                return int(pid) if int(pid) > 0 else None
            case _:
                pass
    return None


def primary_code(error: sqlite3.Error) -> int:
    """Return SQLite's primary result code, or 0 if the Python module itself raised the error."""
    code: int = getattr(error, "sqlite_errorcode", 0) or 0
    return code & 0xFF


def is_busy(error: sqlite3.Error) -> bool:
    """Return True if another connection holds a lock and a retry may succeed."""
    return primary_code(error) in _BUSY and not _is_outdated(error)


def lacks_tables(error: sqlite3.Error) -> bool:
    """Return True if a table or column is missing."""
    return "no such table" in str(error) or "no such column" in str(error)


def _is_outdated(error: sqlite3.Error) -> bool:
    """Return True if the transaction's snapshot is stale, so that it can never write."""
    return getattr(error, "sqlite_errorcode", 0) == sqlite3.SQLITE_BUSY_SNAPSHOT


def translate(error: sqlite3.Error, path: str) -> QueueError:
    """Convert an error to StoreUnavailable, StoreReset or StoreError, naming the file and the remedy."""
    code = primary_code(error)
    what = f"job store {path}"
    if getattr(error, "sqlite_errorcode", 0) == sqlite3.SQLITE_READONLY_DBMOVED:
        return StoreReset(f"{what}: the file was moved, deleted or replaced; start the node again", cause=error)
    if code in _BUSY:
        return StoreUnavailable(f"{what}: {_OUTDATED if _is_outdated(error) else _locked(path)}", cause=error)
    if code in _MEANS:
        return StoreUnavailable(f"{what}: {_MEANS[code]} ({error})", cause=error)
    if code in _BROKEN:
        return StoreError(f"{what}: {_BROKEN[code]} ({error})", cause=error)
    if lacks_tables(error):
        return StoreReset(f"{what}: its tables are gone or have changed ({error})", cause=error)
    beyond = _BEYOND if "cannot store REAL value in INTEGER column" in str(error) else ""
    return StoreError(f"{what}: {beyond}{error}", cause=error)


def _locked(path: str) -> str:
    """Describe the lock holder, as far as it is known."""
    writer = writer_of(path)
    if writer == os.getpid():
        return _LOCKED_HERE
    return f"locked by another process{f' ({writer})' if writer else ''} for too long; {_LOCKED}"
