"""A SQL store as the source or target of a copy."""

# ruff: noqa: S608 - statements are built from constants only

from __future__ import annotations

import secrets
from collections import Counter, defaultdict
from contextlib import contextmanager
from dataclasses import astuple
from itertools import groupby
from typing import TYPE_CHECKING, Final

from callboard.backends.store.sql.columns import pack_queues, unpack_queues
from callboard.backends.store.sql.producer import heads_of
from callboard.backends.store.sql.versions import HALF_COPIED, NEEDS_VERSION
from callboard.core.cluster import counters
from callboard.core.errors import StoreError
from callboard.core.records import JobState, NodeInfo, PoolReport
from callboard.core.storage.ids import split_id

from .copying import NEVER_REPLACED, NOT_COPIED, taken_over
from .jobs import COUNTERS
from .links import Denied
from .records import (
    FeedRecord,
    Holder,
    RangeEnd,
    RangeRun,
    StoredBatch,
    StoredEntry,
    StoredKey,
    StoredQueue,
    StoredRange,
    StoredSession,
    StoreHead,
)
from .sql_batches import ENTRIES, add_counts, counts_table, insert, read_batches, scan, table, write_batches

if TYPE_CHECKING:
    from collections.abc import Generator, Iterator, Sequence

    from .links import Link

_SESSIONS: Final = table(
    "sessions", "session", "node boot_id host pid version socket started_ms counter ttl_s opened_ms"
)
_POOLS: Final = table("pools", "session pool", "position queues slots capacity")
_QUEUES: Final = table("queues", "queue", "paused aging_ms max_depth")
_KEYS: Final = table("keys", "unique_key", "id until_ms")
_FEED: Final = table("news", "n", "id state data", "data")
_CLEARED: Final = ("packs", "waits", "hands", "ends", "lives", "keys", "queues", "sessions", "pools", "held", "news")
_ASSIGNMENT_TABLES: Final = {"sqlite": "callboard_store", "mariadb": "callboard_tokens"}
"""The tables whose `seq` counts assignments. PostgreSQL has a sequence."""


class CopiedSql:
    """A `copying.CopiedStore` in a SQL database that has the current tables."""

    def __init__(self, link: Link) -> None:
        self.name = link.name
        self._link = link
        self._new_id = secrets.token_hex(16)
        self._counts = defaultdict[str, Counter[str]](Counter)
        self._held = Counter[tuple[int, str]]()
        self._has_sequential_ids = False

    def head(self) -> StoreHead:
        counter = _ASSIGNMENT_TABLES.get(self._link.dialect)
        last = f"(SELECT seq FROM {counter})" if counter else "pg_sequence_last_value('callboard_hands_n')"
        with self._link.turn(writes=False):
            ((store_id, version, epoch, assignment),) = self._link.ask(
                f"SELECT store_id, schema_version, epoch, {last} FROM callboard_store"
            )
        return StoreHead(store_id, version == HALF_COPIED, epoch, assignment or 0)

    def record_count(self) -> int:
        with self._link.turn(writes=False):
            return sum(self._link.ask(f"SELECT count(*) FROM callboard_{name}")[0][0] for name in ("packs", "notes"))

    def cluster_entries(self) -> list[StoredEntry]:
        with self._link.turn(writes=False):
            return [
                *map(
                    StoredEntry._make,
                    self._link.ask(
                        "SELECT id, kind, version, line, place, data FROM callboard_notes WHERE kind = ?", counters.KIND
                    ),
                )
            ]

    def sessions(self) -> list[StoredSession]:
        pools = defaultdict[int, list[PoolReport]](list)
        with self._link.turn(writes=False):
            for session, name, queues, slots, capacity in self._link.ask(
                "SELECT session, pool, queues, slots, capacity FROM callboard_pools ORDER BY session, position"
            ):
                pools[session].append(PoolReport(name, unpack_queues(queues), slots, capacity))
            rows = self._link.ask(
                f"SELECT session, {', '.join(_SESSIONS.others)} FROM callboard_sessions WHERE ended_ms IS NULL"
            )
        return [
            StoredSession(number, NodeInfo(*info), counter, round(ttl_s * 1000), pools[number])
            for number, *info, counter, ttl_s, _ in rows
        ]

    def batches(self) -> Iterator[StoredBatch]:
        return read_batches(self._link)

    def queues(self) -> Iterator[StoredQueue]:
        link = self._link
        with link.turn(writes=False):
            totals = {
                queue: (int(completed), int(cancelled))
                for queue, completed, cancelled in link.ask(
                    f"SELECT queue, sum(completed), sum(cancelled) FROM {counts_table(link)} GROUP BY queue"
                )
            }
        for queue, paused, aging_ms, max_depth in scan(link, _QUEUES):
            yield StoredQueue(queue, bool(paused), aging_ms, max_depth, *totals.pop(queue, (0, 0)))
        for queue, (completed, cancelled) in totals.items():  # a push in a caller's transaction writes only counters
            yield StoredQueue(
                queue, paused=False, aging_ms=None, max_depth=None, completed=completed, cancelled=cancelled
            )

    def unique_keys(self) -> Iterator[StoredKey]:
        return (StoredKey(key, job_id, until_ms or 0) for key, job_id, until_ms in scan(self._link, _KEYS))

    def feed(self) -> Iterator[FeedRecord]:
        return (
            FeedRecord(number, job_id, state, data or b"") for number, job_id, state, data in scan(self._link, _FEED)
        )

    def entries(self) -> Iterator[StoredEntry]:
        return (entry for entry in map(StoredEntry._make, scan(self._link, ENTRIES)) if entry.kind not in NOT_COPIED)

    def lock(self) -> bool:
        link = self._link
        with link.turn():
            if self._is_used():  # first, so that a store in use is never blocked
                return False
            link.await_readers()
            if self._is_used():
                return False
            link.ask("UPDATE callboard_store SET schema_version = ?, store_id = ?", HALF_COPIED, self._new_id)
        assignment = self.head().assignment
        with self._writing():
            self._continue_numbers(assignment)  # fails early if a privilege is missing
            for name in (*(f"callboard_{name}" for name in _CLEARED), counts_table(link)):
                link.ask(f"DELETE FROM {name}")
            link.ask("DELETE FROM callboard_notes WHERE kind <> ?", counters.KIND)
        return True

    def write_sessions(self, sessions: Sequence[StoredSession]) -> None:
        link = self._link
        with self._writing():
            insert(
                link,
                _SESSIONS,
                [
                    (number, *astuple(info), counter, ttl_ms / 1000, info.started_ms)
                    for number, info, counter, ttl_ms, _ in sessions
                ],
                " OVERRIDING SYSTEM VALUE" if link.dialect == "postgresql" else "",
            )
            insert(
                link,
                _POOLS,
                [
                    (session.number, pool.name, position, pack_queues(pool), pool.slots, pool.capacity)
                    for session in sessions
                    for position, pool in enumerate(session.pools)
                ],
            )

    def write_batches(self, batches: Sequence[StoredBatch]) -> None:
        with self._writing():
            write_batches(self._link, batches)
        self._has_sequential_ids |= bool(heads_of(batch.id for batch in batches))
        for batch in batches:
            for one in batch.ranges:
                if counter := COUNTERS.get(one.state):
                    self._counts[batch.queue][counter] += one.jobs
                if isinstance(one.where, Holder):
                    self._held[one.where.session, batch.queue] += one.jobs

    def write_queues(self, queues: Sequence[StoredQueue]) -> None:
        with self._writing():
            insert(self._link, _QUEUES, [(one.name, int(one.paused), one.aging_ms, one.max_depth) for one in queues])
            add_counts(
                self._link,
                {
                    one.name: {**self._counts[one.name], "completed": one.completed, "cancelled": one.cancelled}
                    for one in queues
                },
            )

    def write_unique_keys(self, keys: Sequence[StoredKey]) -> None:
        with self._writing():
            insert(self._link, _KEYS, [(key, job_id, until_ms or None) for key, job_id, until_ms in keys])

    def write_feed(self, records: Sequence[FeedRecord]) -> None:
        with self._writing():
            insert(
                self._link, _FEED, [(number, job_id, state, data or None) for number, job_id, state, data in records]
            )

    def write_entries(self, entries: Sequence[StoredEntry]) -> None:
        with self._writing():
            insert(self._link, ENTRIES, entries)

    def unlock(self, epoch: int, assignment: int, entries: Sequence[StoredEntry]) -> None:
        link = self._link
        if self._has_sequential_ids:
            self._reserve_heads()
        with self._writing():
            side = "" if link.dialect == "sqlite" else "0, "
            for (session, queue), jobs in self._held.items():
                link.ask(f"INSERT INTO callboard_held VALUES (?, ?, {side}?)", session, queue, jobs)
            link.many("DELETE FROM callboard_notes WHERE id = ? AND kind = ?", [(one.id, one.kind) for one in entries])
            insert(link, ENTRIES, entries)
            self._continue_numbers(assignment)
            link.ask(
                "UPDATE callboard_store SET schema_version = ?, epoch = ?, owner = '', cluster_id = '', "
                "backend = '', term_number = 0",
                NEEDS_VERSION,
                epoch,
            )

    def close(self) -> None:
        self._link.close()

    @contextmanager
    def _writing(self) -> Generator[None]:
        try:
            with self._link.turn():
                if self._link.ask("SELECT store_id FROM callboard_store") != [(self._new_id,)]:
                    raise taken_over(self.name)
                yield
        except Denied as error:
            raise StoreError(
                f"job store {self.name}: this user may not write all its tables and sequences; run "
                "`callboard copy` as their owner",
                cause=error,
            ) from error

    def _is_used(self) -> bool:
        link = self._link
        if link.ask("SELECT 1 FROM callboard_store WHERE schema_version = ?", HALF_COPIED):
            return False
        return any(
            link.ask(f"SELECT 1 FROM callboard_{rows} LIMIT 1{link.locking_suffix}")
            for rows in (
                "waits",
                "hands",
                f"ends WHERE state < {JobState.FORGOTTEN:d}",
                *(f"notes WHERE kind = '{kind}'" for kind in NEVER_REPLACED),
            )
        )

    def _reserve_heads(self) -> None:
        """Write the empty batches of `producer.claim_heads`, for single jobs with sequential ids."""
        link = self._link
        ids = (batch_id for (batch_id,) in scan(link, table("packs", "id", "")))
        for head, _ in groupby(found[0] for found in map(split_id, ids) if found):
            with self._writing():
                if not link.ask("SELECT 1 FROM callboard_packs WHERE id = ?", head):
                    ((last,),), now_ms = link.ask("SELECT max(pack) FROM callboard_packs"), link.now_ms()
                    end = RangeEnd(JobState.FORGOTTEN, now_ms, free=False, results=b"", results_until_ms=0)
                    write_batches(
                        link,
                        [
                            StoredBatch(
                                last + 1,
                                head,
                                0,
                                "",
                                "",
                                0,
                                0,
                                now_ms,
                                0,
                                "",
                                None,
                                b"",
                                b"",
                                [StoredRange(0, 0, end, RangeRun(), None)],
                            )
                        ],
                    )

    def _continue_numbers(self, assignment: int) -> None:
        """Make new rows' numbers follow the copied ones. Only PostgreSQL does not derive them from the rows."""
        ask = self._link.ask
        if counter := _ASSIGNMENT_TABLES.get(self._link.dialect):
            ask(f"UPDATE {counter} SET seq = ?", assignment)
            return
        ask("SELECT setval('callboard_hands_n', ?)", max(1, assignment))
        ask("SELECT setval('callboard_packs_n', max(pack)) FROM callboard_packs")
        for name, column in (("callboard_sessions", "session"), ("callboard_news", "n")):
            ask(f"SELECT setval(pg_get_serial_sequence('{name}', '{column}'), max({column})) FROM {name}")
