"""The steps of `callboard copy`, the same for every pair of stores. See docs/internals/storage.md."""

from __future__ import annotations

import secrets
from collections import Counter
from hashlib import blake2b
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol, cast

import msgspec

from callboard.backends.store.sql.columns import new_version
from callboard.backends.store.sql.expiries import EXPIRES
from callboard.core.cluster import broadcasts, counters, leases
from callboard.core.errors import Conflict, StoreError
from callboard.core.execution.file_owners import FILE_OWNERS, put_owners
from callboard.core.kv.kinds import REQUEST, STATE, STATUS
from callboard.core.kv.values import KvEntry
from callboard.core.records import JobState
from callboard.core.scheduling.debounce import DEBOUNCE

from .ledger import WRITE_MAX_BYTES, WRITE_MAX_ENTRIES
from .records import StoredBatch, StoredEntry
from .run import Pulse, refuse_live_nodes
from .sql import KIND as MIGRATION

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

    from .records import FeedRecord, StoredKey, StoredQueue, StoredSession, StoreHead
    from .run import Bar

NOT_COPIED: Final = frozenset(
    {
        EXPIRES,
        counters.KIND,
        FILE_OWNERS,
        MIGRATION,
        broadcasts.MESSAGE,
        leases.TERM,
        leases.LOCK,
        leases.MEMBER,
        STATUS,
        REQUEST,
    }
)
"""The kinds of entries that are written afresh for the target (the first three), or that end with their processes."""
NEVER_REPLACED: Final = (STATE, DEBOUNCE)
"""The kinds of entries that make a target count as used, even without jobs."""


class CopiedStore(Protocol):
    """A source or target. Readers keep one page in memory. Writers raise Conflict if another copy has locked it."""

    name: str

    def head(self) -> StoreHead:
        """Read the store's identity and fencing numbers."""
        ...

    def record_count(self) -> int:
        """Count the batches and entries, for a progress bar."""
        ...

    def cluster_entries(self) -> Sequence[StoredEntry]:
        """Read the cluster's permanent entries."""
        ...

    def sessions(self) -> Iterable[StoredSession]:
        """Read the sessions that have not ended."""
        ...

    def batches(self) -> Iterable[StoredBatch]:
        """Read the batches that have a range."""
        ...

    def queues(self) -> Iterable[StoredQueue]:
        """Read the queues."""
        ...

    def unique_keys(self) -> Iterable[StoredKey]:
        """Read the unique keys."""
        ...

    def feed(self) -> Iterable[FeedRecord]:
        """Read the change feed."""
        ...

    def entries(self) -> Iterable[StoredEntry]:
        """Read the entries of all kinds but NOT_COPIED."""
        ...

    def lock(self) -> bool:
        """Mark the store as half copied, and remove all but its fencing numbers. Return False instead if it is used."""
        ...

    def write_sessions(self, sessions: Sequence[StoredSession]) -> None:
        """Add sessions."""

    def write_batches(self, batches: Sequence[StoredBatch]) -> None:
        """Add batches, after the sessions."""

    def write_queues(self, queues: Sequence[StoredQueue]) -> None:
        """Add queues, after the batches."""

    def write_unique_keys(self, keys: Sequence[StoredKey]) -> None:
        """Add unique keys, after the batches."""

    def write_feed(self, records: Sequence[FeedRecord]) -> None:
        """Add records to the change feed."""

    def write_entries(self, entries: Sequence[StoredEntry]) -> None:
        """Add entries."""

    def unlock(self, epoch: int, assignment: int, entries: Sequence[StoredEntry]) -> None:
        """Set the fencing numbers, replace these entries, and open the store to a leader of any cluster backend."""

    def close(self) -> None:
        """Close its connection."""


class Summary:
    """The totals of one pass over a store.

    Attributes:
        checksums: By part, the sum of its records' hashes, which does not depend on their order.
        jobs: Job counts by state.
        entries: Entry counts by kind.
    """

    def __init__(self) -> None:
        self.checksums = Counter[str]()
        self.jobs = Counter[JobState]()
        self.entries = Counter[str]()

    def add(self, part: str, record: object) -> int:
        """Count a record, and return its size in bytes."""
        data = msgspec.msgpack.encode(record)
        self.checksums[part] += int.from_bytes(blake2b(data, digest_size=16).digest())
        if isinstance(record, StoredBatch):
            for one in record.ranges:
                self.jobs[one.state] += one.jobs
        elif isinstance(record, StoredEntry):
            self.entries[record.kind] += 1
        return len(data)

    def differences(self, other: Summary) -> str:
        """Name the parts that differ."""
        parts = self.checksums | other.checksums
        return ", ".join(part for part in parts if self.checksums[part] != other.checksums[part])


class _Part(NamedTuple):
    read: Callable[[], Iterable[tuple[Any, ...]]]
    write: Callable[[Sequence[Any]], None]


class _Watched(NamedTuple):
    name: str
    store: CopiedStore

    def pulses(self) -> Mapping[str, Pulse]:
        return {
            str(session.number): Pulse(f"node {session.info.node}", session.counter, session.ttl_ms / 1000)
            for session in self.store.sessions()
        }


def refuse_running(store: CopiedStore, report: Callable[[str], None]) -> None:
    """Raise Conflict if a node uses the store."""
    refuse_live_nodes([_Watched(store.name, store)], report, "copy")


def copy_store(source: CopiedStore, target: CopiedStore, bar: Bar) -> Summary:
    """Copy a store, which is only read. The target is unusable until the copy is verified.

    Raises:
        Conflict: The target is used, or the source changed meanwhile.
        StoreError: The source has unreadable data, or the target does not hold what was written.
    """
    if source.head().store_id == target.head().store_id:
        raise Conflict(f"job store {target.name}: it is the source itself, or a backup of it; name an empty store")
    if not target.lock():
        raise Conflict(
            f"job store {target.name}: it has jobs or entities' state; name an empty store. Nothing was changed"
        )
    copied = _read_all(source, bar, "copying", target)
    stored = _read_all(target, bar, "verifying the copy")
    if parts := copied.differences(_read_all(source, bar, "checking that the source is unchanged")):
        raise Conflict(
            f"job store {source.name}: its {parts} changed during the copy; stop all nodes, and all "
            "programs that push or send, and run `callboard copy` again"
        )
    if parts := copied.differences(stored):
        raise StoreError(
            f"job store {target.name}: its {parts} differ from what was written, so it stays locked; "
            "check its server's log, and run `callboard copy` again"
        )
    heads = source.head(), target.head()
    target.unlock(
        max(head.epoch for head in heads),
        max(head.assignment for head in heads),
        _own_entries([*source.cluster_entries(), *target.cluster_entries()]),
    )
    return copied


def taken_over(name: str) -> Conflict:
    """Return the error for a target that this copy no longer holds."""
    return Conflict(
        f"job store {name}: another `callboard copy` has begun there, or it has lost writes; run one copy at a time"
    )


def unreadable(name: str, what: str, error: Exception) -> StoreError:
    """Return the error for malformed data. It quotes none, since that may be a user's."""
    return StoreError(
        f"job store {name}: {what} can't be read ({type(error).__name__}): another program wrote it, or "
        "the disk is failing; remove it, and run `callboard copy` again",
        cause=error,
    )


def _parts(store: CopiedStore) -> dict[str, _Part]:
    return {
        "sessions": _Part(store.sessions, store.write_sessions),
        "jobs": _Part(store.batches, store.write_batches),
        "queues": _Part(store.queues, store.write_queues),
        "unique keys": _Part(store.unique_keys, store.write_unique_keys),
        "change feed records": _Part(store.feed, store.write_feed),
        "entries": _Part(store.entries, store.write_entries),
    }


def _read_all(store: CopiedStore, bar: Bar, label: str, target: CopiedStore | None = None) -> Summary:
    summary = Summary()
    with bar(label, store.record_count()) as advance:
        for name, part in _parts(store).items():
            for page in _pages(store.name, name, part.read(), summary):
                if target is not None:
                    _parts(target)[name].write(page)
                advance(len(page))
    return summary


def _pages(store: str, part: str, records: Iterable[tuple[Any, ...]], summary: Summary) -> Iterator[list[object]]:
    """Count records, and group them for writing."""
    page: list[object] = []
    size_bytes = 0
    for record in records:
        try:
            size_bytes += summary.add(part, record)
        except UnicodeError as error:
            raise unreadable(store, f"{record[:2]!a} among its {part}", error) from error
        page.append(record)
        if size_bytes >= WRITE_MAX_BYTES or len(page) >= WRITE_MAX_ENTRIES:
            yield page
            page, size_bytes = [], 0
    if page:
        yield page


def _own_entries(of_clusters: Sequence[StoredEntry]) -> list[StoredEntry]:
    """Return the entries of a new cluster that continues both stores' numbers, and that owns no result files."""

    def last(counter: str) -> int:
        return max(
            (counters.counter_of(KvEntry(entry.id, *entry[2:])).last for entry in of_clusters if entry.id == counter),
            default=0,
        )

    puts = [*counters.first_entries(secrets.token_hex(16), last(counters.TERMS), last(counters.LOCKS)), put_owners(())]
    return [
        StoredEntry(put.id, put.kind, new_version(), put.list_name, put.position, cast("bytes", put.data))
        for put in puts
    ]
