"""A Redis store as the source or target of a copy."""

from __future__ import annotations

import secrets
from collections import Counter
from contextlib import contextmanager
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.store.redis.part import HALF_COPIED, SCHEMA, check_schema, pack_arguments
from callboard.backends.store.redis.sessions import pack_info, pack_pools, view
from callboard.core.cluster import counters
from callboard.core.errors import StoreUnavailable
from callboard.core.kv.values import ID_MAX, Put
from callboard.core.records import JobState

from .copying import NEVER_REPLACED, NOT_COPIED, taken_over, unreadable
from .ledger import UNREADABLE, WRITE_MAX_BYTES
from .records import FeedRecord, StoredEntry, StoredKey, StoredQueue, StoredSession, StoreHead
from .redis_batches import NEW_KEYS, NEW_KEYS_OF_A_QUEUE, batch_query, batch_record, write_batch
from .redis_keys import Commands, Keys, number, of_lua, text

if TYPE_CHECKING:
    from collections.abc import Callable, Generator, Iterable, Iterator, Sequence

    from .records import StoredBatch

_PAGE_BATCHES: Final = 500
_PAGE_VALUES: Final = 50
"""Small, because an entry or a change feed record can be a megabyte."""
_CLEARED: Final = frozenset({*NEW_KEYS, "queues", "sessions", "changed"})
_CLEARED_PREFIXES: Final = (*NEW_KEYS_OF_A_QUEUE, "q:", "s:", "hands:", "notes:")
_CLUSTER: Final = f"notes:{counters.KIND}"
_WRITES_MAX: Final = 1 << 40
"""A bound that no store's write count reaches. Larger versions of entries are the random ones of a SQL store."""


class CopiedRedis:
    """A `copying.CopiedStore` on Redis."""

    def __init__(self, url: str) -> None:
        """Create the client without connecting."""
        self._keys = Keys(url)
        self.name = self._keys.client.address.shown
        self._new_id = secrets.token_hex(16)
        self._last = Counter(writes=1)  # the counters of the store's row

    def head(self) -> StoreHead:
        store_id, schema, epoch, assignment = self._keys.ask("HMGET", "store", "id", "schema", "epoch", "hand")
        if store_id is None:
            raise StoreUnavailable(f"job store {self.name}: it does not exist; check the address")
        if number(schema) != HALF_COPIED:
            check_schema(self.name, number(schema))
        return StoreHead(text(store_id), number(schema) == HALF_COPIED, number(epoch), number(assignment))

    def record_count(self) -> int:
        return sum(self._keys.ask("HLEN", key) for key in ("packs", *(f"notes:{kind}" for kind in self._kinds())))

    def cluster_entries(self) -> list[StoredEntry]:
        return list(self._entries(counters.KIND))

    def sessions(self) -> Iterator[StoredSession]:
        for session in map(number, self._keys.ask("HVALS", "sessions")):
            info, counter, ttl_ms, pools = self._keys.ask("HMGET", f"s:{session}", "info", "counter", "ttl", "pools")
            found = view((session, info or b"", number(counter), 0, pools or b"", 0, 0, ()))
            yield StoredSession(session, found.info, found.counter, number(ttl_ms), [one.report for one in found.pools])

    def batches(self) -> Iterator[StoredBatch]:
        fields = self._keys.fields("packs", _PAGE_BATCHES)
        page: list[tuple[str, bytes]] = []
        while page := [*page, *islice(fields, _PAGE_BATCHES - len(page))]:
            queries = [self._decoded("packs", batch_query, *field) for field in page]
            replies = self._run("read", queries, WRITE_MAX_BYTES)
            for field, reply in zip(page, replies, strict=False):
                if (batch := self._decoded("packs", batch_record, *field, reply)).ranges:
                    yield batch
            del page[: len(replies)]

    def queues(self) -> Iterator[StoredQueue]:
        for name in self._keys.members("queues"):
            paused, aging_ms, depth, completed, cancelled = self._keys.ask(
                "HMGET", f"q:{name}", "paused", "aging", "depth", "completed", "cancelled"
            )
            yield StoredQueue(
                name,
                paused == b"1",
                aging_ms and number(aging_ms),
                depth and number(depth),
                number(completed),
                number(cancelled),
            )

    def unique_keys(self) -> Iterator[StoredKey]:
        return (self._decoded("keys", _unique_key, *field) for field in self._keys.fields("keys"))

    def feed(self) -> Iterator[FeedRecord]:
        for start in range(0, self._keys.ask("ZCARD", "told"), _PAGE_VALUES):
            for rank, data in enumerate(self._keys.ask("ZRANGE", "told", start, start + _PAGE_VALUES - 1), start):
                yield self._decoded("told", _feed_record, f"rank {rank}", data)

    def entries(self) -> Iterator[StoredEntry]:
        return (entry for kind in self._kinds() for entry in self._entries(kind))

    def lock(self) -> bool:
        writes = self._keys.ask("HGET", "store", "writes")
        if not self.head().half_copied and self._is_used():
            return False
        out = Commands(1)
        out.add(
            "HDEL",
            "store",
            "cluster",
            "backend",
            "term",
            "claimant",
            "owner",
            "waiting",
            "noted",
            "packed",
            "spared_completed",
            "spared_cancelled",
        )  # first, so that a full server accepts the script
        out.add("HSET", "store", "id", self._new_id, "schema", HALF_COPIED)
        if not self._run("write", "writes", writes, out.packed()):
            return False
        self._advance("writes", [number(writes)])
        for names in self._keys.names(""):
            with self._writing() as out:
                for name in names:
                    if (name in _CLEARED or name.startswith(_CLEARED_PREFIXES)) and name != _CLUSTER:
                        out.then("UNLINK", name)
        return True

    def write_sessions(self, sessions: Sequence[StoredSession]) -> None:
        with self._writing() as out:
            for session, info, counter, ttl_ms, pools in sessions:
                out.add("HSET", "sessions", info.node, session)
                out.add(
                    "HSET",
                    f"s:{session}",
                    "node",
                    info.node,
                    "boot",
                    info.boot_id,
                    "info",
                    pack_info(info),
                    "ttl",
                    ttl_ms,
                    "counter",
                    counter,
                    "alone",
                    0,
                    "host",
                    info.host,
                    "pid",
                    info.pid,
                    "known",
                    "",
                    "heard",
                    0,
                    "pools",
                    pack_pools(pools),
                )
        self._advance("session", (one.number for one in sessions))

    def write_batches(self, batches: Sequence[StoredBatch]) -> None:
        with self._writing() as out:
            for batch in batches:
                write_batch(out, batch)
        self._advance("ref", (one.number for one in batches))

    def write_queues(self, queues: Sequence[StoredQueue]) -> None:
        with self._writing() as out:
            for queue in queues:
                out.add("SADD", "queues", queue.name)
                for field, value in {
                    "paused": int(queue.paused),
                    "aging": queue.aging_ms,
                    "depth": queue.max_depth,
                    "completed": queue.completed,
                    "cancelled": queue.cancelled,
                }.items():
                    if value is not None:
                        out.add("HSET", f"q:{queue.name}", field, value)

    def write_unique_keys(self, keys: Sequence[StoredKey]) -> None:
        batches = self._keys.beside("packs", (one.job_id for one in keys))
        with self._writing() as out:
            for key, job_id, until_ms in keys:
                batch = batches[job_id]  # a key that is held for a period outlives its job
                out.add("HSET", "keys", key, pack_arguments(until_ms, of_lua(batch)[0] if batch else 0, job_id))
                if until_ms:
                    out.add("ZADD", "keys:until", until_ms, key)

    def write_feed(self, records: Sequence[FeedRecord]) -> None:
        with self._writing() as out:
            for record in records:
                out.add("ZADD", "told", record.number, pack_arguments(*record))
        self._advance("news", (one.number for one in records))

    def write_entries(self, entries: Sequence[StoredEntry]) -> None:
        with self._writing() as out:
            for entry in entries:
                out.put(Put(entry.kind, entry.id, entry.data, entry.list_name, entry.position), entry.version)
        # New versions are write counts, and must differ from the copied ones.
        self._advance("writes", (one.version for one in entries if one.version < _WRITES_MAX))

    def unlock(self, epoch: int, assignment: int, entries: Sequence[StoredEntry]) -> None:
        self.write_entries(entries)
        with self._writing() as out:
            for field, value in {**self._last, "epoch": epoch, "hand": assignment, "schema": SCHEMA}.items():
                out.add("HSET", "store", field, value)

    def close(self) -> None:
        self._keys.client.close()

    def _run(self, *arguments: object) -> Any:
        return self._keys.run("copy", *arguments)[-1]

    @contextmanager
    def _writing(self) -> Generator[Commands]:
        yield (out := Commands(1))
        if not self._run("write", "id", self._new_id, out.packed()):
            raise taken_over(self.name)

    def _advance(self, counter: str, numbers: Iterable[int]) -> None:
        self._last[counter] = max([self._last[counter], *numbers])

    def _is_used(self) -> bool:
        return any(self._keys.ask("EXISTS", f"notes:{kind}") for kind in NEVER_REPLACED) or any(
            one.state is not JobState.FORGOTTEN for batch in self.batches() for one in batch.ranges
        )

    def _kinds(self) -> set[str]:
        pages = self._keys.names("notes:", "TYPE", "hash")
        return {name.removeprefix("notes:") for names in pages for name in names} - NOT_COPIED

    def _entries(self, kind: str) -> Iterator[StoredEntry]:
        key = f"notes:{kind}"
        return (self._decoded(key, _entry, *field, kind) for field in self._keys.fields(key, _PAGE_VALUES))

    def _decoded[T](self, key: str, decode: Callable[..., T], field: str, *values: object) -> T:
        try:
            return decode(field, *values)
        except UNREADABLE as error:
            raise unreadable(self.name, f"{field[:ID_MAX]!a} in {self._keys.whole_name(key)!a}", error) from error


def _unique_key(key: str, data: bytes) -> StoredKey:
    until_ms, _, job_id, *_ = of_lua(data)
    return StoredKey(key, job_id.decode(), int(until_ms))


def _feed_record(_rank: str, packed: bytes) -> FeedRecord:
    feed_number, job_id, state, data, *_ = of_lua(packed)
    return FeedRecord(int(feed_number), job_id.decode(), JobState(state).value, bytes(memoryview(data)))


def _entry(entry_id: str, packed: bytes, kind: str) -> StoredEntry:
    version, list_name, position, data, *_ = of_lua(packed)
    return StoredEntry(entry_id, kind, int(version), list_name.decode(), int(position), bytes(memoryview(data)))
