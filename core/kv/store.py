"""The two store operations on key-value entries, and the store's time, which every read returns."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

from callboard.core.kv.values import ByIds, KvEntry, Scan
from callboard.core.storage.job_states import in_parts

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from callboard.core.kv.values import Ask, Change, Found, WriteResult
    from callboard.core.records import Epoch


class KvStore(Protocol):
    """Key-value access, one transaction per call. With an epoch, a call is fenced and may raise StaleEpoch."""

    def read_entries(
        self, asks: Sequence[Ask], epoch: Epoch | None = None, *, feed_max: int = 0, lengths_of: str = ""
    ) -> Found:
        """Read one snapshot in one round trip, optionally with the change feed's head and one kind's list lengths."""
        ...

    def apply_changes(
        self, changes: Sequence[Change], epoch: Epoch | None = None, *, durable: bool = False
    ) -> WriteResult:
        """Apply the changes whose conditions hold. Writing only entries takes at most two round trips.

        All conditions refer to the state before the transaction. Of two writes to one entry the later wins; of two
        moves of one job, the first.

        Args:
            changes: The changes. One call may push jobs or move jobs, but not both.
            epoch: The leader's epoch.
            durable: Return only when the changes are on disk, as a push does.

        Raises:
            InvalidArgument: A name, position or event is not allowed. Nothing was written.
            QueueFull: The jobs don't fit. Nothing was written.
            Conflict: Jobs that must be `fresh` already exist. Nothing was written.
        """
        ...


class StoreTime(KvStore, Protocol):
    """Access to the store's clock through an empty read."""

    def store_now_ms(self) -> int:
        """Return the store's time in milliseconds since 1970. A single-machine store ignores wall-clock jumps."""
        return self.read_entries(()).now_ms


def scan(store: KvStore, kind: str, page: int, prefix: str = "") -> Iterator[tuple[KvEntry, ...]]:
    """Yield the pages of a whole `Scan`."""
    ask = Scan(kind, page, None, prefix)
    while True:
        found = store.read_entries([ask])
        yield found.entries[0]
        if found.cursor is None:
            return
        ask = ask._replace(cursor=found.cursor)


def entries_by_id(store: KvStore, kind: str, ids: Sequence[str]) -> dict[str, KvEntry]:
    """Read any number of entries. Without ids, the store is not called."""
    return {entry.id: entry for part in in_parts(ids) for entry in store.read_entries([ByIds(kind, part)]).entries[0]}
