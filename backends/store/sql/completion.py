"""A compact view of a session's running jobs, used to complete plain jobs by range and to mark starts."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, Final

from callboard.core.records import JobState, OutcomeKind
from callboard.core.storage.assignments import ASSIGNMENT_SPAN
from callboard.core.storage.batches import join_pieces, split_ref
from callboard.core.storage.change_feed import LIMITED
from callboard.core.storage.ids import BATCH_SPAN, MEMBER
from callboard.core.storage.ranges import EndedRange, rest_of

from .columns import id_in, options_in, storable
from .job_row import AWAITED, HAS_ENTRIES
from .range_cuts import Cuts, Locked, Table, do_at

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from callboard.core.records import Held, Outcome, SessionId
    from callboard.core.storage.ranges import Run

    from .range_cuts import Key
    from .state_saves import StateSaves
    from .tx import Tx

AssignmentRow = tuple[int, int, int, str, int, int, int, str, bytes, int]
"""Columns: batch, first, till, batch id, batch size, epoch, assignment, queue, options, plain."""
_BATCH: Final = 0  # indexes, because a named tuple would cost an object per job
_ID: Final = 3
_QUEUE: Final = 7
_PLAIN: Final = 9
_COMPLETED: Final = int(JobState.COMPLETED)


class Running:
    """The ranges locked by `finding.hands`. One that was split during the lock wait may be incomplete."""

    def __init__(self, rows: Iterable[AssignmentRow]) -> None:
        self.single: dict[object, AssignmentRow] = {}  # single-job batches, by their `Held`
        self._of_batch: dict[int, list[AssignmentRow]] = {}
        for row in rows:
            batch, _, _, batch_id, batch_jobs, epoch, assignment, _, _, _ = row
            if batch_jobs == 1:
                self.single[batch * BATCH_SPAN, batch_id, (epoch, assignment * ASSIGNMENT_SPAN)] = row
            else:
                self._of_batch.setdefault(batch, []).append(row)

    def having(self, held: Held, jobs: int = 1) -> Iterator[tuple[AssignmentRow, Run]]:
        """Yield each range and its overlap with the `jobs` jobs from `held` on, if ids and tokens match."""
        if (single := self.single.get(held)) is not None:
            yield single, (0, 1)
        batch, at = split_ref(held.ref)
        for row in self._of_batch.get(batch, ()):
            _, first, till, batch_id, batch_jobs, epoch, assignment, *_ = row
            if (
                first < at + jobs
                and at < till
                and held.token == (epoch, assignment * ASSIGNMENT_SPAN + at)
                and held.id == id_in(batch_id, batch_jobs, at)
            ):
                yield row, (max(first, at), min(till, at + jobs))


def locked(row: AssignmentRow) -> Locked:
    """Return the row's range."""
    batch, first, till = row[:3]
    return Locked(Table.ASSIGNMENTS, batch, first, till)


def is_completion(outcome: Outcome) -> bool:
    """Return True if the job has completed, and has no progress to store."""
    return outcome.kind is OutcomeKind.COMPLETED and outcome.progress is None


def is_plain_end(outcome: Outcome) -> bool:
    """Return True if the outcome needs only a row in `ends`, provided its assignment is plain."""
    return (
        outcome.kind is OutcomeKind.COMPLETED
        and outcome.progress is None
        and outcome.state is None
        and MEMBER not in outcome.held.id
    )


def count_completed(tx: Tx, session: SessionId, jobs: Mapping[str, int]) -> None:
    """Update the counters for a session's completed jobs, given per queue."""
    for queue, count in jobs.items():
        tx.moved(queue, JobState.RUNNING, JobState.COMPLETED, count)
        tx.hold(session, queue, -count)
        tx.freed()


class Completing:
    """Bulk completion of jobs without reading their whole rows. Written by `flush`."""

    def __init__(self, tx: Tx, session: SessionId, running: Running, states: StateSaves) -> None:
        self._tx = tx
        self._session = session
        self._running = running
        self._states = states
        self._cuts = Cuts(tx)
        self._whole: list[Key] = []
        self._empty: list[Key] = []  # the ranges in `_whole` without results
        self._lived: list[Key] = []  # jobs with a row in `lives`
        self._saved: list[Key] = []  # the same, with a state
        self._ends: list[tuple[object, ...]] = []
        self._jobs: Counter[str] = Counter()

    def runs(self, runs: Sequence[EndedRange]) -> list[Outcome]:
        """Complete the plain jobs in these ranges, and return the outcomes of the others."""
        others: list[Outcome] = []
        for run in runs:
            _, at = split_ref(run.held.ref)
            done = [(row, piece) for row, piece in self._running.having(run.held, run.jobs) if row[_PLAIN]]
            for row, (first, till) in done:
                results = run.results[first - at : till - at]
                self._end(row, first, till, join_pieces(results) if any(results) else None)
                self._jobs[row[_QUEUE]] += till - first
            if rest := rest_of((at, at + run.jobs), [piece for _, piece in done]):
                each = run.each()
                others += [outcome for first, till in rest for outcome in each[first - at : till - at]]
        return others

    def singles(self, outcomes: Sequence[Outcome]) -> list[Outcome]:
        """Complete single-job batches, and return the other outcomes."""
        singles = self._running.single
        others: list[tuple[Outcome, AssignmentRow | None]] = []
        queues: list[str] = []
        empty: list[Key] = []
        for outcome in outcomes:
            row = singles.pop(outcome.held, None)  # a second outcome of one execution is handled after the first
            if row is None or not row[_PLAIN] or not is_plain_end(outcome):
                others.append((outcome, row))
                continue
            queues.append(row[_QUEUE])
            if outcome.result is None:
                empty.append((row[_BATCH], 1))
            else:
                self._end(row, 0, 1, outcome.result)
        self._whole += empty
        self._empty += empty
        self._jobs.update(queues)
        return [outcome for outcome, _ in others[self._tracked(others) :]]

    def _tracked(self, outcomes: Sequence[tuple[Outcome, AssignmentRow | None]]) -> int:
        """Complete the leading jobs that have keys, a workflow, steps or a waiter, and return their number.

        It stops at the first one that needs more, so that the change feed keeps the order of the outcomes.
        """
        tx, batches = self._tx, [row[_BATCH] for outcome, row in outcomes if row is not None and is_completion(outcome)]
        found = {batch: rest for batch, *rest in tx.run("finding.tracked", tx.array(batches))} if batches else {}
        done = 0
        for outcome, row in outcomes:
            if row is None or row[_BATCH] not in found:
                break
            limited, flags, due_ms = found[row[_BATCH]]
            if outcome.state is not None and (flags is None or not self._states.add(outcome.state)):
                break
            if MEMBER in row[_ID]:
                tx.feed.append((row[_ID], _COMPLETED, outcome.result))
            if limited:
                tx.feed.append((LIMITED + row[_ID], _COMPLETED, b"%d" % due_ms))
            if flags is not None:
                (self._lived if outcome.state is None else self._saved).append((row[_BATCH], 0))
                if flags & AWAITED:
                    tx.topics.add(f"job-{row[_ID]}")
            self._end(row, 0, 1, outcome.result)
            self._jobs[row[_QUEUE]] += 1
            done += 1
        return done

    def flush(self) -> None:
        """Write the ended ranges and the remainders of their assignments."""
        tx = self._tx
        tx.many("changes.complete", self._ends)
        do_at(tx, "changes.complete_all", self._empty, tx.now_ms, self._session)
        do_at(tx, "changes.count_attempt", self._lived, 0)
        do_at(tx, "changes.count_attempt", self._saved, HAS_ENTRIES)
        do_at(tx, "cuts.leave_hands", self._whole)
        self._cuts.flush()
        count_completed(tx, self._session, self._jobs)

    def _end(self, row: AssignmentRow, first: int, till: int, results: bytes | None) -> None:
        batch, row_first, row_till, _, _, _, _, _, options, _ = row
        key, whole = (batch, row_till), first == row_first and till == row_till
        if whole:
            self._whole.append(key)
        else:
            self._cuts.take(locked(row), (first, till))
        if results is not None and (ttl_ms := options_in(options).result_ttl_ms) > 0:
            now_ms = self._tx.now_ms
            self._ends.append((*key, first, till, now_ms, storable(now_ms + ttl_ms), first, till, results))
        elif whole:
            self._empty.append(key)
        else:
            self._ends.append((*key, first, till, self._tx.now_ms, None, None, None, None))
