"""The memory store's key-value operations."""

from __future__ import annotations

from itertools import compress, islice
from typing import TYPE_CHECKING

from callboard.backends.store import refusals
from callboard.core.kv.rules import (
    Facts,
    JobFacts,
    as_read,
    check,
    cursor_after,
    delay_of,
    holds,
    moves_of,
    named_jobs,
    started_parents,
    writes_of,
)
from callboard.core.kv.values import ABSENT, JOINED_MAX, AckChanges, Found, KvEntry, Waiters, WriteResult
from callboard.core.leader.direct_dispatch import may_dispatch_child
from callboard.core.records import JobState
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.ids import flow_of
from callboard.core.storage.key_lists import unpack_joined
from callboard.core.storage.placement import Spot

from .base import MemoryBase

if TYPE_CHECKING:
    from collections.abc import Sequence

    from callboard.core.kv.rules import Writes
    from callboard.core.kv.values import Ask, Change
    from callboard.core.records import Epoch

    from .table import Table


class KvOperations(MemoryBase):
    """`callboard.core.ports.KvStore`."""

    def read_entries(
        self, asks: Sequence[Ask], epoch: Epoch | None = None, *, feed_max: int = 0, lengths_of: str = ""
    ) -> Found:
        """Read entries, the change feed and the lengths of wait lists."""
        with self._lock:
            table, now_ms = self._open(), self._now_ms()
            if epoch is not None:
                table.fenced(epoch)
            feed = tuple(map(as_read, islice(table.feed.values(), feed_max)))
            entries = tuple(
                _waiters(table, ask) if isinstance(ask, Waiters) else table.entries.find(ask, now_ms) for ask in asks
            )
            return Found(now_ms, entries, feed, table.entries.lengths(lengths_of), cursor_after(asks, entries))

    def apply_changes(
        self, changes: Sequence[Change], epoch: Epoch | None = None, *, durable: bool = False
    ) -> WriteResult:
        """Apply the changes whose conditions hold."""
        del durable  # nothing is durable here
        check(changes)
        with self._lock:
            table, now_ms = self._open(), self._now_ms()
            if epoch is not None:
                table.fenced(epoch)
            return self._apply(table, changes, epoch, now_ms)

    def _apply(self, table: Table, changes: Sequence[Change], epoch: Epoch | None, now_ms: int) -> WriteResult:
        facts = _facts(table, changes, now_ms)
        done = tuple(holds(change, facts) for change in changes)
        held = list(compress(changes, done))
        self._push(table, held, now_ms)  # first: it may be refused
        version = write_entries(table, writes_of(held, now_ms))
        for change in held:
            for n in change.acks:
                table.feed.pop(n, None)
            for item in change.feed_items:
                table.add_to_feed(*item)
            for topic in change.notify:
                self._notifier.notify(topic)
        ready = self._move(table, held, facts)
        if epoch is None:
            self._wake_leader(table)
        table.made_ready.clear()  # a leader knows what it has moved
        return WriteResult(done, version, now_ms, ready)

    def _push(self, table: Table, changes: Sequence[Change], now_ms: int) -> None:
        if jobs := [job for change in changes for job in change.jobs]:
            if any(change.fresh for change in changes) and any(table.is_known(job.id) for job in jobs):
                raise refusals.not_fresh()
            self._write(table, jobs, now_ms, dispatches=may_dispatch_child(changes))
            for row in (table.by_id[job_id] for job_id in started_parents(changes)):
                row.started_ms = row.started_ms or now_ms

    def _move(self, table: Table, changes: Sequence[Change], facts: Facts) -> int:
        """Apply the job moves, and return how many jobs became ready."""
        moves, stops = moves_of(changes, facts.jobs)
        for job_id in stops:
            self._stop(table.by_id[job_id])
        rows = [table.by_id[move.job_id] for move in moves]
        for move, row in zip(moves, rows, strict=True):
            if row.state is not JobState.FORGOTTEN:  # a failed job may just have been pruned by another's end
                table.move(
                    row,
                    move.event,
                    facts.now_ms,
                    delay_s=delay_of(move, facts.now_ms),
                    error=move.error,
                    ordered=Spot(move.list_name, move.position),
                )
        return sum(row.state is JobState.READY for row in rows)


def _waiters(table: Table, ask: Waiters) -> tuple[KvEntry, ...]:
    joined = [
        new.wait_list
        for one in islice(table.feed.values(), JOINED_MAX)
        if one.job_id == LIMITED and (new := unpack_joined(one.data))
    ]
    return tuple(
        KvEntry(row.job.id, ABSENT, list_name, row.position, row.job.key_spec or b"")
        for list_name in ([ask.list_name] if ask.list_name else joined[-1:])
        for row in table.first_of(list_name, ask.limit)
    )


def _facts(table: Table, changes: Sequence[Change], now_ms: int) -> Facts:
    entries = {
        (one.kind, one.id): (entry.version, entry.position)
        for change in changes
        for one in change.expects
        if (entry := table.entries.of_kind(one.kind).get(one.id)) is not None
    }
    jobs = {
        job_id: JobFacts(row.state, row.step, row.token, row.list_name, row.pushed_ms)
        for job_id in named_jobs(changes)
        if (row := table.by_id.get(job_id)) is not None
    }
    feed_of: dict[str, list[int]] = {}
    if any(change.unless_feed_of for change in changes):
        for one in table.feed.values():
            feed_of.setdefault(flow_of(one.job_id), []).append(one.n)
    return Facts(now_ms, entries, jobs, table.feed, feed_of)


def write_entries(table: Table, writes: Writes) -> int:
    """Apply the writes, and return the new entries' version."""
    entries, version = table.entries, table.entries.next_version()
    for sweep in writes.sweeps:
        entries.sweep(sweep)
    for drop in writes.drops:
        entries.drop(*drop)
    for put in writes.puts:
        if put.data is not None:
            data = table.feed[put.data.n].data or b"" if isinstance(put.data, AckChanges) else put.data
            entries.put(put.kind, KvEntry(put.id, version, put.list_name, put.position, data))
        elif (entry := entries.of_kind(put.kind).get(put.id)) is not None:
            entries.put(put.kind, KvEntry(put.id, version, put.list_name, put.position, entry.data))
    return version
