"""The app version of each node: one entry per start of a node that knows its version, sorted by start time.

They outlast the week of the audit log, so a restart after a quiet month does not count as a deploy.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from callboard.core.codec import decode, encode
from callboard.core.errors import CodecError
from callboard.core.kv.values import ByIds, Change, Drop, InList, Put
from callboard.core.monitoring.changes import record_start

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

    from callboard.core.kv.store import KvStore
    from callboard.core.kv.values import KvEntry

VERSION: Final = "version"
VERSION_MAX: Final = 100
"""The maximum length of a version, in characters."""
ENDED_MAX: Final = 200
"""The number of stopped nodes, the most recent, whose entries are retained."""
_READ_MAX: Final = 5_000
_DATA_MAX_BYTES: Final = 4 << 10


class Started(NamedTuple):
    """A node, and the version of its app."""

    boot_id: str
    node: str
    program: str
    version: str


def replaced(new: Started, known: Sequence[Started], live: Collection[str]) -> str | None:
    """Return the version that a starting node replaces: empty for its app's first node, None if nothing changes.

    Args:
        new: The node that starts.
        known: The nodes that started earlier, newest last.
        live: The boot ids of the live nodes.
    """
    same_app = [one for one in reversed(known) if one.program == new.program]
    if not same_app:
        return ""
    namesake = [one for one in same_app if one.node == new.node]
    # With no earlier node of this name, it may replace the last one started or any that is still live.
    before = namesake[:1] or [same_app[0], *(one for one in same_app if one.boot_id in live)]
    return next((one.version for one in before if one.version != new.version), None)


def record_version(store: KvStore, new: Started, live: Collection[str]) -> None:
    """Record a node's version, and the deploy if it is one. `live` has boot ids. Raises the store's errors."""
    (entries,) = store.read_entries([InList(VERSION, limit=_READ_MAX)]).entries
    ended = [Drop(VERSION, entry.id) for entry in entries if entry.id not in live]
    put = Put(VERSION, new.boot_id, encode(new[1:], max_bytes=_DATA_MAX_BYTES), from_now=True)
    store.apply_changes([Change([put, *ended[:-ENDED_MAX]])])
    record_start(store, new.program, new.node, new.version, replaced(new, _started(entries), live))


def versions_of(store: KvStore, boot_ids: Sequence[str]) -> dict[str, Started]:
    """Return the versions of those of these nodes that reported one, by boot id."""
    return (
        {one.boot_id: one for one in _started(*store.read_entries([ByIds(VERSION, boot_ids)]).entries)}
        if boot_ids
        else {}
    )


def _started(entries: Iterable[KvEntry]) -> list[Started]:
    """Decode entries, skipping unreadable ones. Those nodes' versions are unknown."""
    found: list[Started] = []
    for entry in entries:
        with suppress(CodecError):
            match decode(entry.data, max_bytes=_DATA_MAX_BYTES):
                case [str(node), str(program), str(version), *_]:
                    found.append(Started(entry.id, node, program, version))
                case _:
                    pass
    return found
