"""Key-value operations. Each transaction reads and locks all it needs in its opening statements."""

from __future__ import annotations

from itertools import compress
from typing import TYPE_CHECKING, Any, Final

from callboard.backends.store import refusals
from callboard.core.kv.rules import (
    OTHERS_MAX,
    Facts,
    Standing,
    check,
    delay_of,
    holds,
    moves_of,
    named_jobs,
    noted_jobs,
    writes_of,
)
from callboard.core.kv.values import ABSENT, NUMBER_MAX, AckChanges, ByIds, Found, KvEntry, WriteResult
from callboard.core.lifecycle import RETRIES
from callboard.core.records import JobChange, JobState, Step
from callboard.core.storage.ids import flow_of
from callboard.core.storage.placement import Spot

from .changes import Changes
from .columns import new_version
from .job_locks import ANYWHERE, by_id, states_of
from .job_row import NOTED
from .operator import key_holder
from .producer import push_in
from .range_cuts import Table
from .tx import Part, again

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

    from callboard.core.kv.values import Ask, Change, Put
    from callboard.core.records import Epoch

    from .job_locks import JobLocks
    from .job_row import JobRow
    from .tx import Call, Tx

_LAST_CHARACTER: Final = "\U0010ffff"
"""A suffix that makes a prefix sort after all strings that start with it."""


class KvPart(Part):
    """`callboard.core.ports.KvStore`."""

    def notes(
        self, asks: Sequence[Ask], epoch: Epoch | None = None, *, news_max: int = 0, lengths_of: str = ""
    ) -> Found:
        """Read entries, the change feed and wait-list lengths."""
        calls = [self._call_for(ask) for ask in asks]
        news, lengths = ("news.first", news_max), ("notes.lengths", lengths_of)
        more: list[Call] = [*([news] if news_max else []), *([lengths] if lengths_of else [])]
        reads = list(dict.fromkeys(calls + more))
        with self._look(*reads) as tx:
            if epoch is not None:
                tx.fenced(epoch)
            rows = {call: tx.run(*call).fetchall() for call in reads}
        return Found(
            tx.now_ms, tuple(_notes(ask, rows[call], tx.now_ms) for ask, call in zip(asks, calls, strict=True)),
            tuple(JobChange(n, job_id, JobState(state), data) for n, job_id, state, data in rows.get(news, ())),
            dict(rows.get(lengths, ())))

    def _call_for(self, ask: Ask) -> Call:
        if isinstance(ask, ByIds):
            return "notes.these", ask.kind, self._dialect.array(list(dict.fromkeys(ask.ids)))
        return "notes.in_line", ask.kind, ask.line, ask.first, NUMBER_MAX if ask.last is None else ask.last, ask.limit

    @again
    def note(self, changes: Sequence[Change], epoch: Epoch | None = None, *, durable: bool = False) -> WriteResult:
        """Apply the changes whose conditions hold."""
        check(changes)
        reads, jobs = _reads(changes, self._dialect.array), _jobs(changes, self._dialect.array)
        others: list[Call] = [("news.others", OTHERS_MAX)] if any(change.unless_news_of for change in changes) else []
        opening = *reads, *(() if jobs is None else jobs.calls), *others
        act = self._act(*opening, durable=durable) if epoch is None else self._fenced(epoch, *opening, durable=durable)
        with act as tx:
            facts, rows = _facts(tx, reads, jobs, others)
            done = tuple(holds(change, facts) for change in changes)
            held, version = list(compress(changes, done)), new_version()
            _write(tx, held, version)
            if heard := [n for change in held for n in change.hears]:
                tx.do("news.drop", tx.array(heard))
            tx.news += [(job_id, int(state), data) for change in held for job_id, state, data in change.tells]
            tx.rings.update(topic for change in held for topic in change.rings)
            self._push_for(tx, held)
            return WriteResult(done, version, tx.now_ms, _move(tx, held, facts, rows) if rows else 0)

    def claim_within(self, puts: Sequence[Put], connection: object, *, rings: str) -> bool:
        """See `callboard.core.kv.events.Joining`."""
        with self._visit(connection) as tx:
            version = new_version()
            first, *others = [(one.kind, one.id, version, one.line, one.place + one.from_now * tx.now_ms, one.data)
                              for one in puts]
            if tx.run("notes.claim_if_new", *first).rowcount != 1:
                return False
            tx.many("notes.put", others)
            if rings:
                tx.rings.add(rings)
        return True

    def state_within(self, job_id: str, connection: object) -> JobState | None:
        """See `callboard.core.kv.events.Joining`."""
        with self._visit(connection) as tx:
            return next((one.state for one in states_of(tx, [job_id])), None)

    def _push_for(self, tx: Tx, changes: Sequence[Change]) -> None:
        if jobs := [job for change in changes for job in change.jobs]:
            _, new = push_in(tx, self._insert, jobs, self._bound)
            if new < len(jobs) and any(change.fresh for change in changes):
                raise refusals.not_fresh()


def _notes(ask: Ask, rows: Iterable[tuple[Any, ...]], now_ms: int) -> tuple[KvEntry, ...]:
    """Convert rows to entries. Those not yet due are dropped here, as the store's time arrives in the same reply."""
    last = now_ms if not isinstance(ask, ByIds) and ask.last is None else NUMBER_MAX
    return tuple(KvEntry(note_id, version, line, place, bytes(data)) for note_id, version, line, place, data in rows
                 if place <= last)


def _by_kind(named: Iterable[tuple[str, str]]) -> dict[str, list[str]]:
    ids: dict[str, list[str]] = {}
    for kind, note_id in sorted(set(named)):
        ids.setdefault(kind, []).append(note_id)
    return ids


def _reads(changes: Sequence[Change], array: Callable[[Sequence[object]], object]) -> list[Call]:
    """Build the locking reads. The lock order is always: change feed, entries, then `_jobs`."""
    reads: list[Call] = []
    if heard := [n for change in changes for n in change.hears]:
        reads.append(("news.heard", array(heard)))
    expected = _by_kind((one.kind, one.id) for change in changes for one in change.expects)
    reads += [("notes.versions", kind, array(ids)) for kind, ids in expected.items()]
    return reads


def _jobs(changes: Sequence[Change], array: Callable[[Sequence[object]], object]) -> JobLocks | None:
    """Select the jobs that the changes name. If they only test whether jobs run, lock only assigned jobs."""
    ids = named_jobs(changes)
    tables = ANYWHERE if any(change.moves or change.owner for change in changes) else (Table.HANDS,)
    return by_id(array, ids, *tables) if ids else None


def _facts(
    tx: Tx, reads: Sequence[Call], jobs: JobLocks | None, others: Sequence[Call]
) -> tuple[Facts, dict[str, JobRow]]:
    notes: dict[tuple[str, str], tuple[int, int]] = {}
    heard: set[int] = set()
    for call in reads:
        if call[0] == "notes.versions":
            notes.update(((call[1], note_id), (version, place)) for note_id, version, place in tx.run(*call))
        else:
            heard.update(n for (n,) in tx.run(*call))
    rows = {} if jobs is None else {row.id: row for row in jobs.rows(tx)}
    standings = {row.id: Standing(row.state, Step(row.step), row.token, row.line or "") for row in rows.values()}
    news_of: dict[str, list[int]] = {}
    for call in others:
        for n, job_id in tx.run(*call):
            news_of.setdefault(flow_of(job_id), []).append(n)
    return Facts(tx.now_ms, notes, standings, heard, news_of), rows


def _write(tx: Tx, changes: Sequence[Change], version: int) -> None:
    sweeps, drops, puts = writes_of(changes, tx.now_ms)
    for sweep in sweeps:
        if sweep.prefix:
            tx.do("notes.sweep_lines", sweep.kind, sweep.line, sweep.line + _LAST_CHARACTER, sweep.last)
        else:
            tx.do("notes.sweep", sweep.kind, sweep.line, sweep.last)
    for kind, ids in _by_kind(drops).items():
        tx.do("notes.drop", kind, tx.array(ids))
    # A missing row can't be locked, so the INSERT decides the race.
    absent = {(one.kind, one.id) for change in changes for one in change.expects if one.version == ABSENT}
    rows: dict[str, list[tuple[object, ...]]] = {
        "notes.claim": [], "notes.put": [], "notes.put_heard": [], "notes.move": []}
    for kind, note_id, data, line, place, _ in puts:
        row = kind, note_id, version, line, place
        if data is None:
            rows["notes.move"].append(row)
        elif isinstance(data, AckChanges):
            rows["notes.put_heard"].append((*row, b"", data.n))
        else:
            rows["notes.claim" if (kind, note_id) in absent else "notes.put"].append((*row, data))
    for name, some in rows.items():
        tx.many(name, some)


def _move(tx: Tx, changes: Sequence[Change], facts: Facts, rows: Mapping[str, JobRow]) -> int:
    """Move and flag jobs. Return the number that became ready."""
    moves, stops = moves_of(changes, facts.jobs)
    changed, ready = Changes(tx), 0
    for job_id in noted_jobs(changes):
        changed.flag(rows[job_id], NOTED)
    for job_id in stops:
        changed.stop(rows[job_id])
    for move in moves:
        if move.event in RETRIES:
            key_holder(tx, rows[move.job_id])  # retake its unique key, unless another job holds it
        ready += changed.apply(rows[move.job_id], move.event, delay_s=delay_of(move, tx.now_ms), error=move.error,
                               ordered=Spot(move.line, move.place)) is JobState.READY
    changed.flush()
    return ready
