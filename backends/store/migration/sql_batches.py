"""Reading and writing batches in the current SQL tables. docs/internals/storage.md describes them."""

from __future__ import annotations

from itertools import groupby
from operator import attrgetter, itemgetter
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.store.sql.columns import new_version
from callboard.backends.store.sql.expiries import EXPIRES
from callboard.backends.store.sql.job_row import AWAITED, HAS_ENTRIES, NEVER_EXPIRES, STOP
from callboard.core.kv.values import NUMBER_MAX
from callboard.core.records import JobState
from callboard.core.storage.batches import join_pieces, ref_of, split_pieces, without_pieces
from callboard.core.storage.history import encode_history, runs_in
from callboard.core.storage.placement import Spot

from .records import Holder, JobFlags, JobLife, RangeEnd, RangeRun, StoredBatch, StoredRange
from .sql_parts import Rows

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from .links import Link

    Row = tuple[Any, ...]

COUNTED: Final = ("delayed", "ready", "assigned", "running", "failed", "finished")
"""The counters that follow from the stored jobs."""
_FLAG_BITS: Final = STOP, AWAITED, HAS_ENTRIES, NEVER_EXPIRES
_RUN: Final = "epoch hand hand_place outcome node assigned_ms taken_ms started_ms"
_NO_RUN: Final = RangeRun()


def table(name: str, key: str, others: str, large: str = "''") -> Rows[Row]:
    """Describe a table by its columns, separated by spaces. Its rows begin with the key."""
    return Rows(name, tuple(key.split()), tuple(others.split()), tuple(large.split()), lambda *row: row)


BATCHES: Final = table(
    "packs",
    "pack",
    "id jobs queue name priority due_ms pushed_ms expires_ms unique_key gate options bodies at",
    "bodies",
)
ENTRIES: Final = table("notes", "id kind", "version line place data", "data")
_WAITS: Final = table("waits", "pack till", "first line place")
_ASSIGNMENTS: Final = table(
    "hands", "pack till", "first session pool epoch hand assigned_ms taken_ms started_ms queue plain alone"
)
_ENDS: Final = table(
    "ends",
    "pack till",
    f"first state finished_ms freed results results_until_ms results_first results_till {_RUN}",
    "results",
)
_LIVES: Final = table(
    "lives", "pack place", f"attempts losses doubts step flags due_ms error history {_RUN}", "error history"
)


def scan(link: Link, rows: Rows[Row]) -> Iterator[Row]:
    """Yield a table's rows in key order. Each page has its own transaction, so that no snapshot is held."""
    cursor: Sequence[Any] = ()
    while True:
        with link.turn(writes=False):
            page = rows.fetch(link, cursor)
        if not page:
            return
        yield from page
        cursor = page[-1][: len(rows.key)]


def insert(link: Link, into: Rows[Row], rows: Sequence[Row], clause: str = "") -> None:
    """Insert rows in the open transaction. `clause` goes before VALUES."""
    if rows:
        columns = *into.key, *into.others
        link.many(
            f"INSERT INTO callboard_{into.table} ({', '.join(columns)}){clause} "  # noqa: S608 - constants only
            f"VALUES ({', '.join('?' * len(columns))})",
            rows,
        )


def write_batches(link: Link, batches: Sequence[StoredBatch]) -> None:
    """Insert batches with their ranges and expiry entries. The caller updates the counters."""
    insert(
        link,
        BATCHES,
        [
            (*batch[:8], batch.expires_ms or None, batch.unique or None, batch.key_spec, batch.options, batch.bodies, 0)
            for batch in batches
        ],
    )
    ranges = [(batch, one) for batch in batches for one in batch.ranges]
    insert(
        link,
        _WAITS,
        [(batch.number, one.till, one.first, *one.where) for batch, one in ranges if isinstance(one.where, Spot)],
    )
    insert(link, _ASSIGNMENTS, [_assignment_row(batch, one) for batch, one in ranges if isinstance(one.where, Holder)])
    insert(
        link,
        _ENDS,
        [(batch.number, *_end_row(one, one.where)) for batch, one in ranges if isinstance(one.where, RangeEnd)],
    )
    insert(link, _LIVES, [(batch.number, *_life_row(one, one.life)) for batch, one in ranges if one.life])
    version = new_version()
    insert(
        link,
        ENTRIES,
        [
            (str(ref_of(batch.number, one.till - 1)), EXPIRES, version, "", batch.expires_ms, b"")
            for batch, one in ranges
            if batch.expires_ms and one.can_expire
        ],
    )


def counts_table(link: Link) -> str:
    """Return the table that has the queues' counters."""
    return "callboard_queues" if link.dialect == "sqlite" else "callboard_counts"


def quoted(link: Link, counter: str) -> str:
    """Return a counter's column. MariaDB reserves `delayed`."""
    return f"`{counter}`" if link.dialect == "mariadb" else counter


def add_counts(link: Link, by_queue: Mapping[str, Mapping[str, int]]) -> None:
    """Add to the queues' counters, in the first shard if those are sharded."""
    ask, counters = link.ask, counts_table(link)
    row = "queue = ?" if link.dialect == "sqlite" else "queue = ? AND shard = 0"
    for queue, counts in by_queue.items():
        if not ask("SELECT 1 FROM callboard_queues WHERE queue = ?", queue):
            ask("INSERT INTO callboard_queues (queue) VALUES (?)", queue)
        if not ask(f"SELECT 1 FROM {counters} WHERE {row}", queue):  # noqa: S608 - constants only
            names = [quoted(link, name) for name in ("shard", *COUNTED, "completed", "cancelled")]
            insert(link, table("counts", "queue", " ".join(names)), [(queue, *[0] * len(names))])
        sums = ", ".join(f"{quoted(link, name)} = {quoted(link, name)} + ?" for name in counts)
        ask(f"UPDATE {counters} SET {sums} WHERE {row}", *counts.values(), queue)  # noqa: S608 - as above


def _assignment_row(batch: StoredBatch, one: StoredRange) -> Row:
    run, plain = one.run, not (one.life or batch.unique or batch.key_spec)
    return (
        batch.number,
        one.till,
        one.first,
        *one.where,
        run.epoch,
        run.assignment,
        run.assigned_ms,
        run.taken_ms or None,
        run.started_ms or None,
        batch.queue,
        int(plain),
        int(one.is_isolated),
    )


def _end_row(one: StoredRange, end: RangeEnd) -> Row:
    span = (one.first, one.till) if end.results and one.jobs > 1 else (None, None)
    return (
        one.till,
        one.first,
        int(end.state),
        end.finished_ms,
        int(end.free),
        end.results or None,
        end.results_until_ms or None,
        *span,
        *_run_columns(one),
    )


def _life_row(one: StoredRange, life: JobLife) -> Row:
    return (
        one.first,
        life.attempts,
        life.losses,
        life.doubts,
        life.step,
        life.flags.packed(_FLAG_BITS),
        life.due_ms,
        life.error or None,
        life.history or None,
        *_run_columns(one),
    )


def _run_columns(one: StoredRange) -> Row:
    run = one.run
    if not run.epoch:
        return (None,) * len(run)
    return (
        run.epoch,
        run.assignment,
        run.offset - one.first,
        run.outcome,
        run.node or None,
        run.assigned_ms or None,
        run.taken_ms or None,
        run.started_ms or None,
    )


class _ByBatch:
    """A table's rows, for batch numbers that are asked for in ascending order."""

    def __init__(self, rows: Iterator[Row]) -> None:
        self._groups = groupby(rows, itemgetter(0))
        self._next = next(self._groups, None)

    def of(self, number: int) -> list[Row]:
        while self._next is not None and self._next[0] < number:
            self._next = next(self._groups, None)
        return list(self._next[1]) if self._next is not None and self._next[0] == number else []


def read_batches(link: Link) -> Iterator[StoredBatch]:
    """Yield the batches, except placeholders. Damaged bodies, results and histories are empty, as stores read them."""
    waits, assignments, ends, lives = (_ByBatch(scan(link, rows)) for rows in (_WAITS, _ASSIGNMENTS, _ENDS, _LIVES))
    for number, batch_id, jobs, *shared, expires_ms, unique, key_spec, options, bodies, _ in scan(link, BATCHES):
        life_rows = {row[1]: row for row in lives.of(number)}
        found = [
            *map(_waiting, waits.of(number)),
            *map(_assigned, assignments.of(number)),
            *map(_ended, ends.of(number)),
        ]
        if ranges := [_with_life(one, life_rows) for one in sorted(found, key=attrgetter("first")) if one.jobs]:
            yield StoredBatch._make(
                (
                    number,
                    batch_id,
                    jobs,
                    *shared,
                    expires_ms or 0,
                    unique or "",
                    key_spec,
                    options,
                    bodies if jobs == 1 else without_pieces(bodies, jobs, ()),
                    ranges,
                )
            )


def _waiting(row: Row) -> StoredRange:
    _, till, first, wait_list, position = row
    return StoredRange(first, till, Spot(wait_list, _exact_in_lua(position)), _NO_RUN, None)


def _assigned(row: Row) -> StoredRange:
    _, till, first, session, pool, epoch, assignment, assigned_ms, taken_ms, started_ms, *_ = row
    run = _run(first, (epoch, assignment, 0, None, "", assigned_ms, taken_ms, started_ms))
    return StoredRange(first, till, Holder(session, pool), run, None)


def _ended(row: Row) -> StoredRange:
    _, till, first, state, finished_ms, freed, results, until_ms, results_first, results_till, *run = row
    if results and results_first is not None and (results_first, results_till) != (first, till):
        # Each part of a split range has the results of the whole.
        own = split_pieces(results, results_till - results_first, first - results_first, till - results_first)
        results = join_pieces(own or ())
    end = RangeEnd(JobState(state), finished_ms, bool(freed), results or b"", _exact_in_lua(until_ms) if results else 0)
    return StoredRange(first, till, end, _run(first, run), None)


def _with_life(one: StoredRange, rows: Mapping[int, Row]) -> StoredRange:
    if one.first not in rows:
        return one
    _, _, attempts, losses, doubts, step, flags, due_ms, error, history, *run = rows[one.first]
    life = JobLife(
        attempts,
        losses,
        doubts,
        step,
        JobFlags.unpacked(flags, _FLAG_BITS),
        _exact_in_lua(due_ms),
        error or b"",
        encode_history(runs_in(history)),  # stored runs may have fewer fields, and a copy compares bytes
    )
    return one._replace(life=life, run=_run(one.first, run) if isinstance(one.where, Spot) else one.run)


def _run(first: int, columns: Sequence[Any]) -> RangeRun:
    epoch, assignment, offset, outcome, node, assigned_ms, taken_ms, started_ms = columns
    if not epoch:
        return _NO_RUN
    return RangeRun(
        epoch, assignment, (offset or 0) + first, outcome, node or "", assigned_ms or 0, taken_ms or 0, started_ms or 0
    )


def _exact_in_lua(time_ms: int) -> int:
    return max(-NUMBER_MAX, min(time_ms, NUMBER_MAX))
