"""Ownership of result files, so that a copy of a store does not delete its original's.

A backup has all of its original's data, so two things outside it tell them apart.

- The address. A file's name begins with a digest of the address of the store that wrote it. One entry lists the
  addresses that have adopted all files.
- The marker, a small file that the leader keeps replacing. An entry for each address names it. If that file is gone,
  another store with this address has replaced it, and this one deletes nothing.
"""

from __future__ import annotations

from hashlib import sha256
from typing import TYPE_CHECKING, Final, Protocol

from callboard.core.execution.result import is_name
from callboard.core.kv.compare_and_set import decide_and_write
from callboard.core.kv.values import ABSENT, ByIds, Change, Drop, Expect, Put

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import Found, KvEntry

FILE_OWNERS: Final = "file_owners"
OWNERS_MAX: Final = 100
FOREIGN: Final = (
    "some result files were written under another store address, or this store was restored from a "
    "backup, so another store may need them; if no other store uses this folder's files, run "
    "`callboard adopt-files` with this address"
)
_ID: Final = "all"
_QUERY: Final = ByIds(FILE_OWNERS, (_ID,))
_ADOPTED: Final = 1
"""The position of a marker's entry if its file may be missing."""
_HAS_OWNER: Final = "f11e01"
"""The start of each owner. A file without it has a wholly random name, and no owner."""


class ResultFiles(Protocol):
    """The storage that CALLBOARD_RESULTS names. File names are 32 hex digits. Each method may raise Unavailable."""

    owner: str
    """See `owner_at`."""

    def new_name(self) -> str:
        """Return a file name that begins with `owner`, and is unique across all stores."""
        ...

    def write(self, name: str, data: bytes) -> None:
        """Write a file durably."""

    def read(self, name: str, max_bytes: int) -> bytes | None:
        """Return up to `max_bytes` of a file, or None if it does not exist."""
        ...

    def remove(self, name: str) -> None:
        """Delete a file if it exists."""


def owner_at(location: str) -> str:
    """Return the hex digits that begin the names of the files of the store at this location."""
    return _HAS_OWNER + sha256(location.encode("utf-8", "surrogatepass")).hexdigest()[:8]


def put_owners(owners: Sequence[str]) -> Put:
    """Return the write after which only these owners may delete files that they did not write."""
    return Put(FILE_OWNERS, _ID, " ".join(owners[-OWNERS_MAX:]).encode())


def foreign_files(store: KvStore, files: ResultFiles, names: Sequence[str]) -> list[str]:
    """Return the files that this store must not delete."""
    if names and _is_superseded(store, files, _marker(store, files)):
        return list(names)
    others = [name for name in names if not name.startswith(files.owner)]
    if not others:
        return []
    (entries,) = store.read_entries([_QUERY]).entries
    if not entries:
        return [name for name in others if name.startswith(_HAS_OWNER)]
    return [] if files.owner in _words_in(entries) else others


def adopt_files(store: KvStore, owner: str) -> None:
    """Let an owner delete all files that the store refers to."""

    def decide(found: Found) -> tuple[Change, None]:
        entries, markers = found.entries
        owners = [*(other for other in _words_in(entries) if other != owner), owner]
        return Change(
            [put_owners(owners), *(Put(FILE_OWNERS, owner, one.data, position=_ADOPTED) for one in markers)],
            [_unchanged(_ID, entries), _unchanged(owner, markers)],
        ), None

    decide_and_write(store, [_QUERY, ByIds(FILE_OWNERS, (owner,))], decide, "the owners of result files", durable=True)


def renew_marker(store: KvStore, files: ResultFiles, *, in_use: bool) -> None:
    """Replace the marker, which supersedes all earlier backups. A store without files only removes it."""
    marker = _marker(store, files)
    if _is_superseded(store, files, marker) if in_use else not marker:
        return
    new = [files.new_name()] if in_use else []
    for name in new:
        files.write(name, b"marker")
    write = Put(FILE_OWNERS, files.owner, new[0].encode()) if new else Drop(FILE_OWNERS, files.owner)
    (done,) = store.apply_changes([Change([write], [_unchanged(files.owner, marker)])], durable=True).done
    for name in filter(is_name, _words_in(marker) if done else new):
        files.remove(name)


def _marker(store: KvStore, files: ResultFiles) -> Sequence[KvEntry]:
    return store.read_entries([ByIds(FILE_OWNERS, (files.owner,))]).entries[0]


def _is_superseded(store: KvStore, files: ResultFiles, marker: Sequence[KvEntry]) -> bool:
    if not marker or marker[0].position == _ADOPTED:
        return False
    is_missing = all(files.read(name, 1) is None for name in filter(is_name, _words_in(marker)))
    return is_missing and _marker(store, files) == marker  # else this store's own leader has just replaced it


def _unchanged(entry_id: str, found: Sequence[KvEntry]) -> Expect:
    return Expect(FILE_OWNERS, entry_id, found[0].version if found else ABSENT)


def _words_in(entries: Sequence[KvEntry]) -> list[str]:
    return [word for entry in entries for word in entry.data.decode("ascii", "replace").split()]
